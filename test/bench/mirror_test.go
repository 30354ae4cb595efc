package bench

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	mirrorFiles  = flag.Int("mirror.files", 500_000, "files in the volume with few changes")
	mirrorMiB    = flag.Int("mirror.mib", 512, "the size of each of the two large files")
	mirrorRounds = flag.Int("mirror.rounds", 3, "rounds for each figure")
)

const linkMbit = 1000

// sites is two clusters with three replicas, each on a host. A third host runs the mirror, or rsync
// between two mounts. Only the target's link is limited.
type sites struct {
	*testing.B
	source, target *cluster.Cluster
	from, to       *cluster.Mount
	writer         *client.Client
}

func newSites(b *testing.B) *sites {
	network, err := cluster.NewNetwork(b)
	expect.NoError(b, err)
	start := func(name string) (*cluster.Cluster, *cluster.Mount) {
		c := cluster.Start(b, cluster.Options{Memory: true, Network: network, Site: name, Racks: 1})
		m := c.NewMount()
		m.Host = network.Host(b, "operator")
		m.Launch()
		m.WaitReady()
		return c, m
	}
	s := &sites{B: b}
	s.source, s.from = start("source")
	s.target, s.to = start("target")
	s.writer = s.source.Client()
	network.LimitRate(b, s.target.Master.Host, linkMbit)
	return s
}

func (s *sites) mirror(from, to string) string {
	return s.source.Tool("mirror", "--once", s.source.MasterList()+":"+from, s.target.MasterList()+":"+to).Must()
}

// rsync syncs at the end, as a round does.
func (s *sites) rsync(from, to string) string {
	out, err := s.source.Command("/", "sh", "-c", `rsync -aHAX --delete "$0/" "$1" && sync "$1"`, s.from.Path+from, s.to.Path+to).Wait(time.Hour)
	if err != nil {
		s.Fatal(err, out)
	}
	return out
}

// costs holds the rounds of each tool.
type costs map[string]*struct{ seconds, bytes []float64 }

// measure lets each tool copy a directory to one of its own. They take turns at being first.
func (s *sites) measure(into costs, round int, dir string) {
	tools := []string{"mirror", "rsync"}
	if round%2 == 1 {
		slices.Reverse(tools)
	}
	for _, tool := range tools {
		host := s.target.Master.Host
		before, began := host.Received(s), time.Now()
		map[string]func(from, to string) string{"mirror": s.mirror, "rsync": s.rsync}[tool](dir, dir+"-"+tool)
		seconds, bytes := time.Since(began).Seconds(), host.Received(s)-before
		c := cmp.Or(into[tool], new(struct{ seconds, bytes []float64 }))
		c.seconds, c.bytes, into[tool] = append(c.seconds, seconds), append(c.bytes, float64(bytes)), c
		s.Logf("%s of %s: %.2f s, %d bytes to the target", tool, dir, seconds, bytes)
	}
}

func (s *sites) verify(dir string) {
	s.source.Tool("mirror", "verify", s.source.MasterList()+":"+dir, s.target.MasterList()+":"+dir+"-mirror").Must()
}

func (s *sites) write(name string, off int64, data []byte, times int) {
	f, err := s.writer.OpenFile(s.Context(), name, os.O_WRONLY|os.O_CREATE, 0o644)
	expect.NoError(s.B, err)
	for i := range times {
		_, err := f.WriteAt(data, off+int64(i*len(data)))
		expect.NoError(s.B, err)
	}
	expect.NoError(s.B, cmp.Or(f.Sync(s.Context()), f.Close()))
}

func noise(seed, n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed)}).Read(data)
	return data
}

