package observe

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
	"github.com/distrifs/distrifs/internal/loadreport"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	minPeriod = loadreport.Interval * 9 / 10 // of a report

	maxCallers = 2048 // in a period; further ones count for their user only, and then for the rest
	maxFiles   = 256  // in a period; further ones count for their directory
	maxNodes   = 2048

	// maxSiblings is how many processes of one name and parent get rows of their own. A script that
	// floods the mount with short commands must stand out as much as one process.
	maxSiblings = 8
)

// counts are those of the current period.
type counts struct {
	mu sync.Mutex
	period
}

type period struct {
	began   time.Time
	callers map[caller]*tally
	nodes   map[uint64]*tally // 0: the rest
}

type caller struct {
	uid, thread uint32
	rest        bool
}

type tally struct {
	calls, read, written uint64
	total, slowest       time.Duration
	byOp                 [transport.OpCount]uint32
	process              procfs.Process // of a caller
}

func (t *tally) count(op transport.Op, took time.Duration, read, written int) {
	t.calls, t.read, t.written = t.calls+1, t.read+uint64(read), t.written+uint64(written)
	t.total += took
	t.note(op, took)
}

// note is all that an unfinished call adds. It is counted when it ends.
func (t *tally) note(op transport.Op, took time.Duration) {
	t.slowest = max(t.slowest, took)
	if op < transport.OpCount {
		t.byOp[op]++
	}
}

func (t *tally) add(other *tally) {
	t.calls, t.read, t.written = t.calls+other.calls, t.read+other.read, t.written+other.written
	t.total, t.slowest = t.total+other.total, max(t.slowest, other.slowest)
	for op, n := range other.byOp {
		t.byOp[op] += n
	}
}

func (t *tally) weight() float64 {
	return loadreport.Weight(float64(t.calls), float64(t.read+t.written))
}

func (t *tally) wire() *pb.CallCounts {
	return &pb.CallCounts{
		Calls: t.calls, ReadBytes: t.read, WrittenBytes: t.written,
		TotalUs: uint64(t.total.Microseconds()), SlowestUs: uint64(t.slowest.Microseconds()),
		MostFrequent: transport.Op(slices.Index(t.byOp[:], slices.Max(t.byOp[:]))).String(),
	}
}

func tallyOf[K comparable](table map[K]*tally, key K) *tally {
	t := table[key]
	if t == nil {
		t = &tally{}
		table[key] = t
	}
	return t
}

func newPeriod() period { return period{time.Now(), map[caller]*tally{}, map[uint64]*tally{}} }

func (c *counts) restart() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.period = newPeriod()
}

// Count implements transport.Observer.
func (o *Observer) Count(r transport.Request, took time.Duration, read, written int) {
	if !r.IsCall() {
		return
	}
	c, who, node := &o.counts, caller{uid: o.userOf(r), thread: r.Thread}, r.Node
	c.mu.Lock()
	defer c.mu.Unlock()
	byCaller, byNode := c.callers[who], c.nodes[node]
	if byCaller == nil || byNode == nil {
		var process procfs.Process
		fits, crowded := len(c.callers) < maxCallers, len(c.nodes) >= maxFiles
		c.mu.Unlock()
		if byCaller == nil && fits {
			process = o.cfg.ProcessOf(r.Thread) // now, because it may be gone by the report
		}
		if byNode == nil && crowded {
			node = o.cfg.Names.DirectoryOf(node)
		}
		c.mu.Lock()
		byCaller, byNode = c.ofCaller(who), c.ofNode(node)
		if who.thread != 0 && byCaller == c.callers[who] {
			byCaller.process = cmp.Or(byCaller.process, process)
		}
	}
	byCaller.count(r.Op, took, read, written)
	byNode.count(r.Op, took, read, written)
}

func (p *period) ofCaller(who caller) *tally {
	if p.callers[who] == nil && len(p.callers) >= maxCallers {
		if who.thread = 0; p.callers[who] == nil && len(p.callers) >= 2*maxCallers {
			who = caller{rest: true}
		}
	}
	return tallyOf(p.callers, who)
}

func (p *period) ofNode(node uint64) *tally {
	if p.nodes[node] == nil && len(p.nodes) >= maxNodes {
		node = 0
	}
	return tallyOf(p.nodes, node)
}

