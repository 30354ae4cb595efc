package linearizable

import (
	"encoding/json"
	"flag"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/kernels"
)

var (
	seedFlag      = flag.Uint64("seed", 0, "seed of the workloads; 0 picks a random one")
	scaleFlag     = flag.Float64("scale", 1, "factor for the number of rounds")
	threadsFlag   = flag.Int("threads", 2, "threads per mount, at most 4")
	failoversFlag = flag.Int("failovers", 1, "failovers per workload")
)

func TestMain(m *testing.M) {
	cluster.ShippedTimers()
	cluster.Main(m)
}

func init() {
	cluster.WithoutRaceDetector()
	cluster.Register("workload", runWorkload)
}

type workload struct {
	name   string
	rounds int // at -scale 1
	run    func(*round) error
}

// cachedWorkload always runs on mounts with disk caches.
const cachedWorkload = "bytes-disk-cache"

var cachesFlag = flag.Bool("disk-caches", false, "give the mounts disk caches in every workload")

var workloads = []workload{
	{"names-files", 10, names(fileCalls)},
	{"names-links", 10, names(linkCalls)},
	{"names-directories", 10, names(directoryCalls)},
	{"bytes", 6, registers(buffered, direct)},
	{"bytes-mapped", 6, registers(buffered, direct, mapped)},
	{cachedWorkload, 4, registers(directReadOnly)},
	{"disjoint-stores", 6, disjointStores},
	{"stripes", 6, stripes},
	{"counter", 4, counter(onFile, buffered, direct)},
	{"counter-lock-file", 4, counter(onLockFile, buffered, direct)},
	{"counter-mapped", 4, counter(onFile, mapped, mapped, mapped, buffered, direct)},
	{"counter-mapped-lock-file", 4, counter(onLockFile, mapped, mapped, mapped, buffered, direct)},
	{"append-log", 26, appendLog},
	{"append-position", 6, appendPositions},
	{"growth", 6, resize(growOnly)},
	{"truncation", 6, resize(growAndTruncate)},
}

func TestMounts(t *testing.T) { // G3, G4
	cluster.NeedsLeases(t)
	eachWorkload(t, func(t *testing.T, p plan) {
		c := cluster.Start(t, cluster.Options{Masters: 3, ChunkSize: 1 << 20, Memory: true})
		cache := func(name string) []string {
			if p.Workload != cachedWorkload && !*cachesFlag {
				return nil
			}
			return []string{"--cache-dir", filepath.Join(c.Dir, "cache", name)}
		}
		last := c.MountInPIDNamespace
		if kernels.FUSEDirectMmap.Missing(t, "the PID namespace") {
			last = c.Mount
		}
		p.Mounts = [mounts]string{c.Mount(cache("a")...).Path, c.Mount(cache("b")...).Path, last(cache("c")...).Path}
		p.Failovers, p.Signs = *failoversFlag, t.TempDir()
		job := p.start(t, c)
		kinds := []cluster.Failover{cluster.KillLeader, cluster.TransferLeader}
		first := p.Seed%2 + uint64(crc32.ChecksumIEEE([]byte(p.Workload)))
		for i := range p.Failovers {
			if !expect.PrintedOrEnded(t, job, cluster.JobLimit, failoverDue(i)) {
				break
			}
			kind := kinds[(first+uint64(i))%2]
			t.Log("failover:", kind.Name)
			undo := c.FailOver(kind)
			expect.NoError(t, os.WriteFile(p.sign(i), nil, 0o600))
			undo()
		}
		p.finish(t, job)
		if stored, _ := filepath.Glob(c.Dir + "/cache/*/*/*/*-*"); p.Workload == cachedWorkload && len(stored) == 0 {
			t.Error("the disk caches were not used")
		}
	})
}

// The models accept what a local filesystem does.
func TestLocalDirectory(t *testing.T) {
	eachWorkload(t, func(t *testing.T, p plan) {
		c := cluster.Bare(t)
		p.Mounts = [mounts]string{c.Dir, c.Dir, c.Dir}
		p.finish(t, p.start(t, c))
	})
}

func eachWorkload(t *testing.T, test func(*testing.T, plan)) {
	if *threadsFlag < 1 || *threadsFlag > maxThreads/mounts {
		t.Fatalf("-threads must be from 1 to %d", maxThreads/mounts)
	}
	seed := *seedFlag
	if seed == 0 {
		seed = 1 + rand.Uint64N(1e9)
	}
	for _, w := range workloads {
		t.Run(w.name, func(t *testing.T) {
			t.Parallel()
			t.Logf("-seed %d", seed)
			rounds := max(1, int(float64(w.rounds)**scaleFlag))
			test(t, plan{Workload: w.name, Seed: seed, Rounds: rounds, Threads: *threadsFlag})
		})
	}
}

// plan is the argument of a job.
type plan struct {
	Workload  string
	Seed      uint64
	Rounds    int
	Threads   int // per mount
	Mounts    [mounts]string
	Failovers int
	Signs     string // a local directory, in which the test creates a file after each failover
}

func (p plan) sign(failover int) string { return filepath.Join(p.Signs, fmt.Sprint(failover)) }

func failoverDue(i int) string { return fmt.Sprintf("failover %d is due\n", i) }

func (p plan) start(t *testing.T, c *cluster.Cluster) *cluster.Job {
	encoded, err := json.Marshal(p)
	expect.NoError(t, err)
	return c.Job("workload", string(encoded))
}

func (p plan) finish(t *testing.T, job *cluster.Job) {
	t.Helper()
	out, err := job.Wait(cluster.JobLimit)
	if t.Log(out); err != nil {
		t.Error(err)
	}
}
