package mounting

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestRestartKeepsFilesAndData(t *testing.T) {
	for _, options := range []string{"rw", "no-leases", "inode32"} {
		t.Run(options, func(t *testing.T) {
			s := newScene(t, "-o", options)
			dirty, unlinked := s.create("dirty", "0123456789"), s.create("unlinked", "still here")
			s.must(os.Remove(s.a.Path + "/unlinked"))
			s.must(os.Mkdir(s.a.Path+"/dir", 0o755))
			var want []string
			for i := range 300 {
				want = append(want, fmt.Sprintf("%0100d", i))
				s.must(os.Symlink("x", filepath.Join(s.a.Path, "dir", want[i])))
			}
			dir := s.open(s.a, "dir", unix.O_RDONLY)
			names, err := dir.Readdirnames(10)
			s.must(err)
			appender := s.open(s.a, "log", unix.O_CREAT|unix.O_WRONLY|unix.O_APPEND)
			for i := range 3 {
				s.write(dirty, int64(i), "x")
				_, err := appender.WriteString("line\n")
				s.must(err)
				s.restart()
			}
			s.write(unlinked, 0, "S")
			s.must(unlinked.Sync())
			s.reads(unlinked, "Still here")
			s.reads(dirty, "xxx3456789")
			s.must(dirty.Close())
			s.must(appender.Close())
			s.holds(s.b, "dirty", "xxx3456789")
			s.holds(s.b, "log", "line\nline\nline\n")
			rest, err := dir.Readdirnames(0)
			s.must(err)
			if got := slices.Sorted(slices.Values(append(names, rest...))); !slices.Equal(got, want) {
				t.Errorf("the listing across the restarts has %d names, want each of %d once", len(got), len(want))
			}
			s.must(unix.Mkdirat(int(dir.Fd()), "relative", 0o755))
			s.must(s.open(s.a, ".", unix.O_RDONLY).Sync())
		})
	}
}

// No recall would reach what the kernel has cached under the leases of a predecessor. G1
func TestSuccessorServesNothingStale(t *testing.T) {
	for name, replace := range map[string]func(*scene){"restart": (*scene).restart, "crash": func(s *scene) { s.a.Crash() }} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t)
			open := s.create("open", "old")
			s.must(s.create("closed", "old").Close())
			s.must(s.create("removed", "").Close())
			memory, err := unix.Mmap(int(open.Fd()), 0, 3, unix.PROT_READ, unix.MAP_SHARED)
			s.must(err)
			defer unix.Munmap(memory)
			s.reads(open, string(memory))
			s.holds(s.a, "closed", "old")
			info, err := os.Stat(s.a.Path + "/closed")
			s.must(err)
			s.fails("stat", unix.Access(s.a.Path+"/new", 0), unix.ENOENT)

			replace(s)
			for _, name := range []string{"open", "closed"} { // the kernel sees no change of size or time
				f := s.open(s.b, name, unix.O_WRONLY)
				s.write(f, 0, "new")
				s.must(f.Close())
				s.must(os.Chtimes(s.b.Path+"/"+name, info.ModTime(), info.ModTime()))
			}
			s.must(os.Chmod(s.b.Path+"/closed", 0o600))
			s.must(os.Rename(s.b.Path+"/removed", s.b.Path+"/new"))
			if string(memory) != "new" {
				t.Errorf("the mapping shows %q", memory)
			}
			s.fails("the old name", unix.Access(s.a.Path+"/removed", 0), unix.ENOENT)
			s.must(unix.Access(s.a.Path+"/new", 0))
			if info, err = os.Stat(s.a.Path + "/closed"); err != nil || info.Mode().Perm() != 0o600 {
				t.Errorf("after chmod: %v, %v", info.Mode(), err)
			}
			s.reads(open, "new")
			s.holds(s.a, "closed", "new")
		})
	}
}

