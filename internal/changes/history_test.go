package changes

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// No overwrite may be missed, whatever is forgotten or merged.
func TestHistoryCoversEveryOverwrite(t *testing.T) {
	type write struct {
		at  Stamp
		off uint32
	}
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		var merged History
		var writes []write
		for range 1 + random.IntN(3) {
			now := Stamp(1 + random.IntN(5))
			h := Created(now)
			for range random.IntN(6) {
				now += Stamp(random.IntN(3))
				w := write{now, uint32(random.IntN(5))}
				h.Overwrite(w.at, w.off, Stamp(random.IntN(20)))
				writes = append(writes, w)
			}
			merged = merged.Merge(h)
		}
		for _, w := range writes {
			for since := Stamp(1); since <= w.at; since++ {
				if from, found := merged.OverwrittenSince(since); !found || from > w.off {
					t.Fatalf("seed %d: %+v hides %+v since %d", seed, merged, w, since)
				}
			}
		}
	}
}

func TestOverwritesBeforeABackupAreForgotten(t *testing.T) {
	const backup = 10
	h := Created(1)
	h.Overwrite(5, 100, 0)
	if h.Extend(11); h.Merge(h) != h {
		t.Errorf("%+v changes when it is merged with itself", h)
	}
	if _, found := h.OverwrittenSince(backup); found {
		t.Error("an append counts as an overwrite")
	}
	h.Overwrite(12, 900, backup)
	h.Overwrite(13, 950, backup)
	if from, _ := h.OverwrittenSince(backup); from != 900 {
		t.Errorf("overwritten from %d, want 900", from)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(History{3, 2, 1, 4096}.Append(nil))
	f.Fuzz(func(t *testing.T, p []byte) {
		if h := Decode(p); h != (History{}) && !bytes.Equal(h.Append(nil), p) {
			t.Errorf("%+v encodes to other bytes than it came from", h)
		}
	})
}
