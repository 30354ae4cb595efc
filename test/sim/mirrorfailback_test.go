package sim

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/internal/tools/mirror"
	"github.com/distrifs/distrifs/proto/pb"
)

// wantNoFailback expects a refusal that changes nothing, with and without an interval.
func wantNoFailback(from, to *site, why string) {
	to.Helper()
	snapshots, version := len(to.snapshots()), to.record().Version
	for _, every := range []time.Duration{0, time.Minute} {
		err := startMirror(from, to, mirror.Options{Every: every}).wait()
		if to.wantError(err, why); !mirror.IsRefusal(err) {
			to.Errorf("%v is no refusal", err)
		}
	}
	if len(to.snapshots()) != snapshots || to.record().Version != version {
		to.Errorf("the refusal has left %v and %v", to.snapshots(), to.record())
	}
}

func TestFailbackSparesASourceInUse(t *testing.T) {
	twoSites(t, func(a, b *site) {
		a.put("orders", 0, 10)
		a.put("old", 0, 10)
		catchUp(a, b)
		idle, err := a.user.OpenFile(a.Context(), "/v/orders", unix.O_WRONLY, 0)
		a.must(err)
		a.must(startPromotion(b, mirror.Options{}).wait())
		wantNoFailback(b, a, "open for writing")

		stop, stopped := make(chan struct{}), make(chan error)
		go func() { // no write may fail meanwhile
			for {
				if _, err := idle.WriteAt([]byte("new"), 0); err != nil {
					stopped <- err
					return
				}
				select {
				case <-stop:
					stopped <- idle.Close()
					return
				case <-time.After(time.Millisecond):
				}
			}
		}()
		wantNoFailback(b, a, `undo the change of "orders"`)
		close(stop)
		a.must(<-stopped)
		wantNoFailback(b, a, "has changed since")

		want := a.tree("")
		a.must(second(mirrorOnce(b, a, mirror.Options{ForceFailback: true})))
		a.wantSameTree("the former source", a.tree(""), b.tree(""))
		kept := slices.IndexFunc(a.snapshots(), func(s *pb.SnapshotEntry) bool { return s.Name[0] == 'b' })
		a.wantSameTree("its undone state", a.tree(a.snapshots()[kept].Name), want)

		// What came before the promotion needs no flag. A removal after it does.
		b.put("lost", 0, 10)
		b.must(b.user.Sync(b.Context()))
		a.must(startPromotion(a, mirror.Options{}).wait())
		catchUp(a, b)
		a.must(startPromotion(b, mirror.Options{}).wait())
		time.Sleep(time.Millisecond)
		a.must(a.files().Remove("/v/old"))
		wantNoFailback(b, a, "has changed since")
	})
}

func TestPromotionIgnoresTheTargetsQuota(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.put("removed", 0, 1<<20)
		catchUp(a, b)
		want := b.tree("")
		a.must(a.files().Remove("/v/removed"))
		a.put("added", 0, 2<<20)
		killAfter(a, b, 1)
		time.Sleep(2 * leaseTime)
		a.must(second(b.user.SetQuota(b.Context(), b.path, client.Quota{Bytes: new(uint64(4096))})))
		a.must(startPromotion(b, mirror.Options{}).wait())
		b.wantSameTree("the promoted target", b.tree(""), want)
	})
}

func TestFailbackNeedsNoFlagAfterAWriterHasDied(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		catchUp(a, b)
		writer := a.mount()
		f, err := writer.client.OpenFile(a.Context(), "/v/log", unix.O_WRONLY|unix.O_CREAT|unix.O_APPEND, 0o644)
		a.must(err)
		for range 5 { // the master learns the last lengths only when it recovers the file
			a.must(cmp.Or(second(f.Write([]byte("record\n"))), f.Sync(a.Context())))
		}
		writer.lose(a.c)
		a.must(startPromotion(b, mirror.Options{}).wait())
		time.Sleep(10 * time.Minute)
		catchUp(b, a)
	})
}
