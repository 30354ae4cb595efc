package sim

import (
	"cmp"
	"fmt"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/tools/mirror"
)

func (s *site) closeSnapshots(path string, closed bool) {
	s.Helper()
	s.must(second(s.user.SetSnapshotAccess(s.Context(), path, closed)))
}

// isClosed reports whether users are shut out of a directory in the snapshots, and how many those are.
func (s *site) isClosed(dir string) (closed bool, snapshots int) {
	all, errA := s.user.Snapshots(s.Context(), s.path, false)
	list, errB := s.user.Snapshots(s.Context(), s.path+"/"+dir, false)
	return cmp.Or(errA, errB) == nil && (list.Closed || list.ClosedAbove), len(all.GetSnapshots())
}

func (s *site) wantClosed(want map[string]bool) {
	s.Helper()
	for dir := range want {
		if closed, _ := s.isClosed(dir); closed != want[dir] {
			s.Errorf("%s/%s: closed is %v", s.name, dir, closed)
		}
	}
}

// roundWithoutWindow runs a first round, and checks all along that no snapshot shows dir to users.
func roundWithoutWindow(a, b *site, dir string) {
	done := make(chan error, 1)
	go func() { done <- second(mirrorOnce(a, b, mirror.Options{})) }()
	for len(done) == 0 {
		if closed, snapshots := b.isClosed(dir); snapshots > 0 && !closed {
			a.Errorf("a snapshot of %s/%s is open", b.name, dir)
			break
		}
		time.Sleep(50 * time.Microsecond)
	}
	a.must(<-done)
}

func TestMirrorKeepsClosedSnapshotsClosed(t *testing.T) {
	twoSites(t, func(a, b *site) {
		for _, dir := range []string{"secret", "later", "public"} {
			a.must(a.files().Mkdir(a.path+"/"+dir, 0o755))
			a.put(dir+"/file", 0, 10)
		}
		a.must(second(a.user.MakeVolume(a.Context(), a.path+"/later")))
		a.closeSnapshots(a.path+"/secret", true)
		roundWithoutWindow(a, b, "secret")
		b.wantClosed(map[string]bool{"": false, "secret": true, "later": false, "public": false})

		a.closeSnapshots(a.path+"/later", true)
		a.closeSnapshots(a.path+"/secret", false)
		catchUp(a, b)
		b.wantClosed(map[string]bool{"": false, "secret": true, "later": true, "public": false})

		a.closeSnapshots("/", true)
		other := b.at("/other")
		roundWithoutWindow(a, other, "")
		catchUp(a, b)
		other.wantClosed(map[string]bool{"": true})
		b.wantClosed(map[string]bool{"": true})
	})
}

func TestMirrorClosesAVolumeThatHasMovedSinceAnInterruptedRound(t *testing.T) {
	twoSites(t, func(a, b *site) {
		a.must(a.files().Mkdir(a.path+"/secret", 0o755))
		a.put("secret/large", 0, 2<<20)
		a.closeSnapshots(a.path+"/secret", true)
		killAfter(a, b, 1)
		a.must(a.files().Rename(a.path+"/secret", a.path+"/moved"))
		a.must(second(mirrorOnce(a, b, mirror.Options{Done: func(r mirror.Round) {
			b.wantClosed(map[string]bool{map[bool]string{true: "secret", false: "moved"}[r.Resumed]: true})
		}})))
	})
}

// A clone is a volume that gets its name when it is complete.
func TestMirrorFollowsAVolumeThatMovesDuringARound(t *testing.T) {
	twoSites(t, func(a, b *site) {
		name := func(n int) string { return fmt.Sprint(a.path, "/v", n) }
		a.must(a.files().Mkdir(name(0), 0o755))
		a.must(second(a.user.MakeVolume(a.Context(), name(0))))
		done := make(chan error, 1)
		go func() { done <- second(mirrorOnce(a, b, mirror.Options{})) }()
		for n := 0; n < 200 && len(done) == 0; n++ {
			a.must(a.files().Rename(name(n), name(n+1)))
		}
		a.must(<-done)
	})
}

func TestMirrorKeepsDailyRoundsAlsoAfterFailingOver(t *testing.T) {
	twoSites(t, func(a, b *site) {
		var days time.Duration
		opts := mirror.Options{Keep: 2, Now: func() time.Time { return time.Now().Add(days * 24 * time.Hour) }}
		rounds := func(from, to *site, n int) {
			for range n {
				a.must(second(mirrorOnce(from, to, opts)))
				time.Sleep(time.Second)
			}
		}
		rounds(a, b, 2)
		yesterday := b.rounds()[1]
		days++
		if rounds(a, b, 3); len(b.rounds()) != 3 || b.rounds()[0] != yesterday {
			a.Errorf("the target has %v", b.rounds())
		}
		a.must(startPromotion(b, opts).wait())
		if rounds(b, a, 2); len(b.rounds()) != 1 || b.rounds()[0] != yesterday {
			a.Errorf("the former target has %v", b.rounds())
		}
	})
}
