package metacache

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/boottime"
)

// Timers and the monotonic clock stand still during a suspend, but the master's clock does not.
func TestLeasesEndDuringASuspend(t *testing.T) {
	run(t, func(f *fixture) {
		f.give(shared, file(7))
		attr, _ := f.Attr(7)
		if f.AttrTTL(&attr) == 0 || !f.KeepsPages(7) {
			t.Fatal("the kernel may not cache under a valid lease")
		}
		defer boottime.SimulateSuspend(leaseTime)()
		if f.hasAttr(7) || f.AttrTTL(&attr) != 0 || f.KeepsPages(7) {
			t.Error("the lease is still used")
		}
		time.Sleep(expiryPoll)
		f.wantCalls("discard")
	})
}
