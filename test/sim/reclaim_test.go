package sim

import (
	"fmt"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// isolate cuts a mount off from all servers, or joins it again. Frames that it has sent stay in
// flight meanwhile.
func (s *scene) isolate(m *mount, cut bool) {
	s.part(m, cut)
	s.c.network.change(func() {
		for _, server := range s.c.chunks {
			s.c.network.parted[link{m.process.host, server.name}] = cut
			s.c.network.parted[link{server.name, m.process.host}] = cut
		}
	})
}

func (s *scene) crashMaster() {
	s.c.master.kill()
	s.c.master.start()
	time.Sleep(2 * time.Second)
}

func (s *scene) newFile(m *mount, dir proto.InodeID, name string) *client.File {
	s.Helper()
	f, err := m.client.CreateInode(s.Context(), root, dir, name, 0o666, unix.O_RDWR)
	s.must(err)
	return f
}

func (s *scene) wantExpired(what string, err error) {
	s.Helper()
	if proto.KindOf(err) != proto.SessionExpired {
		s.Errorf("%s: %v, want the expiry of the session", what, err)
	}
}

// absences are ways to lose a session in which no other client changes anything.
var absences = map[string]func(s *scene, look func()){
	"timeout":                  func(*scene, func()) { time.Sleep(away) },
	"five minutes":             func(*scene, func()) { time.Sleep(5 * time.Minute) },
	"a reader":                 func(_ *scene, look func()) { look() },
	"a restart":                func(s *scene, look func()) { s.crashMaster(); look() },
	"a reader, then a restart": func(s *scene, look func()) { look(); s.crashMaster() },
	"two restarts": func(s *scene, look func()) {
		s.crashMaster()
		time.Sleep(away)
		s.crashMaster()
		look()
		time.Sleep(2 * time.Minute)
	},
}

func TestNewSessionCommitsAcceptedWrites(t *testing.T) {
	for name, absence := range absences {
		t.Run(name, func(t *testing.T) {
			stage(t, func(s *scene) {
				a, b := s.mount(), s.mount()
				fresh, growing := s.newFile(a, proto.RootInode, "fresh"), s.log(a, 5)
				s.write(fresh, 'x', chunkSize+10, 0)
				time.Sleep(time.Second)
				s.part(a, true)
				s.write(fresh, 'y', chunkSize, chunkSize+10) // needs a chunk, so it stays in memory
				s.write(growing, 'b', 100, 1500)
				s.write(growing, 'c', 10, 0)
				began := time.Now()
				absence(s, func() {
					_, err := b.client.GetAttr(s.Context(), growing.Inode())
					s.must(err)
				})
				s.part(a, false)
				s.write(growing, 'd', 100, 1600)
				s.must(growing.Sync(s.Context()))
				s.want(s.open(b, growing.Inode()), "10c 1490a 100b 100d")
				written := chunkSize
				if err := fresh.Close(); time.Since(began) < client.DefaultIOTimeout {
					s.must(err)
				} else if written -= 10; proto.KindOf(err) != proto.Timeout { // G6
					s.Errorf("a write without a chunk for longer than io-timeout: %v", err)
				}
				s.want(s.open(b, fresh.Inode()), fmt.Sprintf("%dx %dy", chunkSize+10, written))
			})
		})
	}
}

// ownDirectory makes a directory in which the mount uses metadata write-back.
func (s *scene) ownDirectory(m *mount) proto.InodeID {
	dir, err := m.client.Mkdir(s.Context(), root, proto.RootInode, "dir", 0o777)
	s.must(err)
	for i := range 10 {
		s.must(s.newFile(m, dir.Inode, fmt.Sprint(i)).Close())
	}
	s.must(m.client.SyncDir(s.Context(), dir.Inode))
	time.Sleep(time.Second)
	return dir.Inode
}

func (s *scene) wantEntry(m *mount, dir proto.InodeID, name, want string) {
	s.Helper()
	attr, err := m.client.Lookup(s.Context(), root, dir, name)
	s.must(err)
	s.want(s.open(m, attr.Inode), want)
}

func TestNewSessionReplaysPendingOperations(t *testing.T) {
	testsize.Long(t)
	for name, absence := range absences {
		t.Run(name, func(t *testing.T) {
			stage(t, func(s *scene) {
				a, b := s.mount(), s.mount()
				dir := s.ownDirectory(a)
				s.c.network.part(link{"master", a.process.host}) // applied, but not acknowledged
				sub, err := a.client.Mkdir(s.Context(), root, dir, "sub", 0o777)
				s.must(err)
				time.Sleep(time.Second)
				s.part(a, true)
				f := s.newFile(a, dir, "tmp")
				s.write(f, 'a', 100, 0)
				_, err = a.client.Rename(s.Context(), root, dir, "tmp", sub.Inode, "final", 0)
				s.must(err)
				s.must(a.client.Unlink(s.Context(), root, dir, "9"))
				absence(s, func() {
					_, err := b.client.Lookup(s.Context(), root, dir, "9")
					s.must(err)
				})
				s.part(a, false)
				s.must(f.Close())
				s.must(a.client.Sync(s.Context()))
				s.wantEntry(b, sub.Inode, "final", "100a")
				if _, err := b.client.Lookup(s.Context(), root, dir, "9"); proto.KindOf(err) != proto.NotFound {
					s.Errorf("the unlinked file: %v", err)
				}
			})
		})
	}
}

func TestPendingCreateInAChangedDirectory(t *testing.T) {
	for _, theirs := range []string{"mine", "theirs"} {
		stage(t, func(s *scene) {
			a, b := s.mount(), s.mount()
			dir := s.ownDirectory(a)
			s.part(a, true)
			f := s.newFile(a, dir, "mine")
			s.write(f, 'a', 100, 0)
			g := s.newFile(b, dir, theirs)
			s.write(g, 'b', 10, 0)
			s.must(g.Close())
			s.part(a, false)
			if theirs == "mine" {
				s.wantExpired("close", f.Close())
				s.wantExpired("fsync of the directory", a.client.SyncDir(s.Context(), dir))
			} else {
				s.must(f.Close())
				s.wantEntry(b, dir, "mine", "100a")
			}
			s.wantEntry(a, dir, theirs, "10b")
		})
	}
}

// L8: neither buffered data nor frames in flight overwrite what another client has synced.
func TestLateWritesAreFenced(t *testing.T) {
	for restarts := range 3 {
		for _, variant := range []string{"in place", "uncommitted chunk", "the other client dies"} {
			t.Run(fmt.Sprint(variant, ", restarts ", restarts), func(t *testing.T) {
				stage(t, func(s *scene) {
					a := s.mount()
					f := s.newFile(a, proto.RootInode, "f")
					s.write(f, 'a', 100, 0)
					want := "10. 90b"
					if variant != "uncommitted chunk" {
						s.must(f.Sync(s.Context()))
						want = "10a 90b"
					}
					time.Sleep(100 * time.Millisecond)
					s.isolate(a, true)
					s.write(f, 'x', 50, 20)
					var b *mount
					for range restarts {
						s.crashMaster()
						b = s.mount()
						_, err := b.client.GetAttr(s.Context(), f.Inode())
						s.must(err)
					}
					b = s.mount()
					g := s.open(b, f.Inode())
					s.write(g, 'b', 90, 10)
					s.must(g.SyncData(s.Context()))
					if variant == "the other client dies" {
						b.lose(s.c)
					} else {
						s.must(g.Close())
					}
					s.isolate(a, false)
					s.wantExpired("fsync", f.Sync(s.Context()))
					s.want(f, want)
					s.want(s.open(s.mount(), f.Inode()), want)
				})
			})
		}
	}
}

// The next writer shares the uncommitted chunk of a dead one if the master cannot tell whose it is.
func TestLateWritesToASharedUncommittedChunkAreFenced(t *testing.T) {
	for _, variant := range []string{"its creator lives", "the master restarts"} {
		t.Run(variant, func(t *testing.T) {
			stage(t, func(s *scene) {
				a, creator := s.mount(), s.mount()
				if variant == "the master restarts" {
					creator = a
				}
				f := s.open(a, s.newFile(creator, proto.RootInode, "f").Inode())
				s.write(f, 'a', 10, 0)
				time.Sleep(100 * time.Millisecond)
				s.isolate(a, true)
				s.write(f, 'x', 50, 20)
				g := s.open(s.mount(), f.Inode())
				s.write(g, 'b', 90, 10) // it has the lease, but no chunk yet
				if variant == "the master restarts" {
					s.crashMaster()
				}
				s.must(g.Sync(s.Context()))
				s.must(g.Close())
				s.isolate(a, false)
				s.wantExpired("fsync", f.Sync(s.Context()))
				s.want(s.open(s.mount(), f.Inode()), "10. 90b")
			})
		})
	}
}

func TestLostLockFencesTheFile(t *testing.T) {
	for _, flock := range []bool{false, true} {
		stage(t, func(s *scene) {
			a, b, ctx := s.mount(), s.mount(), s.Context()
			lock := func(f *client.File) {
				_, err := f.SetLock(ctx, client.Lock{Owner: 1, Flock: flock, Mode: client.LockExclusive, End: client.LockEnd}, true)
				s.must(err)
			}
			source, f := s.newFile(a, proto.RootInode, "source"), s.log(a, 0)
			s.write(source, 'x', 2000, 0)
			s.must(source.Sync(ctx))
			second := s.open(a, f.Inode())
			lock(f)
			x := []byte("x")
			calls := map[string]func() error{
				"write":    func() error { _, err := f.WriteAt(x, 0); return err },
				"append":   func() error { _, err := f.AppendContext(ctx, x, nil); return err },
				"mapped":   func() error { _, err := second.WriteMappedAt(ctx, x, 0); return err },
				"copy":     func() error { _, err := source.CopyRange(ctx, f, 0, 0, 2000); return err },
				"empty":    func() error { return f.Truncate(ctx, 0) },
				"truncate": func() error { return f.Truncate(ctx, 5) },
				"allocate": func() error { return f.Allocate(ctx, 0, 5000, false) },
				"punch":    func() error { return f.PunchHole(ctx, 0, 10) },
			}
			s.part(a, true)
			g := s.open(b, f.Inode())
			lock(g)
			s.write(g, 'b', 1000, 0)
			s.must(g.Sync(ctx))
			done := make(chan struct{})
			for name, call := range calls { // they begin before the client knows of the loss
				go func() {
					if call() == nil {
						s.Errorf("the first %s succeeded", name)
					}
					done <- struct{}{}
				}()
			}
			time.Sleep(time.Second)
			s.part(a, false)
			for range calls {
				<-done
			}
			for name, call := range calls {
				s.wantExpired(name, call())
			}
			if _, err := second.WriteAt([]byte("b"), 0); (err == nil) != flock {
				s.Errorf("flock %v: write through another descriptor: %v", flock, err)
			}
			s.want(g, "1000b")
			s.must(g.Unlock(ctx, 1, flock))
			lock(f)
			s.write(f, 'c', 10, 0)
			s.write(second, 'd', 10, 10)
			s.want(g, "10c 10d 980b")
		})
	}
}

// The new holder has only read so far, but the file must not change under its lock.
func TestNothingIsReclaimedUnderAnotherLock(t *testing.T) {
	stage(t, func(s *scene) {
		a, b := s.mount(), s.mount()
		lock := client.Lock{Owner: 1, Mode: client.LockExclusive, End: client.LockEnd}
		f := s.log(a, 0)
		_, err := f.SetLock(s.Context(), lock, true)
		s.must(err)
		s.isolate(a, true)
		s.write(f, 'x', 10, 0)
		g := s.open(b, f.Inode())
		_, err = g.SetLock(s.Context(), lock, true)
		s.must(err)
		s.want(g, "1000a")
		s.isolate(a, false)
		s.wantExpired("close", f.Close())
		s.want(g, "1000a")
	})
}

// G1: a sync covers files that were closed before it, and reports if they were lost meanwhile.
func TestSyncCoversClosedFiles(t *testing.T) {
	for name, sync := range map[string]func(s *scene, m *mount, ino proto.InodeID) error{
		"client sync":  func(s *scene, m *mount, _ proto.InodeID) error { return m.client.Sync(s.Context()) },
		"client close": func(_ *scene, m *mount, _ proto.InodeID) error { m.lost = true; return m.close() },
		"later open":   func(s *scene, m *mount, ino proto.InodeID) error { return s.open(m, ino).Sync(s.Context()) },
	} {
		for _, inTime := range []bool{true, false} {
			t.Run(fmt.Sprint(name, ", in time ", inTime), func(t *testing.T) {
				stage(t, func(s *scene) {
					a := s.mount()
					f, removed := s.log(a, 0), s.newFile(a, proto.RootInode, "removed")
					s.write(removed, 'r', 10, 0)
					s.must(removed.Close())
					s.must(a.client.Unlink(s.Context(), root, proto.RootInode, "removed"))
					time.Sleep(10 * time.Second)
					s.write(f, 'b', 500_000, 0)
					s.must(f.Close())
					if inTime {
						s.must(sync(s, a, f.Inode()))
					}
					s.c.losePower(s.c.chunks, 100*time.Millisecond)
					time.Sleep(20 * time.Second)
					if inTime {
						s.want(s.open(s.mount(), f.Inode()), "500000b")
					} else if sync(s, a, f.Inode()) == nil {
						s.Error("the sync hides the power loss")
					}
				})
			})
		}
	}
}

func TestOwnUnansweredCommitIsNoConflict(t *testing.T) {
	stage(t, func(s *scene) {
		a := s.mount()
		f := s.newFile(a, proto.RootInode, "f")
		s.write(f, 'a', 2*chunkSize, 0) // several new chunks are committed by a call
		time.Sleep(500 * time.Millisecond)
		s.c.network.part(link{"master", a.process.host})
		closed := make(chan error)
		go func() { closed <- f.Close() }()
		time.Sleep(time.Second)
		s.part(a, true)
		s.crashMaster()
		time.Sleep(away)
		s.part(a, false)
		s.must(<-closed)
		s.want(s.open(s.mount(), f.Inode()), fmt.Sprint(2*chunkSize, "a"))
	})
}

// The link comes back just long enough for a part of the recovery, in steps of half a round trip.
func TestSessionExpiresDuringRecovery(t *testing.T) {
	testsize.Long(t)
	const latency = 100 * time.Millisecond
	for step := range 14 {
		stage(t, func(s *scene) {
			a := s.mount()
			dir := s.ownDirectory(a)
			s.part(a, true)
			f := s.newFile(a, dir, "f")
			s.write(f, 'a', 100, 0)
			time.Sleep(away)
			s.c.network.slowDown(link{"master", a.process.host}, 2*latency)
			observer := s.mount()
			sessions := func() int {
				status, err := observer.client.Status(s.Context())
				s.must(err)
				return len(status.Sessions)
			}
			before := sessions()
			for s.part(a, false); sessions() == before; {
				time.Sleep(latency / 2)
			}
			time.Sleep(time.Duration(step) * latency)
			s.part(a, true)
			time.Sleep(away)
			s.part(a, false)
			s.must(f.Close())
			s.wantEntry(observer, dir, "f", "100a")
		})
	}
}

func TestMasterWithoutDescriptorsExpiresNoSessionEarly(t *testing.T) {
	stage(t, func(s *scene) {
		a, b := s.mount(), s.mount()
		f := s.newFile(a, proto.RootInode, "f")
		theirs := s.open(b, f.Inode())
		s.write(f, 'a', 100, 0)
		s.c.master.limits.noDescriptors.Add(1)
		time.AfterFunc(leaseTime+5*time.Second, func() { s.c.master.limits.noDescriptors.Add(-1) })
		for range 20 { // each call spares some
			s.c.network.breakSome(s.c.random, link{a.process.host, "master"})
		}
		s.write(theirs, 'b', 10, 0)
		s.must(theirs.Sync(s.Context()))
		s.must(f.Sync(s.Context()))
		s.want(f, "10b 90a")
	})
}
