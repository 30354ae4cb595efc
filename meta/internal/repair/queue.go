package repair

import (
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/meta/internal/coding"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// item is a chunk that needs repair or a move.
type item struct {
	chunk proto.ChunkID
	good  int    // replicas
	bytes uint64 // in the chunk
	hot   bool   // it is being written, so writers wait for the copy
	patch bool   // all its replicas are corrupt
	small bool   // it takes only one share of each stream; set when its job starts
	short bool   // it has lost nothing, but its policy wants more replicas

	degraded    bool // it lacks replicas, so even a move of it is a repair
	rescue      bool // it is left only on failed disks
	usesReserve bool // it is down to its last copy, and only the reserves have space

	task coding.Task // if not None, package coding plans the job

	family state.Family // if it has relatives; see families.go

	holders []proto.NodeID // the connected ones; set when its job starts
	due     time.Time      // when its job should have ended; likewise

	leaving     bool           // some members must give it up
	materialize bool           // it is leaving, uncommitted, and not all members have a replica
	relocate    bool           // it is misplaced or has surplus members
	from        proto.NodeID   // if not 0, rebalancing moves a replica from this chunkserver
	to          []proto.NodeID // to one of these
}

func (it item) isMove() bool {
	return it.leaving || it.relocate || it.from != 0 || it.task >= coding.Move
}

// onlyMoves reports whether the work restores no redundancy.
func (it item) onlyMoves() bool { return it.isMove() && !it.degraded }

// The copy of a small chunk mostly waits for the log and for round trips, so several share a stream.
// Their commands and log records then travel in batches too, and they share the disks' flushes.
const (
	sharesPerStream = 32
	smallDivisor    = 256 // of the chunk size
)

func (it item) shares() int {
	if it.small {
		return 1
	}
	return sharesPerStream
}

// ranks is the number of values of item.rank.
const ranks = 2*health.MaxReplicas + 3

// rank orders the work: repairs by good replicas, then the additions that policies want, then moves,
// then conversions. A coded chunk ranks with the replicated ones that survive as many failures.
func (it item) rank() int {
	switch {
	case it.task > coding.Move:
		return ranks - 1
	case it.onlyMoves():
		return ranks - 2
	case it.short:
		return health.MaxReplicas + 1 + it.good
	}
	return it.good
}

// backlog counts all the work that scans have found, queued or not.
type backlog struct {
	chunks, moves, bytes uint64
	paused               pausedWork // not among the above
	pauseReason          string
}

func (b *backlog) add(it item) {
	b.chunks++
	b.bytes += it.bytes
	if it.onlyMoves() {
		b.moves++
	}
}

// queue tracks the waiting chunks, the running jobs and the load on each chunkserver.
type queue struct {
	streams  int           // per chunkserver
	finished chan struct{} // signaled when a job ends

	mu       sync.Mutex
	waiting  []item  // the most urgent first
	backlog  backlog // of the last scan, less what has left the queue
	active   map[proto.ChunkID]item
	load     map[proto.NodeID]int // shares in use
	holding  map[proto.NodeID]int // active jobs by item.holders
	families map[state.Family]int // of the active jobs
	meter    meter
	stall    stall
	repaired uint64 // chunks copied in this term
}

func newQueue(streams int) *queue {
	return &queue{
		streams: streams, finished: make(chan struct{}, 1),
		active: map[proto.ChunkID]item{}, load: map[proto.NodeID]int{}, holding: map[proto.NodeID]int{}, families: map[state.Family]int{},
	}
}

func (q *queue) replace(waiting []item, total backlog) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting, q.backlog = waiting, total
}

func (q *queue) snapshot() (repaired uint64, waiting []item, active int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.repaired, slices.Clone(q.waiting), len(q.active)
}

func (q *queue) progress() (repaired uint64, waiting int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.repaired, len(q.waiting)
}

// startable returns the first waiting item from an index on that no job on a relative holds up. It
// returns false at the end of the queue, and if no further job may start.
func (q *queue) startable(from int) (it item, index int, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := from; i < len(q.waiting) && len(q.active) < maxJobs; i++ {
		if q.families[q.waiting[i].family] == 0 {
			return q.waiting[i], i, true
		}
	}
	return item{}, 0, false
}

func (q *queue) isActive(id proto.ChunkID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	_, active := q.active[id]
	return active
}

func (q *queue) isBusy(node proto.NodeID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.load[node] >= q.streams*sharesPerStream
}

