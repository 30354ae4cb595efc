package replica_test

import (
	"bytes"
	"hash/crc32"
	"math/rand/v2"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// Random writes and holes: extents tell the blocks that are not zero, and no others.
func TestExtentsAgainstOracle(t *testing.T) {
	testsize.Exhaustive(t)
	s := OpenJoined(t, DirOptions(disk.NewMem(), "/d"))
	rnd := rand.New(rand.NewPCG(1, 2))
	want := make([]byte, Capacity)
	for step := range 300 {
		off := rnd.IntN(Capacity)
		n := min(1+rnd.IntN(1<<(1+rnd.IntN(18))), Capacity-off)
		switch rnd.IntN(3) {
		case 0:
			copy(want[off:off+n], RandomBytes(rnd, n))
			Must(t, Write(s, Chunk(1), 1, uint64(off), want[off:off+n], true))
		case 1: // zeros that were written are no data either
			clear(want[off : off+n])
			Must(t, Write(s, Chunk(1), 1, uint64(off), want[off:off+n], true))
		default:
			clear(want[off : off+n])
			Must(t, s.Zero(Chunk(1), 1, 0, uint64(off), uint64(n), true))
		}
		from := rnd.IntN(Capacity/chunkfile.BlockSize) * chunkfile.BlockSize
		limit := min(Capacity, from+(1+rnd.IntN(Capacity/chunkfile.BlockSize))*chunkfile.BlockSize)
		wantStart := nextBlock(want, from, limit, true)
		wantEnd := nextBlock(want, wantStart, limit, false)
		start, end, err := s.Extent(Chunk(1), 1, uint64(from), uint64(limit-from))
		if err != nil {
			t.Fatal(err)
		}
		if int(start) != wantStart || int(end) != wantEnd {
			t.Fatalf("step %d: extent %d to %d in %d to %d, want %d to %d", step, start, end, from, limit, wantStart, wantEnd)
		}
	}
	Must(t, s.Close())
}

func nextBlock(p []byte, off, limit int, data bool) int {
	for ; off < limit; off += chunkfile.BlockSize {
		if data == (len(bytes.TrimLeft(p[off:off+chunkfile.BlockSize], "\x00")) > 0) {
			return off
		}
	}
	return limit
}

// CRC-32C can be forged: a block whose checksum is that of zeros may be data.
func TestForgedBlockIsData(t *testing.T) {
	s := OpenJoined(t, DirOptions(disk.NewMem(), "/d"))
	block := forge(t)
	Must(t, Write(s, Chunk(1), 1, chunkfile.BlockSize, block, true))
	start, end, err := s.Extent(Chunk(1), 1, 0, Capacity)
	if err != nil || start != chunkfile.BlockSize || end != 2*chunkfile.BlockSize {
		t.Errorf("extent %d to %d, %v", start, end, err)
	}
	_, _, err = s.Extent(Chunk(1), 2, 0, Capacity)
	WantKind(t, "another version", err, proto.WrongVersion)
	_, _, err = s.Extent(Chunk(2), 1, 0, Capacity)
	WantKind(t, "an absent replica", err, proto.NoReplica)
	Must(t, s.Close())
}

// forge makes a block that is not zero and has the checksum of zeros: of 33 blocks
// with one bit set each, some must cancel out, for a CRC is linear.
func forge(t *testing.T) []byte {
	t.Helper()
	type vector struct{ sum, bits uint64 }
	var basis [32]vector
	for bit := range 33 {
		p := make([]byte, chunkfile.BlockSize)
		p[bit/8] = 1 << (bit % 8)
		v := vector{uint64(chunkfile.EntryOf(crc32.Checksum(p, chunkfile.Castagnoli))), 1 << bit}
		for i := range basis {
			if v.sum>>i&1 == 0 {
				continue
			}
			if basis[i].sum == 0 {
				basis[i] = v
				v.sum = 0
				v.bits = 0
				break
			}
			v.sum ^= basis[i].sum
			v.bits ^= basis[i].bits
		}
		if v.sum == 0 && v.bits != 0 {
			block := make([]byte, chunkfile.BlockSize)
			for i := range 33 {
				block[i/8] |= byte(v.bits>>i&1) << (i % 8)
			}
			if crc32.Checksum(block, chunkfile.Castagnoli) != chunkfile.ZeroSum {
				t.Fatal("the forgery failed")
			}
			return block
		}
	}
	t.Fatal("33 vectors of 32 bits are independent")
	return nil
}
