package scale

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/cputime"
	"github.com/distrifs/distrifs/test/cluster"
)

// usage is the processor time that the processes of a cluster have spent.
type usage map[*cluster.Process]time.Duration

func usageOf(c *cluster.Cluster) usage {
	spent := usage{}
	for _, p := range slices.Concat(c.Masters, c.Chunkservers) {
		if p.Running() {
			spent[p] = p.ProcessorTime()
		}
	}
	for _, m := range c.Mounts {
		spent[m.Process] = m.ProcessorTime()
	}
	return spent
}

// cost is what a step took. Processor times depend far less on what else the machine does.
type cost struct {
	elapsed time.Duration
	each    usage         // of the processes that outlived the step
	total   time.Duration // of those, and of this process with its clients
}

// costOf runs a step, and logs who spent how much.
func costOf(t testing.TB, c *cluster.Cluster, name string, step func() error) (cost, error) {
	usageOf(c) // it finds the mounts' workers, while all processes would add their idle time
	before, own, began := usageOf(c), cputime.Process(), time.Now()
	err := step()
	result := cost{elapsed: time.Since(began), total: cputime.Process() - own, each: usageOf(c)}
	details := []string{fmt.Sprint("this process ", result.total.Round(time.Millisecond))}
	for p := range result.each {
		result.each[p] -= before[p]
		result.total += result.each[p]
	}
	for _, p := range slices.Concat(c.Masters, c.Chunkservers) {
		details = append(details, fmt.Sprint(p.Name, " ", result.each[p].Round(time.Millisecond)))
	}
	t.Logf("%s: %v, with %v of processor time: %s", name, result.elapsed.Round(time.Millisecond), result.total.Round(time.Millisecond), strings.Join(details, ", "))
	return result, err
}

// timedRows are the rows for the elapsed time of a step, and for its processor time.
type timedRows struct{ elapsed, total row }

func newTimedRows(name string, target float64) timedRows {
	return timedRows{row{name: name, unit: "s", target: target}, row{name: name + ": processor time of all processes", unit: "s"}}
}

func (r timedRows) record(results *column, c cost, err error) {
	if results.record(r.elapsed, c.elapsed.Seconds(), err); err == nil {
		results.record(r.total, c.total.Seconds(), nil)
	}
}
