package bench

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"testing"
	"text/tabwriter"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	watchingBase   = flag.String("watching.base", "", "a distrifs-mount from before 'top' and 'trace' to compare with")
	watchingRounds = flag.Int("watching.rounds", 30, "rounds while nobody is watching; 'top' gets a third as many")
)

// The machine's speed drifts within a fraction of a second, so the mounts take many short turns.
const (
	turnTime      = 5 * time.Millisecond
	turnsPerRound = 150
)

// contender is a mount, with a directory and a file of its own.
type contender struct {
	*cluster.Mount
	dir    string
	file   *os.File
	serial int
}

var smallBlock = make([]byte, 4096)

var smallCalls = []struct {
	name string
	call func(*contender) error
}{
	{"lookup", func(c *contender) error { // the mount answers it without waiting
		if err := unix.Access(c.dir+"/"+strconv.Itoa(c.serial), 0); err != unix.ENOENT {
			return fmt.Errorf("a missing file: %v", err)
		}
		return nil
	}},
	{"statfs", func(c *contender) error { return unix.Statfs(c.dir, new(unix.Statfs_t)) }},
	{"read", func(c *contender) error {
		_, err := c.file.ReadAt(smallBlock, int64(c.serial*61%200)*5*4096)
		return err
	}},
	{"write", func(c *contender) error { _, err := c.file.WriteAt(smallBlock, 0); return err }},
	{"fsync", func(c *contender) error {
		if _, err := c.file.WriteAt(smallBlock, 0); err != nil {
			return err
		}
		return c.file.Sync()
	}},
}

// BenchmarkWatching reports how much slower small calls are while 'distrifs top' is open, beside a
// cluster that nobody watches. With -watching.base, it reports what the mount's records of waits cost
// while nobody is watching. A twin of the mount shows what the method takes for a difference.
func BenchmarkWatching(b *testing.B) {
	const options = "no-short-circuit,noidmap" // the base has no ID mapping
	start := func() *cluster.Cluster { return cluster.Start(b, cluster.Options{Memory: true, Plain: true}) }
	c, elsewhere := start(), start()
	subject := newContender(c, c.Mount("-o", options))
	unwatched := []*contender{subject, newContender(c, c.Mount("-o", options))}
	watched := []*contender{subject, newContender(elsewhere, elsewhere.Mount("-o", options))}
	if *watchingBase != "" {
		m := c.NewMount("-o", "no-short-circuit")
		program := m.Install()
		expect.NoError(b, os.Remove(program), os.Symlink(*watchingBase, program))
		m.Launch()
		m.WaitReady()
		base := newContender(c, m)
		unwatched, watched = append(unwatched, base), append(watched, base)
	}

	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	defer table.Flush()
	fmt.Fprint(table, "\n% slower, with its standard error")
	for _, w := range smallCalls {
		fmt.Fprint(table, "\t", w.name)
	}
	fmt.Fprintln(table, "\tall")
	report := func(losses [][][]float64, titles ...string) {
		for i, byCall := range losses {
			fmt.Fprint(table, titles[i])
			all := make([]float64, len(byCall[0]))
			for _, byRound := range byCall {
				fmt.Fprint(table, "\t", meanAndError(byRound))
				for round, loss := range byRound {
					all[round] += loss / float64(len(byCall))
				}
			}
			fmt.Fprintln(table, "\t"+meanAndError(all))
		}
	}
	report(compareMounts(b, unwatched, *watchingRounds, func() {}), "unwatched, than its twin", "unwatched, than the base")
	var top *cluster.Job
	report(compareMounts(b, watched, max(*watchingRounds/3, 2), func() {
		if top != nil {
			top.Kill()
		}
		top = c.Tool("top", "--by", "process", "--count", "0")
		expect.Printed(b, top, time.Minute, "operations/s")
	}), "with top, than unwatched", "with top, than the base")
	top.Kill()
}

func newContender(c *cluster.Cluster, m *cluster.Mount) *contender {
	c.Shell(m.Path, fmt.Sprintf("mkdir %s; head -c 4M /dev/urandom >%[1]s/file", m.Name))
	return &contender{Mount: m, dir: filepath.Join(m.Path, m.Name)}
}

// compareMounts returns the percent by which the first mount is slower, by other mount, call and
// round. Processes of one program differ in speed too, so each round starts new ones, and then calls begin.
func compareMounts(b *testing.B, mounts []*contender, rounds int, begin func()) (losses [][][]float64) {
	for range mounts[1:] {
		losses = append(losses, make([][]float64, len(smallCalls)))
	}
	random, order := rand.New(rand.NewPCG(1, 1)), append([]*contender{}, mounts...)
	for range rounds {
		for _, m := range order {
			var err error
			m.Remount()
			m.file, err = os.OpenFile(m.dir+"/file", os.O_RDWR|unix.O_DIRECT, 0)
			expect.NoError(b, err)
		}
		begin()
		for i, w := range smallCalls {
			rates := map[*contender]float64{}
			for range turnsPerRound {
				random.Shuffle(len(order), reflect.Swapper(order))
				for _, m := range order {
					rates[m] += m.takeTurn(b, w.call)
				}
			}
			for k, other := range mounts[1:] {
				losses[k][i] = append(losses[k][i], 100*(1-rates[mounts[0]]/rates[other]))
			}
		}
		for _, m := range order {
			expect.NoError(b, m.file.Close())
		}
	}
	return losses
}

// takeTurn returns calls a second.
func (c *contender) takeTurn(b *testing.B, call func(*contender) error) float64 {
	first, began := c.serial, time.Now()
	for ; time.Since(began) < turnTime; c.serial++ {
		if err := call(c); err != nil {
			b.Fatal(err)
		}
	}
	return float64(c.serial-first) / time.Since(began).Seconds()
}

func meanAndError(values []float64) string {
	var mean, squares float64
	n := float64(len(values))
	for _, v := range values {
		mean += v / n
	}
	for _, v := range values {
		squares += (v - mean) * (v - mean)
	}
	return fmt.Sprintf("%.1f ± %.1f", mean, math.Sqrt(squares/(n-1)/n))
}
