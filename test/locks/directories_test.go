package locks

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() { cluster.Register("change below a locked directory", changeBelowJob) }

// hosts is a cluster with the mounts a and b, and the directory db.
type hosts struct {
	*cluster.Cluster
	t    *testing.T
	a, b *cluster.Mount
}

func newHosts(t *testing.T, masterArgs []string, mountArgs ...string) *hosts {
	cluster.NeedsProgram(t, "flock")
	h := &hosts{Cluster: cluster.Start(t, cluster.Options{Memory: true, MasterArgs: masterArgs}), t: t}
	h.a, h.b = h.Mount(mountArgs...), h.Mount(mountArgs...)
	h.Shell(h.a.Path, "mkdir db")
	return h
}

// script is a job that stops at each command "pause".
type script struct {
	*cluster.Job
	h      *hosts
	dir    string
	pauses int
}

func (h *hosts) run(m *cluster.Mount, text string) *script {
	s := &script{h: h, dir: h.t.TempDir()}
	const pause = `pause() { echo "pause $((++n))"; until [ -e "$pauses/$n" ]; do sleep .01; done; }; export -f pause; `
	s.Job = h.Command("/", "bash", "-ec", `export pauses=$0; cd "$1"; `+pause+text, s.dir, m.Path)
	return s
}

// paused waits for the next pause.
func (s *script) paused() *script {
	s.h.t.Helper()
	s.pauses++
	expect.Printed(s.h.t, s.Job, cluster.JobLimit, fmt.Sprintf("pause %d\n", s.pauses))
	return s
}

func (s *script) resume() *script {
	expect.NoError(s.h.t, os.WriteFile(filepath.Join(s.dir, fmt.Sprint(s.pauses)), nil, 0o600))
	return s
}

// listed waits until the master has so many locks that are held, and so many waiters.
func (h *hosts) listed(held, waiting int) {
	h.t.Helper()
	cluster.Until(h.t, cluster.JobLimit, fmt.Sprintf("%d hosts hold a lock and %d wait", held, waiting), func() error {
		if out := h.Tool("locks").Must(); strings.Count(out, " held ") != held || strings.Count(out, " waiting ") != waiting {
			return errors.New(out)
		}
		return nil
	})
}

func (h *hosts) holds(name, want string) {
	h.t.Helper()
	if got := strings.Join(strings.Fields(h.Shell(h.a.Path, "cat "+name)), " "); got != want {
		h.t.Errorf("%s holds %q, want %q", name, got, want)
	}
}

func TestDirectoryLockExcludesAnotherHost(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	h := newHosts(t, nil)
	deep := "db/" + strings.Repeat("d/", 70)
	h.Shell(h.a.Path, "mkdir -p "+deep)
	for name, c := range map[string]struct{ dir, under, below string }{
		"a child":             {"db", `flock %s bash -ec '%s'`, "db/"},
		"without a copy":      {"db", `flock -o %s bash -ec '%s'`, "db/"},
		"the locker has left": {"db", `exec 9<%s; flock 9; %s`, "db/"},
		"the opener has left": {"db", `flock %s bash -ec '(while kill -0 $PPID 2>&-; do sleep .01; done; %s) &' | cat`, "db/"},
		"the root":            {".", `flock %s bash -ec '%s'`, "db/"},
		"a deep path":         {"db", `flock %s bash -ec '%s'`, deep},
	} {
		t.Log(name)
		log := c.below + "log"
		first := h.run(h.a, fmt.Sprintf(c.under, c.dir, "echo 1 >"+log+"; pause; echo 2 >>"+log+"; echo 3 >db/new; mv db/new db/result")).paused()
		second := h.run(h.b, fmt.Sprintf(c.under, c.dir, "cat db/result >>"+log+"; rm db/result"))
		h.listed(1, 1)
		first.resume().Must()
		second.Must()
		h.holds(log, "1 2 3")
	}
	h.listed(0, 0)
}

