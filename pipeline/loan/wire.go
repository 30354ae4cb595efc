package loan

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// What travels over the socket, formats 2 and 3. Numbers are little endian. A connection carries
// any number of requests, each answered before the next. In a secure cluster it starts with a
// handshake (package dataauth). A request without a token has format 2.
//
// Request:
//
//	 0   4   magic "DFSB"
//	 4   4   format: 2 or 3
//	 8  16   chunk UUID
//	24   8   version
//	32  16   only in format 3: a proto.ChunkToken to read, not all zero
//
// Reply, with one descriptor (SCM_RIGHTS) if the kind is 0:
//
//	 0   4   magic "DFSL"
//	 4   4   kind of the refusal (proto.Kind), 0: none
//	 8   8   C: bytes of the chunk in the file, from offset 0
//	16   8   offset of the table: an entry of 4 bytes for each 4096 of C, the CRC-32C of
//	         the block XOR that of 4096 zero bytes
//	24   8   offset of the seal
//	32  24   seal: bytes that stand there as long as it is this version
//	56   8   length: what is behind it was zero when the file was lent
//
// A table offset below C means a compact file of at most 9 blocks. It holds the chunk's bytes up to
// that offset and then, in the same block, an entry for each block and the seal. The rest of the
// chunk is zero. A first entry with all bits inverted means that another file has replaced this one.
const (
	requestMagic = "DFSB"
	replyMagic   = "DFSL"
	format       = 2
	formatToken  = 3
	requestSize  = 32 // without a token
	tokenSize    = len(proto.ChunkToken{})
	replySize    = 40 + sealSize
	sealSize     = 24
	entrySize    = 4
	blockSize    = proto.BlockSize
	maxCompact   = 9 * blockSize
)

type request struct {
	chunk   uuid.UUID
	version proto.Version
	token   proto.ChunkToken
}

func (r request) encode() []byte {
	b := append(make([]byte, 0, requestSize+tokenSize), requestMagic...)
	b = binary.LittleEndian.AppendUint32(b, format)
	b = append(b, r.chunk[:]...)
	b = binary.LittleEndian.AppendUint64(b, uint64(r.version))
	if r.token != (proto.ChunkToken{}) {
		b[4], b = formatToken, append(b, r.token[:]...)
	}
	return b
}

// readRequest reads exactly one request.
func readRequest(from io.Reader) (request, error) {
	b := make([]byte, requestSize, requestSize+tokenSize)
	_, err := io.ReadFull(from, b)
	if err == nil && binary.LittleEndian.Uint32(b[4:]) == formatToken {
		b = b[:cap(b)]
		_, err = io.ReadFull(from, b[requestSize:])
	}
	if err != nil {
		return request{}, err
	}
	return decodeRequest(b)
}

func decodeRequest(b []byte) (r request, err error) {
	if len(b) < requestSize || string(b[:4]) != requestMagic {
		return r, proto.E(proto.Malformed, "receive request for a chunk file", "", "invalid message")
	}
	if f := binary.LittleEndian.Uint32(b[4:]); f != format && f != formatToken {
		return r, proto.E(proto.NewerFormat, "receive request for a chunk file", "", fmt.Sprintf("format %d", f))
	}
	copy(r.chunk[:], b[8:])
	r.version = proto.Version(binary.LittleEndian.Uint64(b[24:]))
	if r.token = proto.ChunkTokenOf(b[requestSize:]); !bytes.Equal(r.encode(), b) {
		return r, proto.E(proto.Malformed, "receive request for a chunk file", "", "the token does not match the format")
	}
	return r, nil
}

// Geometry is where things are in a chunk file that is lent.
type Geometry struct {
	Capacity int64 // bytes of the chunk, which stand from offset 0
	TableAt  int64
	SealAt   int64
	Seal     [sealSize]byte
	Length   int64 // when the file was lent; what is behind it was zero
}

func (g *Geometry) compact() bool { return g.TableAt < g.Capacity }

func (g *Geometry) compactBlocks() int64 { return g.TableAt/blockSize + 1 }

func (g *Geometry) valid() bool {
	if g.Capacity < proto.MinChunkSize || g.Capacity > proto.MaxChunkSize || g.Capacity%blockSize != 0 || g.Length < 0 {
		return false
	}
	if g.compact() {
		blocks := g.compactBlocks()
		return g.Length <= g.TableAt && g.TableAt < maxCompact && g.TableAt+blocks*entrySize <= g.SealAt && g.SealAt <= blocks*blockSize-sealSize
	}
	return g.TableAt <= 2*proto.MaxChunkSize && g.SealAt >= g.Capacity && g.SealAt <= 2*proto.MaxChunkSize && g.Length <= g.Capacity
}

func encodeReply(refusal proto.Kind, g *Geometry) []byte {
	b := append(make([]byte, 0, replySize), replyMagic...)
	b = binary.LittleEndian.AppendUint32(b, uint32(refusal))
	for _, n := range []int64{g.Capacity, g.TableAt, g.SealAt} {
		b = binary.LittleEndian.AppendUint64(b, uint64(n))
	}
	b = append(b, g.Seal[:]...)
	return binary.LittleEndian.AppendUint64(b, uint64(g.Length))
}

func decodeReply(b []byte) (refusal proto.Kind, g Geometry, err error) {
	if len(b) != replySize || !bytes.Equal(b[:4], []byte(replyMagic)) {
		return 0, g, proto.E(proto.Malformed, "receive a chunk file", "", "invalid message")
	}
	refusal = proto.Kind(binary.LittleEndian.Uint32(b[4:]))
	for i, n := range []*int64{&g.Capacity, &g.TableAt, &g.SealAt} {
		*n = int64(binary.LittleEndian.Uint64(b[8+8*i:]))
	}
	copy(g.Seal[:], b[32:])
	g.Length = int64(binary.LittleEndian.Uint64(b[32+sealSize:]))
	if refusal == 0 && !g.valid() {
		return 0, g, proto.E(proto.Malformed, "receive a chunk file", "", "invalid file layout")
	}
	return refusal, g, nil
}
