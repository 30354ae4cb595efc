package coherence

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/kernels"
)

func init() {
	cluster.Register("shared names", sharedNames)
	cluster.Register("name budget", nameBudget)
}

// measured is two with the metrics' addresses: of the mounts, then of the master.
func measured(t *testing.T) (c *cluster.Cluster, a, b *cluster.Mount, addresses []string) {
	const listen = "--http=127.0.0.1:0"
	cluster.NeedsLeases(t)
	cluster.NeedsRoot(t, "to see the callers' system calls")
	c = cluster.Start(t, cluster.Options{Background: -1, ChunkSize: 1 << 20, MasterArgs: []string{listen}, Memory: true})
	a, b = c.Mount(listen), c.Mount(listen)
	for _, p := range []*cluster.Process{a.Process, b.Process, c.Master} {
		found := regexp.MustCompile(`http=(127\.0\.0\.1:\d+)`).FindStringSubmatch(p.Output())
		if found == nil {
			t.Fatalf("%s logs no HTTP address", p.Name)
		}
		addresses = append(addresses, found[1])
	}
	return c, a, b, addresses
}

// countsOf sums a metric with one label over some programs, by the label's value.
func countsOf(metric string, addresses ...string) (map[string]int, error) {
	counts := map[string]int{}
	for _, address := range addresses {
		reply, err := http.Get("http://" + address + "/metrics")
		if err != nil {
			return nil, err
		}
		lines := bufio.NewScanner(reply.Body)
		for lines.Scan() {
			if parts := strings.Split(lines.Text(), `"`); strings.HasPrefix(parts[0], metric+"{") {
				n, _ := strconv.Atoi(strings.TrimPrefix(parts[2], "} "))
				counts[parts[1]] += n
			}
		}
		if err := errors.Join(lines.Err(), reply.Body.Close()); err != nil {
			return nil, err
		}
	}
	if len(counts) == 0 {
		return nil, fmt.Errorf("%v have no %s", addresses, metric)
	}
	return counts, nil
}

var page = bytes.Repeat([]byte("x"), 4096)

// put and get make no system call beyond the necessary ones, unlike package os.
func put(path string, flags int) error {
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CREAT|flags, 0o644)
	if err != nil {
		return err
	}
	_, err = unix.Write(fd, page)
	return errors.Join(err, unix.Close(fd))
}

func get(path string) error {
	fd, err := unix.Open(path, unix.O_RDONLY, 0)
	if err != nil {
		return err
	}
	got := make([]byte, len(page))
	if _, err = unix.Read(fd, got); err == nil && !bytes.Equal(got, page) {
		err = fmt.Errorf("%s has the wrong data", path)
	}
	return errors.Join(err, unix.Close(fd))
}

// inTurns are workloads in which the mounts alternate. a and b are one directory on the two mounts.
var inTurns = map[string]func(a, b string, i int) error{
	"handoff": func(a, b string, i int) error {
		temporary, final := fmt.Sprint("/t", i), fmt.Sprint("/f", i)
		return errors.Join(put(a+temporary, 0), unix.Rename(a+temporary, a+final), get(b+final), unix.Unlink(b+final))
	},
	"handoff of a directory": func(a, b string, i int) error {
		a, b = fmt.Sprint(a, "/", i), fmt.Sprint(b, "/", i)
		return errors.Join(unix.Mkdir(a, 0o755), put(a+"/in", 0), get(b+"/in"), put(b+"/out", 0), get(a+"/out"))
	},
	"lock by mkdir": func(a, b string, i int) error {
		lock := []string{a, b}[i%2] + "/lock"
		return errors.Join(unix.Mkdir(lock, 0o755), unix.Rmdir(lock))
	},
}

const sharedRounds = 40

// atOnce are workloads in which the mounts work at the same time.
var atOnce = map[string]func(a, b string) error{
	"create in one directory": func(a, b string) error {
		create := func(prefix string) func() error {
			return func() error { return repeat(func(i int) error { return put(fmt.Sprint(prefix, i), 0) }) }
		}
		return onThreads(create(a+"/a"), create(b+"/b"))
	},
	"maildir": func(a, b string) error {
		var failed atomic.Bool
		return errors.Join(mkdirs(a, "tmp", "new", "cur"), onThreads(func() error {
			err := repeat(func(i int) error {
				temporary := fmt.Sprint(a, "/tmp/", i)
				return errors.Join(put(temporary, unix.O_EXCL|unix.O_SYNC), unix.Rename(temporary, fmt.Sprint(a, "/new/", i)))
			})
			failed.Store(err != nil)
			return err
		}, func() error {
			for fetched := 0; fetched < sharedRounds && !failed.Load(); {
				mails, err := os.ReadDir(b + "/new")
				for _, mail := range mails {
					err = errors.Join(err, unix.Rename(b+"/new/"+mail.Name(), b+"/cur/"+mail.Name()))
				}
				if fetched += len(mails); err != nil {
					return err
				}
			}
			return nil
		}))
	},
}

func repeat(step func(i int) error) (err error) {
	for i := 0; i < sharedRounds && err == nil; i++ {
		err = step(i)
	}
	return err
}

