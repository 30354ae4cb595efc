package mirror

import (
	"encoding/hex"
	"testing"

	"github.com/google/uuid"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto/pb"
)

var sampleRound = &pb.MirrorRound{
	Name: "m", SourceUuid: "u", UnixNs: 5, Salt: uuid.Nil.String(), Steps: 9, Unfinished: map[uint64]uint64{3: 4096, 8: 0}, Abandoned: true,
}

func TestGoldenRound(t *testing.T) {
	want := "0a016d" + "120175" + "1805" + "2224" + hex.EncodeToString([]byte(uuid.Nil.String())) + "2809" + "32050803108020" + "320408081000" + "3801"
	data := encodeRound(sampleRound)
	if got := hex.EncodeToString(data); got != want || !protobuf.Equal(decodeRound(data), sampleRound) {
		t.Errorf("got %s, want %s", got, want)
	}
	if r := decodeRound(append(data, 0xf8, 0x07, 1)); r == nil || r.SourceUuid != "" {
		t.Errorf("the round of a newer program would be resumed as %v", r)
	}
}

func FuzzDecodeRound(f *testing.F) {
	f.Add(encodeRound(sampleRound))
	f.Fuzz(func(t *testing.T, data []byte) {
		if r := decodeRound(data); (r == nil) != (len(data) == 0) || r.GetSourceUuid() != "" && uuid.Validate(r.Salt) != nil {
			t.Errorf("got %v", r)
		}
	})
}
