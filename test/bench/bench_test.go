package bench

import (
	"fmt"
	"os"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestMain(m *testing.M) {
	cluster.ShippedTimers()
	cluster.Main(m)
}

// stage is what the workloads share.
type stage struct {
	c *cluster.Cluster
	m *cluster.Mount
}

// cold empties the caches of mount and kernel.
func (s *stage) cold() {
	s.c.Shell("/", "sync")
	s.m.Remount()
	s.m.DropCaches()
}

// workload measures one figure; more is better in all of them.
type workload struct {
	name string
	unit string
	cold bool // with empty caches
	run  func(*testing.B, *stage) float64
}

var workloads = []workload{
	{"seq_write", "MB/s", false, sequentialWrite},
	{"seq_read_cold", "MB/s", true, sequentialRead},
	{"rand_read_4k_direct", "IOPS", true, random("randread")},
	{"rand_write_4k_direct", "IOPS", false, random("randwrite")},
	{"fsync_write_4k", "IOPS", false, syncedWrite},
	{"mkdir_1p", "ops/s", false, storm("mkdir", 1)},
	{"create_1p", "ops/s", false, storm("create", 1)},
	{"stat_cold_1p", "ops/s", true, storm("stat", 1)},
	{"rename_1p", "ops/s", false, storm("rename", 1)},
	{"unlink_1p", "ops/s", false, storm("unlink", 1)},
	{"small_write_4k_1p", "ops/s", false, storm("small", 1)},
	{"mkdir_8p", "ops/s", false, storm("mkdir", 8)},
	{"create_8p", "ops/s", false, storm("create", 8)},
	{"stat_cold_8p", "ops/s", true, storm("stat", 8)},
	{"rename_8p", "ops/s", false, storm("rename", 8)},
	{"unlink_8p", "ops/s", false, storm("unlink", 8)},
	{"small_write_4k_8p", "ops/s", false, storm("small", 8)},
}

// BenchmarkCluster runs each workload once, in this order: later ones use the
// files of earlier ones. Its sub-benchmarks give lines for benchstat.
func BenchmarkCluster(b *testing.B) {
	c := cluster.Start(b, cluster.Options{Memory: true})
	s := &stage{c: c, m: c.Mount()}
	figures := map[string]float64{}
	for _, w := range workloads {
		b.Run(w.name, func(b *testing.B) {
			if w.cold {
				s.cold()
			}
			for b.Loop() {
				if figures[w.name] == 0 { // the files are there once
					figures[w.name] = w.run(b, s)
				}
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(figures[w.name], w.unit)
		})
	}
	printTable(figures)
}

func printTable(figures map[string]float64) {
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprint(table, "\nworkload\tunit\tDistriFS\t\n")
	for _, w := range workloads {
		fmt.Fprintf(table, "%s\t%s\t%.0f\t\n", w.name, w.unit, figures[w.name])
	}
	table.Flush()
}

// workLimit is the time that one workload may take; only a fault reaches it.
const workLimit = 5 * time.Minute