// Each waiter would hold the kernel's lock of the directory, if its call were not restarted.
func TestDirectoryLockIsAdvisory(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	h := newHosts(t, nil)
	for _, command := range []string{
		"mkdir new", "echo >new", "echo >old", "ln -s old new", "ln old new", "mkfifo new", "mv old new", "unlink old", "rmdir sub",
		"chmod 600 old", "chown 1 old", "test -e late", "ls | grep late", "grep replaced old",
	} {
		t.Log(command)
		h.Shell(h.a.Path, "cd db; rm -rf ./*; mkdir sub; echo old >old")
		const state = "stat -c '%n %a %u %s' new old sub 2>&1 || :"
		before := h.Shell(h.a.Path+"/db", state)
		holder := h.run(h.a, "cd db; exec 9<.; flock 9; : >mine; pause; : >late; echo replaced >x; mv x old").paused()
		waiter := h.run(h.b, "cd db; exec 9<.; flock 9; "+command)
		h.listed(1, 1)
		h.Shell(h.b.Path, "cd db; echo >bystander; ls; cat old; rm bystander")
		if after := h.Shell(h.a.Path+"/db", state); after != before || waiter.Done() {
			t.Errorf("%s has not waited: %s%s", command, after, waiter.Output())
		}
		holder.resume().Must()
		waiter.Must()
	}
}

func TestDirectoryLockFollowsItsHolders(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	h := newHosts(t, nil)
	const steps = "exec 9<db; ls db; pause; flock -s 9; ls db; pause; flock 9; echo $$ >>db/log; pause; flock -u 9; pause"
	a, b := h.run(h.a, steps).paused(), h.run(h.b, steps).paused()
	h.listed(0, 0)
	a.resume().paused()
	b.resume().paused()
	h.listed(2, 0)
	a.resume()
	h.listed(1, 1)
	b.resume()
	a.paused()
	h.listed(1, 1)
	a.resume().paused() // it keeps the directory open
	b.paused()
	h.holds("db/log", fmt.Sprint(a.Pid(), b.Pid()))

	killed := h.run(h.a, "flock db mkdir db/killed")
	h.listed(1, 1)
	killed.Kill()
	h.listed(1, 0)

	local := h.run(h.b, "exec flock db bash -c 'pause; echo local >db/log'") // it waits in the kernel
	b.resume().paused()
	local.paused()
	cluster.Until(t, cluster.JobLimit, "the master has its lock before any work", func() error {
		if out := h.Tool("locks").Must(); !strings.Contains(out, fmt.Sprintf(" %d flock ", local.Pid())) {
			return errors.New(out)
		}
		return nil
	})
	remote := h.run(h.a, "flock db bash -c 'echo remote >>db/log'")
	h.listed(1, 1)
	local.resume().Must()
	remote.Must()
	h.holds("db/log", "local remote")
	h.Shell(h.a.Path, "test ! -e db/killed")
}

func TestCounterUnderADirectoryLock(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	h := newHosts(t, nil)
	h.Shell(h.a.Path, "echo 0 >db/count")
	var jobs []*script
	for _, m := range []*cluster.Mount{h.a, h.a, h.b, h.b} {
		jobs = append(jobs, h.run(m, `for i in {1..10}; do flock db bash -ec 'read n <db/count; echo $((n+1)) >db/new; mv db/new db/count'; done`))
	}
	for _, job := range jobs {
		job.Must()
	}
	h.holds("db/count", "40")
}

// The lookup alone would fail these calls, before any request that could wait.
func TestNamesOfALocksHolderAreNotInTheWayOfTheNext(t *testing.T) {
	testsize.Timers(t)
	t.Parallel()
	cluster.NeedsLeases(t)
	h := newHosts(t, nil)
	for _, command := range []string{"mkdir db/busy", "ln -sT x db/busy", "dd of=db/busy conv=excl </dev/null", "test ! -e db/busy"} {
		holder := h.run(h.a, "exec 9<db; flock 9; mkdir db/busy; sync db; pause; rmdir db/busy").paused()
		waiter := h.run(h.b, "exec 9<db; flock 9; "+command+"; rm -rf db/busy")
		h.listed(1, 1)
		holder.resume().Must()
		waiter.Must()
	}
}

