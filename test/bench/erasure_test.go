package bench

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	erasureRounds = flag.Int("erasure.rounds", 3, "rounds of BenchmarkErasure")
	erasureMiB    = flag.Int64("erasure.mib", 768, "size of the file of BenchmarkErasure; the run needs six times that in memory")
)

// erasureSide is a cluster of six hosts with one file, as replicas or as 4+2.
type erasureSide struct {
	*stage
	coded   bool
	figures map[string]float64
}

// erasureRows name a figure of the coded side, and the one of the replicated side to compare it to.
var erasureRows = []struct {
	name, unit, beside string
	least              float64 // target for the ratio; 0: none
}{
	{"stored", "times the file", "stored", 0},
	{"seq_read", "MB/s", "seq_read", 0.9},
	{"seq_read_two_hosts_gone", "MB/s", "seq_read", 0.6},
	{"encode", "MB/s of file data", "repair", 0.5},
	{"repair", "MB/s restored", "repair", 0.5},
	{"repair_time", "s for two hosts", "repair_time", 0},
	{"first_write_4k_fsync", "ms", "first_write_4k_fsync", 0},
}

const mostStored = 1.55 // target for 4+2

// BenchmarkErasure compares 4+2 with three replicas. Every server and the mount is in a network
// namespace of its own. Each round has two new clusters, and runs each step on both in turn. Reads
// without two hosts are compared to those of healthy replicas, and encoding to replica repair.
func BenchmarkErasure(b *testing.B) {
	steps := []func(*erasureSide, *testing.B){
		(*erasureSide).write, (*erasureSide).encode, (*erasureSide).read, (*erasureSide).loseTwoHosts, (*erasureSide).firstWrite,
	}
	var rounds [][2]*erasureSide // replicated, coded
	for round := range *erasureRounds {
		b.Run(fmt.Sprintf("round=%d", round+1), func(b *testing.B) {
			sides := [2]*erasureSide{newErasureSide(b, false), newErasureSide(b, true)}
			for _, step := range steps {
				for turn := range sides {
					step(sides[(round+turn)%2], b)
				}
			}
			rounds = append(rounds, sides)
			b.ReportMetric(0, "ns/op")
		})
	}
	if !b.Failed() && len(rounds) > 0 {
		printErasure(rounds)
	}
}

func printErasure(rounds [][2]*erasureSide) {
	met := map[bool]string{true: "met", false: "MISSED"}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprint(table, "\nfigure\tunit\t3 replicas\t4+2\tratio\trounds\ttarget\t\n")
	for _, row := range erasureRows {
		var replicated, coded, ratios []float64
		for _, sides := range rounds {
			r, c := sides[0].figures[row.beside], sides[1].figures[row.name]
			replicated, coded, ratios = append(replicated, r), append(coded, c), append(ratios, c/r)
		}
		ratio, verdict := middle(coded)/middle(replicated), "none"
		if row.least != 0 {
			verdict = fmt.Sprintf("%.2f %s", row.least, met[ratio >= row.least])
		} else if row.name == "stored" {
			verdict = fmt.Sprintf("%.2f times %s", mostStored, met[middle(coded) <= mostStored])
		}
		fmt.Fprintf(table, "%s\t%s\t%.2f\t%.2f\t%.2f\t%.2f-%.2f\t%s\t\n",
			row.name, row.unit, middle(replicated), middle(coded), ratio, slices.Min(ratios), slices.Max(ratios), verdict)
	}
	table.Flush()
}

func newErasureSide(b *testing.B, coded bool) *erasureSide {
	network, err := cluster.NewNetwork(b)
	expect.NoError(b, err)
	c := cluster.Start(b, cluster.Options{Chunkservers: 6, Memory: true, Network: network, Open: true, MasterArgs: []string{"--repair-rate", "0"}})
	return &erasureSide{&stage{c: c, m: c.Mount()}, coded, map[string]float64{}}
}

func fileBytes() float64 { return float64(*erasureMiB << 20) }

func (s *erasureSide) fio(b *testing.B, args ...string) fioJob {
	return fio(b, s.stage, "file", append(args, "--bs=1M", fmt.Sprintf("--size=%dM", *erasureMiB))...)
}

func (s *erasureSide) write(b *testing.B) { s.fio(b, "--rw=write", "--end_fsync=1") }

