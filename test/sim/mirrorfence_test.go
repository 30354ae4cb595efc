package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/internal/tools/mirror"
	"github.com/distrifs/distrifs/internal/tools/treesync"
)

// A mirror stalls in a round, its target is promoted, and then it continues.
func TestOldMirrorCannotChangeAPromotedTarget(t *testing.T) {
	cases := []struct {
		name               string
		atTarget, failover bool
	}{
		{name: "the source stalls"},
		{name: "its session expires", atTarget: true},
		{name: "the target's master restarts", failover: true},
	}
	const files, moments = 24, 4
	for seed := range testsize.Seeds(t, len(cases), len(cases)*moments) {
		c, sent := cases[seed%len(cases)], uint64(1+seed/len(cases)*60_000)
		t.Run(fmt.Sprint(seed, " ", c.name), func(t *testing.T) {
			twoSites(t, func(a, b *site) {
				fill := func(count int) {
					for i := range count {
						a.put(fmt.Sprint(i), 0, 6000)
					}
				}
				fill(files)
				catchUp(a, b)
				want := b.tree("")
				fill(3 * files)
				a.farAway(10*time.Millisecond, 0)
				b.farAway(10*time.Millisecond, 0)
				var meter treesync.Meter
				old := startMirror(a, b, mirror.Options{Meter: &meter, SaveEvery: time.Hour})
				for began := time.Now(); meter.Sent.Load() < sent && time.Since(began) < time.Minute; {
					time.Sleep(time.Millisecond)
				}
				stalled := a
				if c.atTarget {
					stalled = b
				}
				stalled.changeLink(func(w *wan) { w.downTo, w.downFrom = true, true })
				time.Sleep(leaseTime + 3*time.Second)
				a.must(second(mirror.Promote(b.Context(), b.end(), mirror.Options{})))
				if c.failover {
					b.killLeader()
				}
				b.wantSameTree("the promoted target", b.tree(""), want)
				stalled.changeLink(func(w *wan) { w.downTo, w.downFrom = false, false })
				a.wantError(old.wait(), "has been promoted")
				b.wantSameTree("the target after the old mirror has ended", b.tree(""), want)
				b.put("0", 0, 100) // the client that promoted it may write
			})
		})
	}
}