func mkdirs(parent string, names ...string) (err error) {
	for _, name := range names {
		err = errors.Join(err, unix.Mkdir(parent+"/"+name, 0o755))
	}
	return err
}

// onThreads runs each function on one thread, like a process of its own.
func onThreads(work ...func() error) error {
	errs := make([]error, len(work))
	var all sync.WaitGroup
	for i := range work {
		all.Go(func() {
			runtime.LockOSThread()
			errs[i] = work[i]()
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

// sharedDir makes a directory, and returns its paths on two mounts. They lead through descriptors,
// because the kernel would look up its name again every 250 ms, so that counts would depend on speed.
func sharedDir(mounts []string) (a, b string) {
	name := fmt.Sprint("/shared-", os.Getpid())
	orPanic(unix.Mkdir(mounts[0]+name, 0o755))
	open := func(mount string) string {
		fd, err := unix.Open(mount+name, unix.O_PATH, 0) // until the job ends
		orPanic(err)
		return fmt.Sprint("/proc/self/fd/", fd)
	}
	return open(mounts[0]), open(mounts[1])
}

func sharedNames(args []string) error {
	name := args[0]
	a, b := sharedDir(args[1:])
	if step := inTurns[name]; step != nil {
		return onThreads(func() error { return repeat(func(i int) error { return step(a, b, i) }) })
	}
	return atOnce[name](a, b)
}

// An entry may time out by itself just while it is being invalidated. The mount counts that apart, and
// it may happen in one round of ten. A wait that a workload causes would be in every round.
func TestSharingADirectoryWaitsForNoTimer(t *testing.T) {
	testsize.Timers(t)
	c, a, b, addresses := measured(t)
	var last map[string]int
	run := func(name string) {
		c.Job("shared names", name, a.Path, b.Path).Must()
		now, err := countsOf("distrifs_mount_timer_waits_total", addresses[:2]...)
		expect.NoError(t, err)
		waits := awaited(now, last)
		t.Logf("%s: waits %v", name, waits)
		if last = now; total(waits) > waits["expiry"] || waits["expiry"] > sharedRounds/10 {
			t.Errorf("%s has waited for timers in its %d rounds: %v", name, sharedRounds, waits)
		}
	}
	for name := range inTurns {
		run(name)
	}
	for name := range atOnce {
		run(name)
	}
}

// nameBudget prints the FUSE requests and the calls to the master of one step of a workload. It takes
// the best of several batches: on a busy machine, /proc may not tell in time.
func nameBudget(args []string) error {
	const batches, warmUp, steps = 16, 3, 4
	runtime.LockOSThread()
	name, addresses := args[0], args[3:]
	a, b := sharedDir(args[1:])
	metrics := [2]struct {
		name       string
		of         []string
		last, best map[string]int
	}{
		{name: "distrifs_mount_request_duration_seconds_count", of: addresses[:2]},
		{name: "distrifs_master_request_duration_seconds_count", of: addresses[2:]},
	}
	for i := range batches * steps {
		if err := inTurns[name](a, b, i); err != nil {
			return err
		}
		for k := 0; k < len(metrics) && i%steps == steps-1; k++ {
			m := &metrics[k]
			now, err := countsOf(m.name, m.of...)
			if err != nil {
				return err
			}
			if batch := awaited(now, m.last); i >= warmUp*steps && (m.best == nil || total(batch) < total(m.best)) {
				m.best = batch
			}
			m.last = now
		}
	}
	for _, m := range metrics {
		fmt.Println((total(m.best)+steps/2)/steps, "in each step;", steps, "steps take", m.best)
	}
	return nil
}

// awaited returns the requests between two counts, less those that are sent in batches of any size.
func awaited(now, before map[string]int) map[string]int {
	counts := map[string]int{}
	for op, n := range now {
		if n > before[op] && op != "forget" && op != "Release" {
			counts[op] = n - before[op]
		}
	}
	return counts
}

func total(counts map[string]int) (sum int) {
	for _, n := range counts {
		sum += n
	}
	return sum
}

// The kernel caches a directory's permissions only together with its times, which other mounts keep
// changing. So each permission check of a contended directory is a GETATTR. A handoff takes 9 of
// those, 5 lookups of the file, and 10 requests for its create, write, rename, open, read, unlink and
// two closes. Of the calls to the master, 2 are the kernel's lookups of the two new names.
func TestBudgetsOfAContendedDirectory(t *testing.T) {
	testsize.Timers(t)
	c, a, b, addresses := measured(t)
	for name, budget := range map[string][2]int{"handoff": {24, 6}, "lock by mkdir": {8, 3}, "handoff of a directory": {28, 6}} {
		lines := strings.Split(c.Job("name budget", append([]string{name, a.Path, b.Path}, addresses...)...).Must(), "\n")
		for i, what := range []string{"FUSE requests", "calls"} {
			var n int
			t.Logf("%s, %s: %s", name, what, lines[i])
			if i == 0 && kernels.FUSEEntryExpiry.Missing(t, "the budget of FUSE requests") {
				continue
			}
			if _, err := fmt.Sscan(lines[i], &n); err != nil || n == 0 || n > budget[i] {
				t.Errorf("%s may take %d %s: %s", name, budget[i], what, lines[i])
			}
		}
	}
}
