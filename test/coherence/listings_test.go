package coherence

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/kernels"
)

// meteredMaster is a cluster whose master reports the calls that it has served.
type meteredMaster struct {
	*cluster.Cluster
	t       *testing.T
	address string
}

func startMeteredMaster(t *testing.T) meteredMaster {
	cluster.NeedsLeases(t)
	address := fmt.Sprint("127.0.0.1:", cluster.FreePort(t))
	o := cluster.Options{Background: -1, Chunkservers: 1, Plain: true, Memory: true, Open: true, MasterArgs: []string{"--http", address}}
	return meteredMaster{cluster.Start(t, o), t, address}
}

var servedCalls = regexp.MustCompile(`^distrifs_master_request_duration_seconds_count\{op="(\w+)"\} (\d+)$`)

func (c meteredMaster) served() map[string]int {
	reply, err := http.Get("http://" + c.address + "/metrics")
	expect.NoError(c.t, err)
	defer reply.Body.Close()
	calls := map[string]int{}
	for lines := bufio.NewScanner(reply.Body); lines.Scan(); {
		if match := servedCalls.FindStringSubmatch(lines.Text()); match != nil {
			calls[match[1]], _ = strconv.Atoi(match[2])
		}
	}
	return calls
}

// shellCosts runs a script and bounds the calls of all clients meanwhile, except those of some
// methods. Release and BlockReport are sent by timers and nobody waits for them, so they never count.
func (c meteredMaster) shellCosts(limit int, dir, script string, except ...string) (output string) {
	c.t.Helper()
	before := c.served()
	output = c.Shell(dir, script)
	calls, sum := c.served(), 0
	for _, method := range append(except, "Release", "BlockReport") {
		delete(calls, method)
	}
	for method := range calls {
		if calls[method] -= before[method]; calls[method] == 0 {
			delete(calls, method)
		}
		sum += calls[method]
	}
	if c.t.Logf("%s: %v", script, calls); sum == 0 || sum > limit {
		c.t.Errorf("%s costs %d calls, want 1 to %d", script, sum, limit)
	}
	return output
}

// keepAdding adds files to a directory until stop is called, with no other call than Mknod.
func keepAdding(t *testing.T, c *client.Client, dir string, atMost int64) (added *atomic.Int64, stop func()) {
	attr, err := c.Stat(t.Context(), dir)
	expect.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	added, done := new(atomic.Int64), make(chan struct{})
	go func() {
		defer close(done)
		for ; ctx.Err() == nil && added.Load() < atMost; time.Sleep(5 * time.Millisecond) {
			if _, err := c.Mknod(t.Context(), client.Cred{}, attr.Inode, fmt.Sprint("new", added.Load()), unix.S_IFREG|0o644, 0); err != nil {
				t.Error(err)
				return
			}
			added.Add(1)
		}
	}()
	return added, func() { cancel(); <-done }
}

// Each stat checks the permissions of the directory, whose lease every change recalls. The test takes
// turns with the writer, so that the number of changes does not depend on the machine's speed.
func TestStatsInABusyDirectoryTakeOneCallPerChange(t *testing.T) {
	t.Parallel()
	const changes, statsPerChange, probe = 60, 20, 10
	c := startMeteredMaster(t)
	lister, writer := c.Mount(), c.Client()
	c.Shell(lister.Path, "mkdir spool; touch spool/old; sync .")
	spool, err := writer.Stat(t.Context(), "spool")
	expect.NoError(t, err)
	before, limit, last := c.served()["GetAttr"], changes+3*probe, time.Now()
	for i := range changes {
		_, err := writer.Mknod(t.Context(), client.Cred{}, spool.Inode, fmt.Sprint("new", i), unix.S_IFREG|0o644, 0)
		expect.NoError(t, err)
		for range statsPerChange {
			expect.NoError(t, unix.Lstat(lister.Path+"/spool/old", new(unix.Stat_t)))
		}
		if time.Since(last) > 400*time.Millisecond { // two such rounds may make the master start over
			limit += statsPerChange
		}
		last = time.Now()
	}
	calls := c.served()["GetAttr"] - before
	if t.Logf("%d calls of GetAttr for %d changes", calls, changes); calls > limit {
		t.Errorf("want at most %d", limit)
	}
}

// The creator still has exclusive leases on the files, and the directory is contended. A stat checks
// the directory's permissions with at most one GetAttr, and needs no other call.
func TestListingABusyDirectoryTakesFewCalls(t *testing.T) {
	testsize.Timers(t)
	t.Parallel()
	cluster.NeedsRoot(t, "to see the callers' system calls")
	const files = 1500
	c := startMeteredMaster(t)
	creator, lister := c.Mount(), c.Mount()
	for dir, script := range map[string]string{
		"interleaved": "ls -l interleaved | grep -c ' old'",
		"afterwards":  "ls afterwards | grep old | sed s,^,afterwards/, | xargs stat -c %n | wc -l",
	} {
		c.Shell(creator.Path, fmt.Sprintf("mkdir %s; cd %[1]s; for i in $(seq %d); do : >old$i; done", dir, files))
		added, stop := keepAdding(t, c.Client(), dir, 2*files)
		for range 3 {
			c.Shell(lister.Path, "test ! -e "+dir+"/none")
			next := added.Load() + 2
			cluster.Until(t, time.Minute, "files are added", func() error {
				if added.Load() < next {
					return fmt.Errorf("%d so far", added.Load())
				}
				return nil
			})
		}
		before := c.served()["GetAttr"]
		if got := strings.TrimSpace(c.shellCosts(100, lister.Path, script, "Mknod", "GetAttr")); got != fmt.Sprint(files) {
			t.Errorf("%s: %s files", script, got)
		}
		stop()
		if checks, names := c.served()["GetAttr"]-before, files+int(added.Load()); checks > names+100 {
			t.Errorf("%s: %d calls of GetAttr for %d names", script, checks, names)
		}
	}
}

// A program that goes through another mount's tree by name takes a few calls for each directory.
func TestAnotherMountsTreeTakesFewCalls(t *testing.T) {
	t.Parallel()
	const dirs, files = 40, 400
	c := startMeteredMaster(t)
	a, b := c.Mount(), c.Mount()
	for _, command := range []string{"cat", "rm"} {
		c.Shell(a.Path, fmt.Sprintf("mkdir -p %s/{1..%d}; for f in %[1]s/{1..%[2]d}/{0..9}; do echo data >$f; done; sync .", command, dirs))
		c.shellCosts(files/2, b.Path, fmt.Sprintf("%s %[1]s/{1..%d}/{0..9}", command, dirs))
	}
}

// A repeated ls -l asks the mount only for each entry's label and ACL. The kernel never caches the first,
// and forgets the second at each READDIRPLUS. The best run counts, because entries expire on a busy machine.
func TestRequestsOfARepeatedListing(t *testing.T) {
	testsize.Timers(t)
	if kernels.FUSEEntryExpiry.Missing(t, "the count") {
		return
	}
	const files, runs = 1000, 8
	c, a, b, addresses := measured(t)
	c.Shell(a.Path, fmt.Sprintf("mkdir dir; cd dir; seq %d | xargs touch", files))
	var last, best map[string]int
	for run := range runs {
		c.Shell(b.Path, "ls -l dir")
		now, err := countsOf("distrifs_mount_request_duration_seconds_count", addresses[1])
		expect.NoError(t, err)
		if counts := awaited(now, last); run == 0 || total(counts) < total(best) {
			best = counts
		}
		last = now
	}
	if total(best) > 2*files+30 {
		t.Errorf("%d entries take %v", files, best)
	}
}