// timeRepair returns the seconds from the master's first job until done. It leaves out the wait
// for the first scan, which does not grow with the data.
func (s *erasureSide) timeRepair(b *testing.B, done func(*pb.ChunkStatus) bool) float64 {
	var began, previous time.Time
	cluster.Until(b, workLimit, "the master's jobs are done", func() error {
		now := time.Now()
		status, err := s.c.Status()
		if err != nil {
			return err
		}
		if began.IsZero() && (status.Repair.GetActive() > 0 || done(status.Chunks)) {
			began = previous
		}
		if previous = now; !done(status.Chunks) {
			return errors.New(status.Chunks.String())
		}
		return nil
	})
	if began.IsZero() {
		b.Fatal("the master was done before it could be timed")
	}
	return time.Since(began).Seconds()
}

func (s *erasureSide) encode(b *testing.B) {
	if s.coded {
		chunks := uint64((*erasureMiB<<20 + proto.DefaultChunkSize - 1) / proto.DefaultChunkSize)
		set := s.c.Tool("policy", "set", ":/file", "--erasure", "4+2", "--after", "0s")
		s.figures["encode"] = fileBytes() / 1e6 / s.timeRepair(b, func(n *pb.ChunkStatus) bool { return n.GetCoding().GetEncoded() >= chunks })
		set.Must()
		cluster.Until(b, workLimit, "the replicas are deleted", func() error {
			if files := len(s.c.ChunkFiles()); files != 6*int(chunks) {
				return fmt.Errorf("%d chunk names for %d coded chunks", files, chunks)
			}
			return nil
		})
	}
	s.figures["stored"] = float64(s.c.StoredBytes(s.c.Chunkservers...)) / fileBytes()
}

func (s *erasureSide) read(b *testing.B) {
	s.m.Remount()
	s.figures["seq_read"] = s.fio(b, "--rw=read", "--loops=2").Read.megabytes()
}

// loseTwoHosts leaves every coded chunk without two of its shards. It reads the file, and then
// times the repair onto two new hosts and the remaining ones.
func (s *erasureSide) loseTwoHosts(b *testing.B) {
	gone := s.c.Chunkservers[:2]
	lost := float64(s.c.StoredBytes(gone...))
	s.c.AddChunkserver()
	s.c.AddChunkserver()
	s.c.WaitAlive()
	s.m.Remount()
	before := s.status(b).Repair.GetRepaired()
	for _, p := range gone {
		s.c.Tool("maintenance", p.Address, "on").Must() // which holds repair back
	}
	for _, p := range gone {
		p.Kill()
	}
	s.c.WaitAlive()
	if s.coded {
		s.figures["seq_read_two_hosts_gone"] = s.fio(b, "--rw=read").Read.megabytes()
	}
	if r := s.status(b).Repair; r.GetActive() > 0 || r.GetRepaired() != before {
		b.Fatal("repair began during the maintenance")
	}
	ends := []*cluster.Job{s.c.Tool("maintenance", gone[0].Address, "off"), s.c.Tool("maintenance", gone[1].Address, "off")}
	took := s.timeRepair(b, func(n *pb.ChunkStatus) bool { return n.UnderReplicated+n.Missing == 0 })
	s.figures["repair"], s.figures["repair_time"] = lost/1e6/took, took
	for _, end := range ends {
		end.Must()
	}
}

func (s *erasureSide) status(b *testing.B) *pb.StatusReply {
	status, err := s.c.Status()
	expect.NoError(b, err)
	return status
}

// firstWrite times a synced 4 KiB write to each of a few chunks, which makes a coded one replicas.
func (s *erasureSide) firstWrite(b *testing.B) {
	f, err := os.OpenFile(filepath.Join(s.m.Path, "file"), os.O_WRONLY, 0)
	expect.NoError(b, err)
	defer f.Close()
	var took []float64
	for at := int64(0); at < *erasureMiB<<20 && len(took) < 5; at += proto.DefaultChunkSize {
		began := time.Now()
		_, err := f.WriteAt(make([]byte, 4096), at)
		if err = errors.Join(err, f.Sync()); err != nil {
			b.Fatal(err)
		}
		took = append(took, time.Since(began).Seconds()*1e3)
	}
	s.figures["first_write_4k_fsync"] = middle(took)
}
