package openfile

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client/internal/budget"
	"github.com/distrifs/distrifs/test/memcluster"
)

func TestHeldWritesAgainstAModel(t *testing.T) {
	for seed := range uint64(5) {
		synctest.Test(t, func(t *testing.T) {
			const span = 96 << 10 // around the end of a piece
			f, random := newFixture(t, memcluster.Options{Replicas: 1}), rand.New(rand.NewPCG(seed, 0))
			h, model := f.create("f"), noise(0, pieceSize+span/4)
			f.write(h, model, 0)
			for step := range 400 {
				n := 1 + random.Int64N(1<<random.IntN(15))
				off := min(pieceSize-span/2+random.Int64N(span), int64(len(model)))
				switch end := min(off+n, int64(len(model))); random.IntN(20) {
				case 0:
					time.Sleep(2 * sealDelay)
				case 1:
					if end = min(end, pieceSize); off < end {
						clear(model[off:end])
						must(t, h.ino.submitZeros(t.Context(), 0, &extent{off: off, n: end - off}))
					}
				case 2, 3:
					got := make([]byte, end-off)
					if _, err := h.ReadDirect(t.Context(), got, off); err != nil || !bytes.Equal(got, model[off:end]) {
						t.Fatalf("seed %d, step %d: wrong bytes at %d: %v", seed, step, off, err)
					}
				default:
					p := noise(byte(step), int(n))
					model = append(model, p[copy(model[off:], p):]...)
					f.write(h, p, off)
				}
			}
			must(t, h.Sync(t.Context()))
			f.want(h, model)
			if dirty, _ := f.Buffered(); dirty != 0 {
				t.Errorf("%d bytes are still buffered", dirty)
			}
		})
	}
}

func TestHeldWritesHaveADeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, memcluster.Options{Replicas: 1})
		h := f.create("f")
		f.write(h, noise(0, 100), 0)
		must(t, h.Drain(t.Context()))
		for step := range 21 {
			f.write(h, noise(byte(step), 100), 0)
			time.Sleep(holdTime/10 + time.Millisecond)
		}
		if sent := f.cluster.Nodes[0].Count("write"); sent != 3 {
			t.Errorf("%d frames were sent, want the first write and one for each deadline", sent)
		}
	})
}

// Otherwise a write to another file would wait for a timer.
func TestHeldWritesLeaveRoomForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, memcluster.Options{Replicas: 1})
		began := time.Now()
		for _, name := range []string{"a", "b", "c", "d", "e", "f", "g", "h", "i"} {
			h := f.create(name)
			f.write(h, noise(1, 2*pieceSize), 0)
			must(t, h.Drain(t.Context()))
			f.write(h, noise(2, 2*pieceSize), 0)
		}
		if waited := time.Since(began); waited >= holdTime {
			t.Errorf("the writes took %v", waited)
		}
	})
}

func TestTheWriteBufferFollowsTheChunkservers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, memcluster.Options{Replicas: 1})
		f.cfg.MaxWriteBuffer = 2 * f.cfg.WriteBuffer
		f.dirty = budget.New(f.cfg.MaxWriteBuffer)
		h := f.create("f")
		store := func(n int64) (size int64) {
			f.write(h, make([]byte, n), 0)
			must(t, h.Flush(t.Context()))
			for f.dirty.TryAcquire(&h.ino.account, pieceSize) {
				size += pieceSize
			}
			f.dirty.Release(&h.ino.account, size)
			return size / 3 * 4 // one file may take three quarters
		}
		if size := store(3 * f.cfg.WriteBuffer); size != f.cfg.MaxWriteBuffer {
			t.Errorf("with fast chunkservers the buffer has %d bytes", size)
		}
		time.Sleep((reportLag + 1) * time.Second)
		if size := store(pieceSize); size != f.cfg.WriteBuffer {
			t.Errorf("with slow chunkservers the buffer has %d bytes", size)
		}
	})
}
