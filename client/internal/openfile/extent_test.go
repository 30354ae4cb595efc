package openfile

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

func TestPieceEnd(t *testing.T) {
	for _, c := range []struct{ off, want int64 }{
		{0, pieceSize}, {1, pieceSize}, {pieceSize - 1, pieceSize}, {pieceSize, 2 * pieceSize}, {63<<20 + 5, 64 << 20},
	} {
		if got := pieceEnd(c.off); got != c.want {
			t.Errorf("pieceEnd(%d) = %d, want %d", c.off, got, c.want)
		}
	}
}

func TestBufferSize(t *testing.T) {
	for _, c := range []struct {
		n    int64
		want int
	}{{1, 4 << 10}, {4 << 10, 4 << 10}, {4<<10 + 1, 16 << 10}, {100 << 10, 256 << 10}, {pieceSize, pieceSize}} {
		if got := bufferSize(c.n); got != c.want {
			t.Errorf("bufferSize(%d) = %d, want %d", c.n, got, c.want)
		}
	}
}

func TestExtentAccepts(t *testing.T) {
	r := &extent{off: 100, n: 50, buf: make([]byte, 4096)}
	for _, c := range []struct {
		off  int64
		n    int
		want bool
	}{
		{150, 10, true},                // goes on
		{100, 50, true},                // again
		{120, 100, true},               // overlaps the end
		{99, 1, false},                 // before
		{151, 1, false},                // a gap
		{150, pieceSize - 150, true},   // to the end of the piece
		{150, pieceSize - 149, false},  // beyond it
		{150 + pieceSize, 1, false},    // another piece
		{100, pieceSize - 100, true},   // all of it
		{0, 200, false},                // around
		{pieceSize - 1, 1, false},      // far
		{149, 1, true}, {100, 0, true}, // borders
		{150, 0, true}, {151, 0, false}, //
		{1 << 40, 10, false}, {0, 1, false}, //
	} {
		if got := r.accepts(c.off, c.n); got != c.want {
			t.Errorf("accepts(%d, %d) = %v", c.off, c.n, got)
		}
	}
	if (&extent{off: 0, n: 10}).accepts(10, 1) {
		t.Error("an extent of zeros took bytes in")
	}
}

// Random writes are coalesced into extents as copyIn does. Replaying the extents in order must give
// the result of the writes.
func TestCoalescingKeepsOrder(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	for seed := range uint64(10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(seed, 1))
			bytesOf := rand.NewChaCha8([32]byte{byte(seed)})
			const size = 4 * pieceSize
			want, got := make([]byte, size), make([]byte, size)
			written, read := make([]byte, pieceSize), make([]byte, pieceSize)
			var filling *extent
			seal := func() {
				if r := filling; r != nil {
					copy(got[r.off:], r.buf[:r.n])
					filling = nil
				}
			}
			next := int64(0)
			for range 2000 {
				off := next // mostly sequential
				if rnd.IntN(3) == 0 {
					off = rnd.Int64N(size)
				}
				n := min(rnd.Int64N(1<<(1+rnd.IntN(20))), pieceEnd(off)-off, size-off)
				if n <= 0 {
					next = 0
					continue
				}
				p, back := written[:n], read[:n]
				bytesOf.Read(p)
				copy(want[off:], p)
				if filling == nil || !filling.accepts(off, len(p)) || !filling.fits(off+n) {
					seal()
					filling = &extent{off: off, buf: make([]byte, bufferSize(n))}
				}
				filling.put(p, off)
				if !filling.covers(off, n) || !filling.overlaps(off, n) {
					t.Fatal("an extent does not know what it holds")
				}
				if filling.read(back, off); !bytes.Equal(back, p) {
					t.Fatal("an extent gives other bytes back")
				}
				if filling.end() > pieceEnd(filling.off) {
					t.Fatal("an extent left its piece")
				}
				checkSums(t, filling)
				if filling.full() {
					seal()
				}
				next = (off + n) % size
			}
			seal()
			if !bytes.Equal(got, want) {
				t.Fatal("the extents hold other bytes than were written")
			}
		})
	}
}

// checkSums compares the checksums that an extent has with those of its bytes.
func checkSums(t *testing.T, r *extent) {
	t.Helper()
	all := pipeline.AppendSums(nil, uint64(r.off), r.buf[:r.n])
	if len(r.sums) > len(all) || !slices.Equal(r.sums, all[:len(r.sums)]) {
		t.Fatalf("%d of the checksums of %d bytes at %d are those of others", len(r.sums), r.n, r.off)
	}
}

func TestLargeWritesInOrderAreSummed(t *testing.T) {
	for _, size := range []int64{sumFrom, 100_000, 128 << 10, pieceSize} {
		r := &extent{buf: make([]byte, pieceSize)}
		for r.n+size <= pieceSize {
			r.put(make([]byte, size), r.end())
		}
		if want := int(r.n / proto.BlockSize); len(r.sums) != want {
			t.Errorf("writes of %d bytes: %d of %d blocks have their checksums", size, len(r.sums), want)
		}
	}
}
