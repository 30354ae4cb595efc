package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/tools/mirror"
	"github.com/distrifs/distrifs/proto/pb"
)

// backUpMaster returns the function that restores the backup.
func (s *site) backUpMaster() (restore func()) {
	d := newDisaster(s.scene, 1)
	d.visit(d.backUp)
	return func() {
		time.Sleep(5 * time.Second) // for the deletion of freed chunks
		for _, m := range s.c.mounts {
			m.lose(s.c)
		}
		d.restore()
		d.finishRestore(0)
		d.awaitHealed(chunkServers)
		s.user = s.mount().client
	}
}

// fill overwrites the start of the file f, which it creates if need be.
func (s *site) fill(b byte) {
	s.Helper()
	f, err := s.user.OpenFile(s.Context(), s.path+"/f", unix.O_CREAT|unix.O_RDWR, 0o644)
	s.must(err)
	s.write(f, b, 5000, 0)
	s.must(f.Sync(s.Context()))
	s.must(f.Close())
}

func (s *site) wantFilled(dir, want string) {
	s.Helper()
	f, err := s.user.OpenFile(s.Context(), s.path+dir+"/f", unix.O_RDONLY, 0)
	s.must(err)
	s.want(f, want)
	s.must(f.Close())
}

func TestMirrorSendsWhatARestoredSourceHasGained(t *testing.T) {
	twoSites(t, func(a, b *site) {
		a.fill('a')
		catchUp(a, b)
		restore := a.backUpMaster()
		a.fill('b')
		restore()
		catchUp(a, b)
		b.wantFilled("", "5000b")
		if round := a.record().Round; len(round) > 0 {
			t.Errorf("the source is still marked: %x", round)
		}
	})
}

// Without its snapshot, a file is overwritten in place. The restored snapshot has the new bytes too.
func TestMirrorRefusesACommonSnapshotThatARestoreHasChanged(t *testing.T) {
	twoSites(t, func(a, b *site) {
		a.fill('a')
		catchUp(a, b)
		restore := a.backUpMaster()
		a.must(second(mirror.Forget(a.Context(), a.end(), "")))
		time.Sleep(time.Second)
		a.fill('b')
		restore()
		if _, err := mirrorOnce(a, b, mirror.Options{}); !mirror.IsRefusal(err) || !strings.Contains(err.Error(), "differ") {
			t.Errorf("the round after the restore: %v", err)
		}
	})
}

func TestRestoredTargetIsPromotedToARound(t *testing.T) {
	twoSites(t, func(a, b *site) {
		a.fill('a')
		catchUp(a, b)
		want, restore := b.tree(""), b.backUpMaster()
		for _, letter := range []byte("bc") {
			a.fill(letter)
			catchUp(a, b)
		}
		restore()
		b.wantFilled("", "5000c")
		if _, err := mirrorOnce(a, b, mirror.Options{}); !mirror.IsRefusal(err) {
			t.Errorf("a round without a common snapshot: %v", err)
		}
		b.must(startPromotion(b, mirror.Options{}).wait())
		b.wantSameTree("the promoted target", b.tree(""), want)
		list := b.snapshots()
		i := slices.IndexFunc(list, func(s *pb.SnapshotEntry) bool { return strings.HasPrefix(s.Name, "before-rollback-") })
		if i < 0 {
			t.Fatalf("no snapshot keeps the newer bytes: %v", list)
		}
		b.wantFilled("/.snapshots/"+list[i].Name, "5000c")
		b.fill('d')
	})
}

func TestMirrorGoesOnToARestoredTarget(t *testing.T) {
	twoSites(t, func(a, b *site) {
		a.fill('a')
		catchUp(a, b)
		restore := b.backUpMaster()
		b.must(startPromotion(b, mirror.Options{}).wait())
		b.fill('x')
		restore()
		catchUp(a, b)
		b.wantFilled("", "5000a")
	})
}