func TestRestartKeepsLocksAndTheirWaiters(t *testing.T) {
	s := newScene(t)
	whole, part, wanted := s.create("whole", ""), s.create("part", ""), s.create("wanted", "")
	blocker := s.open(s.b, "wanted", unix.O_RDWR)
	s.must(tryFlock(whole)) // delegated, so the master does not know of them yet
	s.must(lockRange(part, unix.F_WRLCK))
	s.must(tryFlock(blocker))
	granted := make(chan error, 1)
	go func() {
		err := error(unix.EINTR)
		for err == unix.EINTR {
			err = unix.Flock(int(wanted.Fd()), unix.LOCK_EX)
		}
		granted <- err
	}()
	for range 6 {
		s.restart()
	}
	theirWhole, theirPart := s.open(s.b, "whole", unix.O_RDWR), s.open(s.b, "part", unix.O_RDWR)
	s.fails("flock", tryFlock(theirWhole), unix.EAGAIN)
	s.fails("range lock", lockRange(theirPart, unix.F_RDLCK), unix.EAGAIN)
	s.Master.Kill() // the successor must claim them again
	s.Master.Launch()
	s.WaitAlive()
	s.fails("flock after a restart of the master", tryFlock(theirWhole), unix.EAGAIN)
	if len(granted) > 0 {
		t.Fatalf("the wait has ended while the lock was taken: %v", <-granted)
	}
	s.must(blocker.Close())
	s.must(<-granted)
	s.write(whole, 0, "mine")
	s.must(whole.Close())
	s.must(part.Close())
	cluster.Until(t, cluster.StopLimit, "flock is released", func() error { return tryFlock(theirWhole) })
	cluster.Until(t, cluster.StopLimit, "the range is released", func() error { return lockRange(theirPart, unix.F_WRLCK) })
}

// Pages that are dirtied during a restart keep their bases, so they undo no write of another mount.
func TestRestartKeepsStoresToMappings(t *testing.T) {
	const pages, half = 32, 2048
	s := newScene(t)
	size := pages * os.Getpagesize()
	s.must(s.create("file", strings.Repeat("\x00", size)).Close())
	storers := []*cluster.Job{s.Job("count in a mapping", s.a.Path, "0"), s.Job("count in a mapping", s.b.Path, fmt.Sprint(half))}
	for range 8 {
		s.restart()
	}
	s.must(os.WriteFile(s.b.Path+"/stop", nil, 0o644))
	for _, job := range storers {
		job.Must()
	}
}

func init() { cluster.Register("count in a mapping", countInMapping) }

// countInMapping increments a byte in each page until told to stop, and fails if one loses a store.
func countInMapping(args []string) error {
	var off int
	fmt.Sscan(args[1], &off)
	f, err := os.OpenFile(args[0]+"/file", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	info, _ := f.Stat()
	memory, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	for round := 0; unix.Access(args[0]+"/stop", 0) != nil; round++ {
		for i := range 1000 * len(memory) / os.Getpagesize() {
			at, want := off+i*os.Getpagesize()%len(memory), byte(round*1000+i*os.Getpagesize()/len(memory))
			if memory[at] != want {
				return fmt.Errorf("byte %d is %d, want %d", at, memory[at], want)
			}
			memory[at]++
		}
	}
	return unix.Msync(memory, unix.MS_SYNC)
}

func TestFailedRestartLeavesTheOldProcessServing(t *testing.T) {
	s := newScene(t, "--dial-timeout", "1s")
	f := s.create("file", "")
	s.must(tryFlock(f))
	worker, good := s.a.Worker(), cluster.Binary(t, "distrifs-mount")
	refused := func(want string) {
		t.Helper()
		if _, err := fusefs.Restart(s.a.Path); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "goes on") {
			t.Errorf("restart: %v, want an error with %q", err, want)
		}
		if now, _ := fusefs.ServingPID(s.a.Path); now != worker {
			t.Fatalf("process %d serves in place of %d", now, worker)
		}
	}
	s.Master.Pause()
	refused("connect to master")
	s.Master.Resume()
	s.must(os.Remove(s.program))
	refused("no such file")
	for text, want := range map[string]string{"half a download": "exec format error", "#!/bin/sh\necho no libfoo >&2; exit 3": `exit status 3: "no libfoo"`} {
		s.must(os.WriteFile(s.program, []byte(text), 0o755))
		refused(want)
	}
	s.write(f, 0, "text")
	s.must(f.Close())

	s.a.Crash() // recovery runs the program that crashed, not the broken one
	s.holds(s.a, "file", "text")
	s.must(os.Remove(s.program))
	s.must(os.Symlink(good, s.program))
	out, err := s.a.Restart()
	if s.must(err); !strings.Contains(out, "now runs "+s.program) {
		t.Errorf("it printed %q", out)
	}
}