// anyCrowded reports whether one of the holders has as many jobs on its chunks as it can serve.
func (q *queue) anyCrowded(holders []proto.NodeID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.ContainsFunc(holders, func(node proto.NodeID) bool { return q.holding[node] >= maxEach })
}

// byLoad returns the nodes with the least loaded first.
func (q *queue) byLoad(nodes []proto.NodeID) []proto.NodeID {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.SortedStableFunc(slices.Values(nodes), func(a, b proto.NodeID) int { return q.load[a] - q.load[b] })
}

// begin dequeues a chunk and takes a stream of each node until end.
func (q *queue) begin(it item, nodes []proto.NodeID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.removeLocked(it)
	q.active[it.chunk] = it
	q.countLocked(it, nodes, 1)
}

// countLocked adds 1 or -1 to what a job occupies.
func (q *queue) countLocked(it item, nodes []proto.NodeID, by int) {
	for _, node := range nodes {
		if q.load[node] += by * it.shares(); q.load[node] == 0 {
			delete(q.load, node)
		}
	}
	for _, node := range it.holders {
		if q.holding[node] += by; q.holding[node] == 0 {
			delete(q.holding, node)
		}
	}
	if it.family != (state.Family{}) {
		if q.families[it.family] += by; q.families[it.family] == 0 {
			delete(q.families, it.family)
		}
	}
}

// skip dequeues a chunk that has no job.
func (q *queue) skip(it item) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.removeLocked(it)
}

func (q *queue) removeLocked(it item) {
	// It is near the front, so the items before it move.
	if i := slices.IndexFunc(q.waiting, func(other item) bool { return other.chunk == it.chunk }); i >= 0 {
		copy(q.waiting[1:], q.waiting[:i])
		q.waiting = q.waiting[1:]
	}
	b := &q.backlog
	b.chunks -= min(b.chunks, 1)
	b.bytes -= min(b.bytes, it.bytes)
	if it.onlyMoves() {
		b.moves -= min(b.moves, 1)
	}
}

func (q *queue) end(it item, nodes []proto.NodeID, copies int, began, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.active, it.chunk)
	q.countLocked(it, nodes, -1)
	if copies > 0 {
		q.meter.add(sample{began, now, it.bytes * uint64(copies)})
		q.repaired++
	}
}

func (q *queue) status(now time.Time, limit uint64) *pb.RepairStatus {
	q.mu.Lock()
	defer q.mu.Unlock()
	paused, _ := q.backlog.paused.sum()
	st := &pb.RepairStatus{
		Waiting: q.backlog.chunks, Moving: q.backlog.moves, Active: uint64(len(q.active)), Repaired: q.repaired,
		BytesLeft: q.backlog.bytes, BytesPerSecond: q.meter.rate(now), Limit: limit, Streams: uint64(q.streams),
		Paused: paused, PauseReason: q.backlog.pauseReason, Stalled: q.obstacleLocked(now),
	}
	for _, it := range q.active {
		st.BytesLeft += it.bytes
	}
	if st.BytesPerSecond > 0 && st.BytesLeft > 0 {
		st.SecondsLeft = max(1, st.BytesLeft/st.BytesPerSecond)
	}
	return st
}

// meterWindow selects the jobs that a rate covers, by their end. A longer job counts in full.
const meterWindow = 10 * time.Second

// meter estimates throughput from finished jobs. The zero value is ready for use.
type meter struct {
	ring [64]sample // each sums up the jobs that ended in one step
	at   int
	last sample
}

type sample struct {
	began, ended time.Time
	bytes        uint64
}

func (m *meter) add(s sample) {
	if step := meterWindow / time.Duration(len(m.ring)-1); !s.ended.Truncate(step).Equal(m.last.ended.Truncate(step)) {
		m.at = (m.at + 1) % len(m.ring)
		m.ring[m.at] = sample{began: s.began}
	}
	sum := &m.ring[m.at]
	if s.began.Before(sum.began) {
		sum.began = s.began
	}
	sum.ended, sum.bytes, m.last = s.ended, sum.bytes+s.bytes, s
}

// rate returns bytes per second, or 0 if no job has ended recently.
func (m *meter) rate(now time.Time) uint64 {
	if now.Sub(m.last.ended) > meterWindow+2*m.last.ended.Sub(m.last.began) {
		return 0
	}
	var sum uint64
	first := m.last.began
	for _, s := range m.ring {
		if m.last.ended.Sub(s.ended) < meterWindow {
			sum += s.bytes
			if s.began.Before(first) {
				first = s.began
			}
		}
	}
	return uint64(float64(sum) / max(1, m.last.ended.Sub(first).Seconds()))
}
