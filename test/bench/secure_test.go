package bench

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"testing"
	"text/tabwriter"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var secureRounds = flag.Int("secure.rounds", 3, "rounds of BenchmarkSecure")

// Targets for the ratio of secure to open.
const (
	metadataTarget = 0.9
	bulkTarget     = 0.65
)

// secureWorkloads are short, and run in this order: later ones use the files of earlier ones.
var secureWorkloads = []struct {
	workload
	target float64 // 0: none
}{
	{workload{"seq_write", "MB/s", false, func(b *testing.B, s *stage) float64 {
		return fio(b, s, "sequential", "--rw=write", "--bs=1M", "--size=512M", "--end_fsync=1").Write.megabytes()
	}}, bulkTarget},
	{workload{"seq_read_cold", "MB/s", true, func(b *testing.B, s *stage) float64 {
		return fio(b, s, "sequential", "--rw=read", "--bs=1M", "--size=512M", "--loops=2").Read.megabytes()
	}}, bulkTarget},
	{workload{"rand_read_4k_direct", "IOPS", false, briefly("randread")}, 0},
	{workload{"rand_write_4k_direct", "IOPS", false, briefly("randwrite")}, 0},
	{workload{"mkdir_1p", "ops/s", false, storm("mkdir", 1)}, metadataTarget},
	{workload{"create_1p", "ops/s", false, storm("create", 1)}, metadataTarget},
	{workload{"stat_cold_1p", "ops/s", true, storm("stat", 1)}, metadataTarget},
	{workload{"rename_1p", "ops/s", false, storm("rename", 1)}, metadataTarget},
	{workload{"unlink_1p", "ops/s", false, storm("unlink", 1)}, metadataTarget},
	{workload{"small_write_4k_1p", "ops/s", false, storm("small", 1)}, 0},
}

func briefly(pattern string) func(*testing.B, *stage) float64 {
	return func(b *testing.B, s *stage) float64 {
		job := fio(b, s, "sequential", "--rw="+pattern, "--bs=4k", "--direct=1", "--size=512M", "--time_based", "--runtime=1")
		return (job.Read.IOs + job.Write.IOs) / max(job.JobRuntime, 1) * 1e3
	}
}

// BenchmarkSecure compares a secure cluster with an open one. Every server and the mount is in a
// network namespace of its own, so all traffic is TCP. Each round has two new clusters, and runs
// each workload on both in turn so that they meet the same conditions.
func BenchmarkSecure(b *testing.B) {
	figures := make([][2][]float64, len(secureWorkloads)) // open, secure
	for round := range *secureRounds {
		b.Run(fmt.Sprintf("round=%d", round+1), func(b *testing.B) {
			stages := [2]*stage{newNetworkStage(b, false), newNetworkStage(b, true)}
			for k, w := range secureWorkloads {
				for turn := range stages {
					side := (round + turn) % 2
					if w.cold {
						stages[side].m.Remount()
					}
					figures[k][side] = append(figures[k][side], w.run(b, stages[side]))
				}
			}
			b.ReportMetric(0, "ns/op")
		})
	}
	if b.Failed() || len(figures[0][0]) == 0 {
		return
	}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprint(table, "\nworkload\tunit\topen\tsecure\tratio\trounds\ttarget\t\n")
	for k, w := range secureWorkloads {
		open, secure := figures[k][0], figures[k][1]
		var ratios []float64
		for round := range open {
			ratios = append(ratios, secure[round]/open[round])
		}
		ratio, verdict := middle(secure)/middle(open), "none"
		if w.target != 0 {
			verdict = fmt.Sprintf("%.2f %s", w.target, map[bool]string{true: "met", false: "MISSED"}[ratio >= w.target])
		}
		fmt.Fprintf(table, "%s\t%s\t%.0f\t%.0f\t%.2f\t%.2f-%.2f\t%s\t\n",
			w.name, w.unit, middle(open), middle(secure), ratio, slices.Min(ratios), slices.Max(ratios), verdict)
	}
	table.Flush()
}

func newNetworkStage(b *testing.B, secure bool) *stage {
	network, err := cluster.NewNetwork(b)
	expect.NoError(b, err)
	c := cluster.Start(b, cluster.Options{Memory: true, Network: network, Secure: secure, Open: !secure})
	return &stage{c: c, m: c.Mount()}
}

// middle returns the median.
func middle(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
