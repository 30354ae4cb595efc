package mounting

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
)

// lockKinds try to take, and release, an exclusive lock.
var lockKinds = map[string]struct{ lock, unlock func(*os.File) error }{
	"flock": {tryFlock, func(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_UN) }},
	"ofd":   {func(f *os.File) error { return lockRange(f, unix.F_WRLCK) }, func(f *os.File) error { return lockRange(f, unix.F_UNLCK) }},
	"posix": {func(f *os.File) error { return lockPOSIX(f, unix.F_WRLCK) }, func(f *os.File) error { return lockPOSIX(f, unix.F_UNLCK) }},
}

func lockPOSIX(f *os.File, kind int16) error {
	return unix.FcntlFlock(f.Fd(), unix.F_SETLK, &unix.Flock_t{Type: kind, Start: 2, Len: 3})
}

func (s *scene) eventually(what string, try func() error) {
	s.t.Helper()
	cluster.Until(s.t, cluster.StopLimit, what, try)
}

func TestCrashKeepsLocks(t *testing.T) {
	s := newScene(t)
	held := map[string]*os.File{}
	for name, kind := range lockKinds {
		held[name] = s.create(name, "")
		s.must(kind.lock(held[name])) // delegated until the first crash
	}
	for _, disturb := range []func(){
		s.a.Crash,
		func() { s.a.Crash(); s.a.Crash() },
		func() { s.restart(); s.a.Crash() },
		func() { s.Master.Kill(); s.a.Crash(); s.Master.Launch(); s.WaitAlive() },
		func() { s.a.Crash(); s.Master.Kill(); s.a.Crash(); s.Master.Launch(); s.WaitAlive() },
	} {
		disturb()
		for name, kind := range lockKinds {
			s.fails(name+" from another mount", kind.lock(s.open(s.b, name, unix.O_RDWR)), unix.EAGAIN)
			s.write(held[name], 0, "mine")
			s.must(held[name].Sync())
		}
		s.fails("flock on the same mount", tryFlock(s.open(s.a, "flock", unix.O_RDWR)), unix.EAGAIN)
	}
	for name, kind := range lockKinds {
		s.must(held[name].Close())
		rival := s.open(s.b, name, unix.O_RDWR)
		s.eventually("closing releases "+name, func() error { return kind.lock(rival) })
	}
}

func TestCrashKeepsTheLocksOfADescriptorThatLostData(t *testing.T) {
	s := newScene(t)
	held := map[string]*os.File{}
	for name, kind := range lockKinds {
		held[name] = s.create(name, "")
		s.must(kind.lock(held[name]))
	}
	resume := s.pauseChunkservers()
	for _, f := range held {
		s.write(f, 1<<30, "lost")
	}
	s.a.Crash()
	resume()
	for name, kind := range lockKinds {
		rival := s.open(s.b, name, unix.O_RDWR)
		s.fails("fsync", held[name].Sync(), unix.EIO)
		s.fails(name, kind.lock(rival), unix.EAGAIN)
		s.must(errors.Join(kind.unlock(held[name]), kind.lock(rival)))
	}
}

func TestWaitersWaitThroughACrash(t *testing.T) {
	s := newScene(t)
	holder := s.create("file", "")
	s.must(tryFlock(holder))
	var waiters []*cluster.Job
	for _, m := range []*cluster.Mount{s.a, s.b} {
		waiter := s.Command("/", "flock", m.Path+"/file", "test", "-s", m.Path+"/file")
		s.eventually("it waits", waiter.Blocked)
		waiters = append(waiters, waiter)
	}
	s.a.Crash()
	s.fails("flock", tryFlock(s.open(s.a, "file", unix.O_RDWR)), unix.EAGAIN)
	s.write(holder, 0, "finished")
	s.must(holder.Close())
	for _, waiter := range waiters {
		waiter.Must()
	}
}

// The master has not answered any of the requests when the worker dies.
func TestLockRequestsInFlightAtACrash(t *testing.T) {
	s := newScene(t, "-o", "no-leases")
	taken, released := s.create("taken", ""), s.create("released", "")
	s.must(tryFlock(released))
	s.create("exited", "")
	holder := s.Job("lock and wait", s.a.Path+"/exited")
	s.eventually("it has the locks", func() error { return isOutput(holder, "<nil>\n") })
	s.Master.Pause()
	results := make(chan error, 2)
	go func() { results <- tryFlock(taken) }()
	go func() { results <- lockKinds["flock"].unlock(released) }()
	holder.Signal(syscall.SIGKILL)
	time.Sleep(200 * time.Millisecond) // the outcome is the same if the worker has yet to read them
	s.a.Crash()
	s.Master.Resume()
	s.must(errors.Join(<-results, <-results))
	s.fails("the lock that was being taken", tryFlock(s.open(s.b, "taken", unix.O_RDWR)), unix.EAGAIN)
	s.must(tryFlock(s.open(s.b, "released", unix.O_RDWR)))
	rival := s.open(s.b, "exited", unix.O_RDWR)
	s.eventually("the dead holder's locks are free", func() error {
		return errors.Join(tryFlock(rival), unix.FcntlFlock(rival.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}))
	})
}

func isOutput(job *cluster.Job, want string) error {
	if got := job.Output(); got != want {
		return fmt.Errorf("its output is %q", got)
	}
	return nil
}

func init() {
	cluster.Register("lock and wait", func(args []string) error {
		f, err := os.OpenFile(args[0], os.O_RDWR, 0)
		if err != nil {
			return err
		}
		fmt.Println(errors.Join(tryFlock(f), lockPOSIX(f, unix.F_WRLCK),
			unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Start: 10, Len: 1})))
		time.Sleep(time.Hour)
		return f.Close()
	})
}

// An fcntl lock covers all descriptors of its process, and a flock only its own.
func TestLocksThatHaveExpiredAreNotTakenBackAfterACrash(t *testing.T) {
	testsize.Timers(t)
	cluster.NeedsLeases(t)
	s := newSceneOf(t, cluster.Options{Memory: true, MasterArgs: []string{"--lease-time", "2s"}})
	holder := s.create("flock", "")
	s.must(errors.Join(tryFlock(holder), lockRange(s.create("fcntl", ""), unix.F_WRLCK)))
	besideFlock, besideFcntl := s.open(s.a, "flock", unix.O_RDWR), s.open(s.a, "fcntl", unix.O_RDWR)
	s.must(syscall.Kill(s.a.Worker(), syscall.SIGSTOP))
	// Not in a child process, whose exec would close descriptors on the stopped mount.
	rival := s.open(s.b, "flock", unix.O_RDWR)
	s.must(errors.Join(unix.Flock(int(rival.Fd()), unix.LOCK_EX), unix.Flock(int(rival.Fd()), unix.LOCK_UN)))
	s.a.Crash()
	_, err := holder.WriteAt([]byte("x"), 0)
	s.fails("a write under the lost lock", err, unix.EIO)
	s.a.Crash()
	s.must(tryFlock(s.open(s.b, "flock", unix.O_RDWR)))
	s.write(besideFlock, 0, "x")
	s.write(s.open(s.a, "fcntl", unix.O_RDWR), 0, "x")
	_, err = besideFcntl.WriteAt([]byte("x"), 0)
	s.fails("a write that may rely on the lost lock", err, unix.EIO)
	s.must(lockRange(besideFcntl, unix.F_WRLCK))
	s.write(besideFcntl, 0, "x")
}