// takeReport ends the period if it is long enough, and otherwise returns nil.
func (o *Observer) takeReport(unfinished []*transport.Blocked) *pb.CallReport {
	c := &o.counts
	c.mu.Lock()
	p := c.period
	if !o.Counting() || time.Since(p.began) < minPeriod {
		c.mu.Unlock()
		return nil
	}
	c.period = newPeriod()
	now := c.began
	c.mu.Unlock()

	for _, b := range unfinished {
		if b.IsCall() {
			o.noteUnfinished(&p, b, now.Sub(b.Began))
		}
	}
	var total tally
	users := map[caller]*tally{}
	for who, t := range p.callers {
		total.add(t)
		tallyOf(users, caller{uid: who.uid, rest: who.rest}).add(t)
	}
	return &pb.CallReport{
		PeriodUs: uint64(now.Sub(p.began).Microseconds()), Total: total.wire(),
		Users: busiest(users, caller{rest: true}, func(who caller, row *pb.CallCounts) { row.Uid = who.uid }),
		Processes: busiest(byProcess(p.callers), processRow{rest: true}, func(key processRow, row *pb.CallCounts) {
			row.Uid = key.uid
			row.Process = &pb.CallingProcess{Pid: key.PID, ParentPid: key.Parent, Name: waits.Text(key.Name, waits.MaxName), Count: key.count}
		}),
		Paths: busiest(p.nodes, 0, func(node uint64, row *pb.CallCounts) {
			top, below, _ := o.cfg.Names.PathOf(node)
			row.Top, row.Below = uint64(top), waits.Text(below, waits.MaxPath)
		}),
	}
}

// noteUnfinished gives the caller and the node of a call a row in a period that has ended.
func (o *Observer) noteUnfinished(p *period, b *transport.Blocked, took time.Duration) {
	who, node := caller{uid: o.userOf(b.Request), thread: b.Thread}, b.Node
	if p.nodes[node] == nil && len(p.nodes) >= maxFiles {
		node = o.cfg.Names.DirectoryOf(node)
	}
	if p.callers[who] == nil && len(p.callers) < maxCallers && who.thread != 0 {
		p.ofCaller(who).process = o.cfg.ProcessOf(b.Thread)
	}
	p.ofCaller(who).note(b.Op, took)
	p.ofNode(node).note(b.Op, took)
}

type processRow struct {
	procfs.Process
	uid, count uint32
	rest       bool
}

// byProcess sums up the threads of each process, and then large families of processes.
func byProcess(callers map[caller]*tally) map[processRow]*tally {
	single := map[processRow]*tally{}
	for who, t := range callers {
		key := processRow{Process: t.process, uid: who.uid, count: 1}
		if who.rest {
			key = processRow{rest: true}
		}
		tallyOf(single, key).add(t)
	}
	familyOf := func(key processRow) processRow { key.PID = 0; return key }
	siblings := map[processRow]uint32{}
	for key := range single {
		siblings[familyOf(key)]++
	}
	rows := map[processRow]*tally{}
	for key, t := range single {
		if n := siblings[familyOf(key)]; n > maxSiblings {
			key.PID, key.count = 0, n
		}
		tallyOf(rows, key).add(t)
	}
	return rows
}

// busiest returns the largest rows of a table, and one that sums up the others.
func busiest[K comparable](table map[K]*tally, restKey K, describe func(K, *pb.CallCounts)) (rows []*pb.CallCounts) {
	var rest tally
	busierFirst := func(a, b K) int {
		return cmp.Or(cmp.Compare(table[b].weight(), table[a].weight()), cmp.Compare(table[b].slowest, table[a].slowest))
	}
	for _, key := range slices.SortedFunc(maps.Keys(table), busierFirst) {
		if key == restKey || len(rows) == loadreport.MaxRows-1 {
			rest.add(table[key])
			continue
		}
		row := table[key].wire()
		describe(key, row)
		rows = append(rows, row)
	}
	if rest.calls > 0 || rest.slowest > 0 {
		row := rest.wire()
		row.Rest = true
		rows = append(rows, row)
	}
	return rows
}