func TestDirectoryLockSurvivesTheWorker(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	h := newHosts(t, nil)
	holder := h.run(h.a, "exec 8>db/log 9<db; flock 9; echo 1 >&8; sync db/log; pause; echo 2 >&8; flock -u 9; pause").paused()
	waiter := h.run(h.b, "flock db bash -c 'echo 3 >>db/log'")
	for _, m := range []*cluster.Mount{h.a, h.b} {
		h.listed(1, 1)
		if out, err := m.Restart(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		h.listed(1, 1)
		m.Crash()
	}
	h.listed(1, 1)
	holder.resume().paused()
	waiter.Must()
	h.holds("db/log", "1 2 3")
	h.listed(0, 0)
}

// A restart can fall between the ESTALE that makes a call wait, and its second walk.
func TestDirectoryLocksAreAwaitedThroughRestarts(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	cluster.NeedsLeases(t)
	h := newHosts(t, nil)
	var jobs []*script
	for _, m := range []*cluster.Mount{h.a, h.a, h.b, h.b} {
		jobs = append(jobs, h.run(m, `exec 9<db; until [ -e "$pauses/0" ]; do flock 9; : >db/file; flock -u 9; done`))
	}
	for range 20 {
		if out, err := h.b.Restart(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	for _, job := range jobs {
		job.resume()
	}
	for _, job := range jobs {
		job.Must()
	}
}

// The kernel cannot move db below what it takes for its child. So it gets an alias, with locks of its own.
func TestDirectoryLockExcludesItsAlias(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	h := newHosts(t, nil)
	h.Shell(h.a.Path, "mkdir db/sub")
	first := h.run(h.b, "exec 8>>db/log 9<db; flock 9; echo 1 >&8; pause; echo 2 >&8").paused()
	second := h.run(h.b, "cd db/sub; pause; exec 9<db; flock 9; pause; echo 3 >>db/log").paused()
	h.Shell(h.a.Path, "mv db/sub sub; mv db sub/db")
	second.resume().paused().resume()
	cluster.Until(t, cluster.JobLimit, "the second holder waits or has ended", func() error {
		if call, _ := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", second.Pid())); !second.Done() && !strings.HasPrefix(string(call), fmt.Sprint(unix.SYS_OPENAT, " ")) {
			return errors.New(string(call))
		}
		return nil
	})
	first.resume().Must()
	second.Must()
	h.holds("sub/db/log", "1 2 3")
}

// The kernel starts a call again only once, and a rename cannot move the dentry of its source.
func TestWaiterForADirectoryLockFindsAMovedDirectory(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	h := newHosts(t, nil)
	h.Shell(h.a.Path, "mkdir -p db/p/x db/q")
	waiter := h.run(h.b, "exec 8<db/p/x 9<db; pause; flock 9; pause; mv -T db/q/x db/y").paused()
	holder := h.run(h.a, "exec 9<db; flock 9; mv db/p/x db/q; pause").paused()
	waiter.resume().paused()
	h.listed(1, 1)
	waiter.resume()
	h.listed(1, 1)
	holder.resume().Must()
	waiter.Must()
}

func TestDirectoryLockOfAMountedSubdirectory(t *testing.T) {
	t.Parallel()
	h := newHosts(t, nil)
	h.Shell(h.a.Path, "sync .")
	sub := h.NewMount()
	sub.Args[len(sub.Args)-2] += ":/db"
	sub.Launch()
	sub.WaitReady()
	holder := h.run(sub, "exec 8>log 9<.; flock 9; echo 1 >&8; pause; echo 2 >&8; flock -u 9; pause").paused()
	h.run(h.Mount("-o", "local_locks"), "flock db mkdir db/local").Must()
	waiter := h.run(h.Mount("-o", "no-leases"), "exec 8>>db/other 9<db; flock 9; cat db/log >&8; flock -u 9; pause")
	h.listed(1, 1)
	holder.resume()
	waiter.paused()
	h.run(h.b, "flock db cp db/other db/copy").Must()
	h.holds("db/copy", "1 2")
}

// changesBelow are the changes of a file that need no descriptor, and of the names around it.
var changesBelow = map[string]func(path string) error{
	"create": func(path string) error { return os.WriteFile(path+".new", nil, 0o600) },
	"empty":  func(path string) error { return os.WriteFile(path, nil, 0o600) },
	"cut":    func(path string) error { return unix.Truncate(path, 0) },
	"mkdir":  func(path string) error { return unix.Mkdir(path+".new", 0o700) },
	"link":   func(path string) error { return unix.Link(path, path+".new") },
	"rename": func(path string) error { return unix.Rename(path, path+".new") },
	"unlink": unix.Unlink,
	"chmod":  func(path string) error { return unix.Chmod(path, 0) },
	"times":  func(path string) error { return unix.Utimes(path, make([]unix.Timeval, 2)) },
	"xattr":  func(path string) error { return unix.Setxattr(path, "user.x", nil, 0) },
}

// changeBelowJob opens files, locks their directory, and changes them all at once. The arguments are
// the directory, the files that announce its steps, and the name of the error that it expects.
func changeBelowJob(args []string) error {
	pause := func(n int) {
		fmt.Printf("pause %d\n", n)
		for unix.Access(filepath.Join(args[1], fmt.Sprint(n)), unix.F_OK) != nil {
			_, _ = unix.Poll(nil, 10)
		}
	}
	changes := map[string]func() error{}
	for name, m := range modifications {
		fd, err := unix.Open(filepath.Join(args[0], name), unix.O_RDWR|m.flags, 0)
		if err != nil {
			return err
		}
		changes[name] = func() error { return m.do(fd) }
	}
	for name, change := range changesBelow {
		if args[2] == "EIO" { // otherwise they would wait
			changes[name] = func() error { return change(filepath.Join(args[0], name)) }
		}
	}
	dir, err := unix.Open(args[0], unix.O_RDONLY, 0)
	if err = errors.Join(err, unix.Flock(dir, unix.LOCK_EX)); err != nil {
		return err
	}
	pause(1)
	var all sync.WaitGroup
	for name, change := range changes {
		all.Go(func() {
			if errno, _ := errors.AsType[unix.Errno](change()); unix.ErrnoName(errno) != args[2] && (name != "mapped" || errno == 0) {
				fmt.Printf("wrong result of %s: %v\n", name, errno)
			}
		})
	}
	all.Wait()
	pause(2)
	err = unix.Close(dir)
	if dir, _ = unix.Open(args[0], unix.O_RDONLY, 0); err == nil {
		err = unix.Flock(dir, unix.LOCK_EX)
	}
	return errors.Join(err, changes["buffered"]())
}

// expectRefusals runs changeBelowJob on b, once takeOver has given the lock to a script on a.
func (h *hosts) expectRefusals(errno string, takeOver func(start func()) *script) {
	for name := range modifications {
		h.Shell(h.a.Path, "echo first >db/"+name)
	}
	for name := range changesBelow {
		h.Shell(h.a.Path, "echo first >db/"+name)
	}
	const state = "stat -c '%n %a %s %Y' *; cat *"
	before, job := h.Shell(h.a.Path+"/db", state), &script{h: h, dir: h.t.TempDir()}
	holder := takeOver(func() {
		job.Job = h.Job("change below a locked directory", h.b.Path+"/db", job.dir, errno)
		job.paused()
	})
	job.resume().paused()
	if after := h.Shell(h.a.Path+"/db", state); after != before || strings.Contains(job.Output(), "wrong") {
		h.t.Errorf("%s\nbefore:\n%s\nafter:\n%s", job.Output(), before, after)
	}
	holder.resume().Must()
	job.resume().Must()
}

func TestOlderDescriptorsCannotPassADirectoryLock(t *testing.T) {
	testsize.Timers(t)
	t.Parallel()
	h := newHosts(t, nil)
	h.expectRefusals("ENOLCK", func(start func()) *script {
		defer start()
		return h.run(h.a, "exec 9<db; flock 9; ls db; pause").paused()
	})
}

// L8, as for the lock of a file.
func TestEveryChangeFailsAfterALostDirectoryLock(t *testing.T) {
	testsize.Timers(t)
	t.Parallel()
	h := newHosts(t, shortSession)
	h.expectRefusals("EIO", func(start func()) *script {
		start()
		h.listed(1, 0)
		h.b.Pause()
		defer h.b.Resume()
		return h.run(h.a, "exec 9<db; flock 9; ls db; pause").paused()
	})
}

func TestDeadlockOfDirectoryLocksEndsInAnError(t *testing.T) {
	testsize.Timers(t)
	t.Parallel()
	h := newHosts(t, nil)
	h.Shell(h.a.Path, ": >file; : >db/old; sync .")
	a := h.run(h.a, "exec 8<db 9<file; flock 8; ls db; pause; flock 9").paused()
	// With the root's attributes cached, the call waits in the revalidation of db, whose error the kernel swallows.
	b := h.run(h.b, "exec 8<db 9<file; flock 9; flock 8; stat . db >/dev/null; mkdir db/x || cat db/old || : >db/y")
	h.listed(2, 1)
	a.resume().Must()
	if out, err := b.Wait(cluster.JobLimit); err == nil || strings.Count(out, "deadlock") != 3 {
		t.Errorf("%v: %s", err, out)
	}
}
