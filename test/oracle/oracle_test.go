package oracle

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	seedFlag    = flag.Uint64("seed", 1, "seed of the first program; at random if 0, or if -for is given without")
	callsFlag   = flag.Int("calls", 12_000, "how many calls to compare")
	forFlag     = flag.Duration("for", 0, "how long to run, instead of a number of calls")
	programFlag = flag.String("program", "", "run the program in this file, and nothing else")
	mountsFlag  = flag.Int("mounts", 2, "1: both mounts of a program are one")
	folderFlag  = flag.String("folder", "", "compare this folder, of another filesystem, instead of a cluster")
	jobsFlag    = flag.Int("jobs", 3, "programs that run at once")
)

// The calls of other programs' processes would take four times as long with it.
func init() { cluster.WithoutRaceDetector() }

func TestMain(m *testing.M) {
	cluster.Main(m)
}

// Random calls by several users through two mounts are answered as a local filesystem answers
// them, and leave the same.
func TestRandomCallsMatchALocalFilesystem(t *testing.T) { // G3, G4
	c, a, b := sides(t, cluster.Options{})
	compareWithLocal(t, c, a, b, *callsFlag, false)
}

// compareWithLocal runs the jobs. With coded, each gets a directory that is erasure-coded at once.
func compareWithLocal(t *testing.T, c *cluster.Cluster, a, b string, calls int, coded bool) {
	cluster.NeedsRoot(t, "for a tmpfs and for several users")
	seed := *seedFlag
	if seed == 0 || *forFlag > 0 && seed == 1 {
		seed = rand.Uint64N(1 << 40)
	}
	jobs := *jobsFlag
	if *programFlag != "" {
		jobs = 1
	}
	t.Logf("-seed %d", seed)
	lacking := probeGaps(t)
	var running []*cluster.Job
	for i := range jobs {
		folder := fmt.Sprintf("job-%d", i)
		c.Shell(a, "mkdir "+folder+" && chmod 0777 "+folder)
		remote := ""
		if coded {
			remote = c.MasterList() + ":/" + folder
			c.Shell(a, "sync .")
			c.Tool("policy", "set", remote, "--erasure", "4+2", "--after", "0s").Must()
		}
		running = append(running, c.Job("random calls", filepath.Join(a, folder), filepath.Join(b, folder), t.TempDir(),
			strconv.FormatUint(seed, 10), strconv.Itoa(i), strconv.Itoa(jobs), strconv.Itoa(calls/jobs), forFlag.String(), *programFlag, strconv.Itoa(mounts()),
			fmt.Sprint(lacking), remote))
	}
	for _, job := range running {
		out, err := job.Wait(*forFlag + 15*time.Minute)
		if err == nil {
			t.Logf("%s", out)
			continue
		}
		t.Errorf("%v\n%s\nagain: go test ./test/oracle -run %s -seed %d", err, out, t.Name(), seed)
		if exit := (*exec.ExitError)(nil); errors.As(err, &exit) && exit.ExitCode() == exitHangs {
			for _, m := range c.Mounts {
				m.Signal(syscall.SIGQUIT) // its log tells what it was doing
			}
		}
	}
}

// mounts is how many a program uses. Without leases the other one would see late what a local filesystem shows at once.
func mounts() int {
	if cluster.WithoutLeases() {
		return 1
	}
	return *mountsFlag
}

// sides gives the folders that are compared with a local one: two mounts of a new cluster, unless
// flags say otherwise.
func sides(t *testing.T, o cluster.Options) (c *cluster.Cluster, a, b string) {
	if *folderFlag != "" {
		dir, err := os.MkdirTemp(*folderFlag, "oracle-")
		expect.NoError(t, err)
		t.Cleanup(func() { os.RemoveAll(dir) })
		return cluster.Bare(t), dir, dir
	}
	o.ChunkSize, o.Memory = chunkSize, true
	c = cluster.Start(t, o)
	// What a mount gives up before it counts as hanging can shrink.
	options := []string{"-o", "noatime,suid,dev", "--io-timeout", (patience / 4).String()}
	a = c.Mount(options...).Path
	if mounts() == 1 {
		return c, a, a
	}
	return c, a, c.Mount(options...).Path
}
