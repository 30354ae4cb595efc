package openfile

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/test/memcluster"
)

// stall keeps the first chunk's extents from being sent, as a slow network does. The stream is idle.
func stall(h *Handle) (resume func()) {
	i := h.ino
	i.mu.Lock()
	defer i.mu.Unlock()
	st := i.stream(0)
	for st.working {
		_ = i.sleep(i.Background)
	}
	st = i.stream(0)
	st.working = true
	return func() {
		i.mu.Lock()
		defer i.mu.Unlock()
		st.working = false
		st.schedule()
	}
}

func TestRewritesOfWaitingDataAreSentOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stripe, stripes = 64 << 10, 4
		f := newFixture(t, memcluster.Options{Replicas: 1})
		h, model := f.create("f"), make([]byte, (2*stripes-1)*stripe)
		resume := stall(h)
		for n := range 20 * stripes {
			off := n % stripes * 2 * stripe
			if n < stripes && n > 0 { // a gap would be zeroed, which waits for the stream
				f.write(h, model[off-stripe:off], int64(off-stripe))
			}
			copy(model[off:], noise(byte(n), stripe))
			f.write(h, model[off:off+stripe], int64(off))
			h.ino.mu.Lock()
			h.ino.sealAll(false, false)
			h.ino.mu.Unlock()
		}
		resume()
		must(t, h.Sync(t.Context()))
		f.want(h, model)
		if sent := f.cluster.Nodes[0].Bytes("write"); sent > int64(len(model)+stripe) {
			t.Errorf("%d bytes were sent for %d", sent, len(model))
		}
	})
}

func TestTheLastWriteWinsInABacklog(t *testing.T) {
	for seed := range uint64(10) {
		synctest.Test(t, func(t *testing.T) {
			f, random := newFixture(t, memcluster.Options{Replicas: 1}), rand.New(rand.NewPCG(seed, 0))
			h, model := f.create("f"), noise(0, pieceSize)
			f.write(h, model, 0)
			for range 4 {
				must(t, h.Sync(t.Context()))
				f.want(h, model)
				resume := stall(h)
				for step := range 24 {
					n := 1 + random.Int64N(1<<random.IntN(18))
					off := random.Int64N(128 << 10)
					copy(model[off:], noise(byte(step), int(n)))
					switch random.IntN(12) {
					case 0:
						clear(model[off : off+n])
						must(t, h.ino.submitZeros(t.Context(), 0, &extent{off: off, n: n}))
					case 1:
						piece := pipeline.GetBuffer(pieceSize)
						copy(piece.Bytes, model)
						_, err := h.Write(t.Context(), Write{Data: piece.Bytes, Piece: piece})
						must(t, err)
					default:
						f.write(h, model[off:off+n], off)
					}
				}
				resume()
			}
			must(t, h.Sync(t.Context()))
			f.want(h, model)
		})
	}
}