func TestRestartSaysThatItWaitsAndCanBeInterrupted(t *testing.T) {
	s := newScene(t, "--dial-timeout", "1h")
	worker := s.a.Worker()
	s.Master.Pause()
	job := s.Command("/", cluster.Binary(t, "distrifs-mount"), "--restart", s.a.Path)
	expect.Printed(t, job, cluster.StartLimit, "waiting for")
	requireDivertedInterrupt(t, job)
	job.Signal(unix.SIGINT)
	if out, err := job.Wait(cluster.StopLimit); err == nil || !strings.Contains(out, "interrupted") {
		t.Errorf("%v: %s", err, out)
	}
	s.Master.Resume()
	s.must(s.create("file", "text").Close())
	if now, _ := fusefs.ServingPID(s.a.Path); now != worker {
		t.Errorf("process %d serves in place of %d", now, worker)
	}
}

// requireDivertedInterrupt checks that the thread which waits for the mount blocks SIGINT. The kernel
// may otherwise give it the signal, whose handler then runs only after the reply.
func requireDivertedInterrupt(t *testing.T, job *cluster.Job) {
	t.Helper()
	blocked := regexp.MustCompile(`SigBlk:\s*([0-9a-f]+)`)
	cluster.Until(t, cluster.StartLimit, "the waiting thread blocks SIGINT", func() error {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", job.Pid()))
		for _, thread := range threads {
			call, _ := os.ReadFile(thread + "/syscall")
			status, _ := os.ReadFile(thread + "/status")
			if match := blocked.FindSubmatch(status); match != nil && strings.HasPrefix(string(call), fmt.Sprint(unix.SYS_GETXATTR, " ")) {
				if mask, _ := strconv.ParseUint(string(match[1]), 16, 64); mask&(1<<(unix.SIGINT-1)) != 0 {
					return nil
				}
			}
		}
		return errors.New("no thread in getxattr does")
	})
}

func TestRestartRefusesBadInput(t *testing.T) {
	s := newScene(t)
	s.must(os.Mkdir(s.a.Path+"/dir", 0o755))
	program := cluster.Binary(t, "distrifs-mount")
	for want, args := range map[string][]string{
		"one argument":        {program, "--restart"},
		"no other flag":       {program, "--restart", "--hard", s.a.Path},
		"not the mount point": {program, "--restart", s.a.Path + "/dir"},
		"no such file":        {program, "--restart", s.Dir + "/missing"},
	} {
		if out, err := s.Command("/", args[0], args[1:]...).Wait(cluster.JobLimit); err == nil || !strings.Contains(out, want) {
			t.Errorf("%v: %v, %q; want %q", args[1:], err, out, want)
		}
	}
	if os.Geteuid() == 0 {
		out, err := s.Command("/", "setpriv", "--bounding-set", "-sys_admin", program, "--restart", s.a.Path).Wait(cluster.JobLimit)
		if err == nil || !strings.Contains(out, "only root") {
			t.Errorf("without CAP_SYS_ADMIN: %v, %q", err, out)
		}
	}
}

// The second worker inherits checksums of pages that the kernel no longer has, so none can be dirty.
func TestIdleWritableFileDelaysNoRestart(t *testing.T) {
	s := newScene(t)
	s.must(s.create("file", "text").Close())
	f := s.open(s.a, "file", unix.O_RDWR)
	s.reads(f, "text")
	for range 3 {
		s.restart()
	}
	s.reads(f, "text")
}