// BenchmarkMirrorLargeFiles measures the first copy of two files, and then a change of 4 KiB in one.
func BenchmarkMirrorLargeFiles(b *testing.B) {
	s, first, change := newSites(b), costs{}, costs{}
	for round := range *mirrorRounds {
		dir := fmt.Sprint("/large", round)
		expect.NoError(b, s.writer.MkdirAll(b.Context(), dir, 0o755))
		for _, name := range []string{"/a", "/b"} {
			s.write(dir+name, 0, noise(0, 1<<20), *mirrorMiB)
		}
		s.measure(first, round, dir)
		s.write(dir+"/a", int64(*mirrorMiB)<<19, noise(1, 4096), 1)
		s.measure(change, round, dir)
		s.verify(dir)
		s.source.Shell("/", fmt.Sprintf("cmp -i %d -n 4096 %s/a %s-rsync/a", *mirrorMiB<<19, s.from.Path+dir, s.to.Path+dir))

		s.target.Tool("mirror", "promote", ":"+dir+"-mirror").Must() // the stores are in memory
		for c, volume := range map[*cluster.Cluster]string{s.source: dir, s.target: dir + "-mirror"} {
			c.Tool("mirror", "forget", ":"+volume).Must()
			admin := c.Client()
			list, err := admin.Snapshots(b.Context(), volume, false)
			for _, snapshot := range list.GetSnapshots() {
				err = cmp.Or(err, admin.DeleteSnapshot(b.Context(), volume, snapshot.Name))
			}
			expect.NoError(b, cmp.Or(err, admin.RemoveAll(b.Context(), volume), admin.RemoveAll(b.Context(), dir+"-rsync")))
			cluster.Until(b, time.Minute, "the space is free", func() error {
				if n := len(c.ChunkFiles()); n > 0 {
					return fmt.Errorf("%d chunks are left", n)
				}
				return nil
			})
		}
	}
	b.ReportMetric(0, "ns/op")
	for tool, c := range first {
		rate := float64(2**mirrorMiB<<20) / middle(c.seconds) / 1e6
		b.ReportMetric(rate, tool+"-first-MB/s")
		b.ReportMetric(100*rate*8/linkMbit, tool+"-first-%-of-link")
		b.ReportMetric(middle(change[tool].bytes)/1024, tool+"-4KiB-sent-KiB")
		b.ReportMetric(middle(change[tool].seconds), tool+"-4KiB-s")
	}
}

// BenchmarkMirrorFewChanges measures rounds of 100 changes among many empty files. The mounts keep
// their caches between rounds. A promoted mirror makes rsync's first copy, which would take long.
func BenchmarkMirrorFewChanges(b *testing.B) {
	s, ctx, rounds := newSites(b), b.Context(), costs{}
	expect.NoError(b, s.writer.MkdirAll(ctx, "/many", 0o755))
	makeFilesIn(b, s.source, "/many", *mirrorFiles)
	b.Log("the first copy:", strings.TrimSpace(s.mirror("/many", "/many-rsync")))
	s.target.Tool("mirror", "promote", ":/many-rsync").Must()
	s.source.Tool("mirror", "forget", ":/many").Must()
	s.mirror("/many", "/many-mirror")
	chosen := rand.New(rand.NewPCG(1, 1)).Perm(*mirrorFiles)
	for round := range *mirrorRounds {
		var written string
		for i, n := range chosen[100*round : 100*round+100] {
			switch name := fmt.Sprintf("/many/many-%d/%d", n/10_000, n); i % 10 {
			case 0:
				expect.NoError(b, s.writer.Remove(ctx, name))
			case 1:
				expect.NoError(b, s.writer.RenamePath(ctx, name, name+".moved"))
			case 2, 3:
				s.write(name+".new", 0, noise(i, 4096), 1)
			default:
				s.write(name, 0, noise(i, 4096), 1)
				written = strings.TrimPrefix(name, "/many")
			}
		}
		s.measure(rounds, round, "/many")
		for _, tool := range []string{"mirror", "rsync"} {
			s.source.Shell("/", fmt.Sprintf("cmp %s/many%s %s/many-%s%[2]s", s.from.Path, written, s.to.Path, tool))
		}
	}
	s.verify("/many")
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(middle(rounds["mirror"].seconds), "mirror-s")
	b.ReportMetric(middle(rounds["rsync"].seconds), "rsync-s")
	b.ReportMetric(middle(rounds["rsync"].seconds)/middle(rounds["mirror"].seconds), "times-faster")
}
