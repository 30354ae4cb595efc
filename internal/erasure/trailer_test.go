package erasure

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto/pb"
)

var goldenCoding = &pb.Coding{
	Chunk: 0x0102, Version: 7, Length: 1<<20 + 3, Cell: CellSize, Matrix: Matrix, Data: 2, Parity: 1,
	Shards: []*pb.Shard{{Checksum: 0xa1}, {Checksum: 0xb2}, {Checksum: 0xc3 << 56}},
}

func TestGoldenTrailer(t *testing.T) {
	want := "4446535348524431" + "0201000000000000" + "0700000000000000" + "0300100000000000" + "0000010001020102" +
		"a100000000000000" + "b200000000000000" + "00000000000000c3" + strings.Repeat("00", 17*8) + "0f6447dd"
	trailer := Trailer(goldenCoding, 2)
	if got := hex.EncodeToString(trailer); got != want {
		t.Errorf("the trailer is %s", got)
	}
	if c, shard, err := ParseTrailer(append([]byte("cells"), trailer...)); err != nil || shard != 2 || !protobuf.Equal(c, goldenCoding) {
		t.Errorf("parsed as shard %d of %v: %v", shard, c, err)
	}
	for at := range trailer {
		damaged := slices.Clone(trailer)
		damaged[at] ^= 4
		for _, p := range [][]byte{damaged, trailer[:at]} {
			if _, _, err := ParseTrailer(p); err == nil {
				t.Errorf("damage at %d was accepted", at)
			}
		}
	}
}

func FuzzParseTrailer(f *testing.F) {
	f.Add(Trailer(goldenCoding, 1)[:trailerCRCAt])
	f.Add(Trailer(goldenCoding, 3)[:trailerCRCAt])
	f.Fuzz(func(t *testing.T, p []byte) {
		p = binary.LittleEndian.AppendUint32(slices.Clone(p), crc32.Checksum(p, castagnoli))
		c, shard, err := ParseTrailer(p)
		if err == nil && (shard >= len(c.Shards) || !bytes.HasPrefix(p[len(p)-MaxTrailer:], Trailer(c, shard)[:40+8*len(c.Shards)])) {
			t.Errorf("%x was parsed as shard %d of %v", p, shard, c)
		}
	})
}
