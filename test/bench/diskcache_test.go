package bench

import (
	"cmp"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	cacheMiB    = flag.Int("cache.mib", 1024, "the size of the four large files together")
	cacheFiles  = flag.Int("cache.files", 10_000, "small files of 16 KiB")
	cacheRounds = flag.Int("cache.rounds", 3, "rounds for each figure")
	cacheDisk   = flag.String("cache.disk", "/var/tmp", "a directory on the cache disk")
)

// cacheStage has two mounts on one limited link. One of them has a disk cache.
type cacheStage struct {
	*testing.B
	c             *cluster.Cluster
	plain, cached *cluster.Mount
	dir           string
}

// pass is one reading of a set of files.
type pass struct{ seconds, received, cpuSeconds float64 }

// BenchmarkDiskCache reads sets of files over a 1 Gbit/s link. No pass finds any data in the page
// cache, as if the set exceeded that: the mount is new, and the pages of the cache's files are dropped.
func BenchmarkDiskCache(b *testing.B) {
	network, err := cluster.NewNetwork(b)
	expect.NoError(b, err)
	s := &cacheStage{B: b, c: cluster.Start(b, cluster.Options{Memory: true, Plain: true, Network: network, Replicas: 1})}
	s.dir, err = os.MkdirTemp(*cacheDisk, "distrifs-bench")
	expect.NoError(b, err)
	b.Cleanup(func() { os.RemoveAll(s.dir) })
	s.c.Shell(s.c.Mount().Path, fmt.Sprintf(`mkdir large small
		for i in 1 2 3 4; do head -c %dM /dev/urandom >large/$i; done
		head -c %dK /dev/urandom | split -a 6 -b 16K - small/`, max(*cacheMiB/4, 1), 16**cacheFiles))
	s.c.Mounts[0].Stop()
	host := network.Host(b, "reader")
	network.LimitRate(b, host, linkMbit)
	s.plain, s.cached = s.c.NewMount(), s.c.NewMount("--cache-dir", s.dir, "--cache-size", "1TiB")
	s.plain.Host, s.cached.Host = host, host

	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nset\tpass\tMB/s\ttimes no cache\tfrom the network\tCPU s/GB of the mount")
	for _, set := range []struct {
		name  string
		bytes float64
	}{{"large", float64(max(*cacheMiB/4, 1) << 22)}, {"small", float64(*cacheFiles << 14)}} {
		rows := []string{"no cache", "first", "second", "cache disk alone"}
		passes := map[string][]pass{}
		for range *cacheRounds {
			expect.NoError(b, os.RemoveAll(s.dir))
			for i, p := range []pass{s.read(s.plain, set.name), s.read(s.cached, set.name), s.read(s.cached, set.name), s.readDisk()} {
				passes[rows[i]] = append(passes[rows[i]], p)
			}
		}
		middle := func(row string) pass {
			slices.SortFunc(passes[row], func(x, y pass) int { return cmp.Compare(x.seconds, y.seconds) })
			return passes[row][len(passes[row])/2]
		}
		for _, row := range rows {
			p := middle(row)
			fmt.Fprintf(table, "%s\t%s\t%.0f\t%.2f\t%.2f%%\t%.1f\n", set.name, row, set.bytes/p.seconds/1e6,
				middle(rows[0]).seconds/p.seconds, 100*p.received/set.bytes, p.cpuSeconds/set.bytes*1e9)
		}
	}
	table.Flush()
	for line := range strings.Lines(s.cached.Output()) { // why a second pass needed the network
		if strings.Contains(line, "disk cache") && !strings.Contains(line, "dropped_bytes=0 errors=0") {
			fmt.Print(line)
		}
	}
}

func (s *cacheStage) read(m *cluster.Mount, set string) pass {
	s.dropPages()
	m.Launch()
	m.WaitReady()
	defer m.Stop()
	before, spent := m.Host.Received(s), m.ProcessorTime()
	seconds := s.cat(filepath.Join(m.Path, set), "")
	return pass{seconds, float64(m.Host.Received(s) - before), (m.ProcessorTime() - spent).Seconds()}
}

// readDisk reads the cache's own files, several at a time as a mount's read-ahead does.
func (s *cacheStage) readDisk() pass {
	s.dropPages()
	return pass{seconds: s.cat(s.dir, "-P 4 -n 64")}
}

func (s *cacheStage) cat(dir string, xargsFlags string) (seconds float64) {
	began := time.Now()
	script := "find . -type f | sort | xargs " + xargsFlags + " cat >/dev/null"
	if out, err := s.c.Command("/", "bash", "-ec", "set -o pipefail; cd $0; "+script, dir).Wait(workLimit); err != nil {
		s.Fatal(err, out)
	}
	return time.Since(began).Seconds()
}

// dropPages changes no setting of the machine.
func (s *cacheStage) dropPages() {
	expect.NoError(s.B, os.MkdirAll(s.dir, 0o700))
	s.c.Shell(s.dir, "sync -f .")
	expect.NoError(s.B, filepath.WalkDir(s.dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	}))
}
