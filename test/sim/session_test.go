package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
)

// G1: who syncs while the session ends hears that what he did is lost, or it is there.
func TestSyncWhileTheSessionEnds(t *testing.T) {
	for what, sync := range map[string]func(s *scene, f *client.File) error{
		"fsync": func(s *scene, f *client.File) error { return f.Sync(s.Context()) },
		"close": func(_ *scene, f *client.File) error { return f.Close() },
	} {
		t.Run(what, func(t *testing.T) {
			stage(t, func(s *scene) {
				a := s.mount()
				f := s.log(a, 0)
				s.part(a, true)
				time.AfterFunc(away, func() { s.part(a, false) })
				s.write(f, 'a', 100, 1000)
				if sync(s, f) == nil {
					s.want(s.open(s.mount(), f.Inode()), "1100a")
				}
			})
		})
	}
	t.Run("fsync of a directory", func(t *testing.T) {
		stage(t, func(s *scene) {
			a := s.mount()
			dir, err := a.client.Mkdir(s.Context(), root, a.client.Root(), "dir", 0o777)
			s.must(err)
			mkdir := func(name string) {
				_, err := a.client.Mkdir(s.Context(), root, dir.Inode, name, 0o777)
				s.must(err)
			}
			for i := range 20 { // later ones are answered here
				mkdir(fmt.Sprint(i))
			}
			s.must(a.client.SyncDir(s.Context(), dir.Inode))
			s.part(a, true)
			time.AfterFunc(away, func() { s.part(a, false) })
			mkdir("last")
			if a.client.SyncDir(s.Context(), dir.Inode) == nil {
				_, err := s.mount().client.Lookup(s.Context(), root, dir.Inode, "last")
				s.must(err)
			}
		})
	})
}

// What a session did not commit is not committed in the next one: another client may have cut the file off.
func TestNothingIsCommittedInTheNextSession(t *testing.T) {
	for half := range 12 {
		stage(t, func(s *scene) {
			a, b := s.mount(), s.mount()
			f := s.log(a, half%2*5)
			s.part(a, true)
			time.Sleep(3*time.Second + time.Duration(half)*500*time.Millisecond) // the lease is still valid
			go func() {
				_, _ = f.WriteAt(make([]byte, 100), 1500)
				_ = f.Sync(s.Context())
			}()
			time.Sleep(100 * time.Millisecond)
			go func() {
				_, _ = f.WriteAt(make([]byte, 100), 1600)
				time.Sleep(5 * time.Second)
				if half < 6 {
					_ = f.Flush(s.Context())
				} else {
					_ = f.Close()
				}
			}()
			time.Sleep(away)
			s.truncate(b, f, 10)
			s.part(a, false)
			time.Sleep(time.Minute)
			s.want(s.open(b, f.Inode()), "10a")
		})
	}
}
