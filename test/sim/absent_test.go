package sim

import (
	"fmt"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/proto"
)

// prompt fails the scene if fn has waited for a lease to run out.
func (s *scene) prompt(what string, fn func()) {
	s.Helper()
	began := time.Now()
	if fn(); time.Since(began) > 2*time.Second {
		s.Errorf("%s took %v", what, time.Since(began))
	}
}

// A client with a directory of its own, unsent operations and unsent data is away while the master
// restarts twice. Others work beside it, and a reader of its file waits until it is back.
func TestAbsentClientDelaysOnlyThoseWhoNeedItsFiles(t *testing.T) {
	stage(t, func(s *scene) {
		absent, other, reader := s.mount(), s.mount(), s.mount()
		theirs := s.ownDirectory(absent)
		ours, err := other.client.Mkdir(s.Context(), root, proto.RootInode, "ours", 0o777)
		s.must(err)
		old := s.newFile(other, ours.Inode, "old")
		s.write(old, 'o', 100, 0)
		s.must(old.Close())
		pending := s.newFile(absent, theirs, "pending")
		s.must(pending.Sync(s.Context()))
		s.isolate(absent, true)
		s.write(pending, 'p', 100, 0)
		s.newFile(absent, theirs, "unsent")
		s.crashMaster()
		s.crashMaster()

		s.prompt("work in another directory", func() {
			s.wantEntry(s.mount(), ours.Inode, "old", "100o")
			for i := range 20 {
				f := s.newFile(other, ours.Inode, fmt.Sprint(i))
				s.write(f, 'n', 100, 0)
				s.must(f.Sync(s.Context()))
				s.must(f.Close())
			}
			s.must(other.client.Unlink(s.Context(), root, ours.Inode, "old"))
		})
		back := time.Now().Add(time.Second)
		time.AfterFunc(time.Until(back), func() { s.isolate(absent, false) })
		_, err = reader.client.Lookup(s.Context(), root, theirs, "unsent")
		if s.must(err); time.Now().Before(back) {
			s.Error("the directory was read while its holder was away")
		}
		f, err := reader.client.OpenInode(s.Context(), root, pending.Inode(), unix.O_RDONLY)
		s.must(err)
		s.want(f, "100p")
	})
}

// A client whose session has expired reclaims its work without waiting for an unrelated one.
func TestReclaimDoesNotWaitForAnotherAbsentClient(t *testing.T) {
	stage(t, func(s *scene) {
		a := s.mount()
		f := s.log(a, 0)
		s.part(a, true)
		s.write(f, 'x', 10, 0)
		time.Sleep(away)
		s.mount().lose(s.c)
		s.crashMaster()
		s.part(a, false)
		began := time.Now()
		if s.must(f.Sync(s.Context())); time.Since(began) > leaseTime/2 {
			s.Errorf("the reclaim took %v", time.Since(began))
		}
		s.want(s.open(s.mount(), f.Inode()), "10x 990a")
	})
}
