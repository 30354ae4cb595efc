package loan

import (
	"bytes"
	"encoding/hex"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

var (
	someChunk    = uuid.MustParse("01234567-89ab-4def-8123-456789abcdef")
	someRequest  = request{chunk: someChunk, version: 0x0102030405060708}
	tokenRequest = request{chunk: someChunk, version: 0x0102030405060708, token: proto.ChunkToken{1, 2, 15: 3}}
	someGeometry = Geometry{Capacity: 1 << 20, TableAt: 1<<20 + 4096, SealAt: 1<<20 + 16, Seal: [sealSize]byte{1, 23: 2}, Length: 1 << 19}

	compactGeometry = Geometry{Capacity: 1 << 20, TableAt: 4028, SealAt: 4048, Seal: someGeometry.Seal, Length: 100}
)

// What is sent is what it was in formats 2 and 3.
func TestWireFormat(t *testing.T) {
	for name, frame := range map[string]struct {
		got  []byte
		want string
	}{
		"request": {someRequest.encode(), "4446534202000000" + "0123456789ab4def8123456789abcdef" + "0807060504030201"},
		"request with a token": {tokenRequest.encode(), "4446534203000000" + "0123456789ab4def8123456789abcdef" + "0807060504030201" +
			"01020000000000000000000000000003"},
		"loan": {encodeReply(0, &someGeometry), "4446534c00000000" + "0000100000000000" + "0010100000000000" + "1000100000000000" +
			"01000000000000000000000000000000000000000000" + "0002" + "0000080000000000"},
		"compact loan": {encodeReply(0, &compactGeometry), "4446534c00000000" + "0000100000000000" + "bc0f000000000000" + "d00f000000000000" +
			"01000000000000000000000000000000000000000000" + "0002" + "6400000000000000"},
		"refusal": {encodeReply(5, &Geometry{}), "4446534c05000000" + hex.EncodeToString(make([]byte, 56))},
	} {
		if got := hex.EncodeToString(frame.got); got != frame.want {
			t.Errorf("%s: got %s, want %s", name, got, frame.want)
		}
	}
}

func FuzzDecodeRequest(f *testing.F) {
	f.Add(someRequest.encode())
	f.Add(tokenRequest.encode())
	f.Add(tokenRequest.encode()[:requestSize])
	f.Add([]byte(requestMagic))
	f.Fuzz(func(t *testing.T, raw []byte) {
		if r, err := decodeRequest(raw); err == nil && !bytes.Equal(r.encode(), raw) {
			t.Errorf("%x was read as %v", raw, r)
		}
		stream := bytes.NewReader(raw)
		if r, err := readRequest(stream); err == nil && !bytes.Equal(r.encode(), raw[:len(raw)-stream.Len()]) {
			t.Errorf("%x was read from a stream as %v", raw, r)
		}
	})
}

func FuzzDecodeReply(f *testing.F) {
	f.Add(encodeReply(0, &someGeometry))
	f.Add(encodeReply(0, &compactGeometry))
	f.Add(encodeReply(proto.NoReplica, &Geometry{}))
	f.Fuzz(func(t *testing.T, raw []byte) {
		refusal, g, err := decodeReply(raw)
		if err != nil {
			return
		}
		if !bytes.Equal(encodeReply(refusal, &g), raw) {
			t.Errorf("%x was read as %v %v", raw, refusal, g)
		}
		afterData := g.TableAt >= g.Capacity && g.SealAt >= g.Capacity
		inFirstBlock := 0 <= g.Length && g.Length <= g.TableAt && g.TableAt < g.SealAt && g.SealAt <= blockSize-sealSize
		if refusal == 0 && (g.Capacity <= 0 || !afterData && !inFirstBlock || g.Length > g.Capacity) {
			t.Errorf("impossible geometry %+v", g)
		}
	})
}
