package repair

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/coding"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/scrub"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxJobs    = 64      // running at a time
	maxQueued  = 1 << 10 // chunks queued by one scan
	maxPatches = 64      // queued by one scan, so that lost chunks do not starve the others
	restFactor = 4       // the pause after a scan, in multiples of its duration
	maxBlocked = 64      // chunks in a row whose chunkservers are busy, before dispatch gives up
)

// Trash gives way to repair; see gc.Collector.
type Trash interface {
	TrashBytes() uint64
	Drain(context.Context) (complete bool)
	YieldToRepair(ctx context.Context, nodes []proto.NodeID, bytes uint64) (freed bool)
}

// Config holds the dependencies and settings of a Scheduler. Only Scrub, Trash, Rate and Delay may
// be zero.
type Config struct {
	Store      *store.Store
	Nodes      *registry.Registry
	Commands   *command.Sender
	Locks      *chunklock.Table
	Chains     *chain.Manager
	Coding     *coding.Manager
	Scrub      *scrub.Service
	Trash      Trash
	Log        *slog.Logger
	Now        func() time.Time
	Wake       chan struct{} // of capacity one; requests a scan
	InSafeMode func() bool
	IsOpen     func(proto.InodeID) bool // called inside Store.Read
	// Recall asks for the leases on the inodes without waiting. It returns those that have none.
	Recall func([]proto.InodeID) (unleased []proto.InodeID)

	ScanEvery time.Duration
	DeadAfter time.Duration // silence after which a chunkserver is dead
	Delay     time.Duration // from its death to the first copy
	Quiet     time.Duration // a chunk written within this time is hot
	Heartbeat time.Duration // how often chunkservers report their free space
	Streams   int           // copies per chunkserver
	Rate      uint64        // bytes per second and chunkserver; 0 is unlimited
}

// Scheduler finds and runs repairs and moves.
type Scheduler struct {
	cfg         Config
	chunkSize   uint64
	queue       *queue
	relocations chain.Backoffs
	disks       *diskBalancer
	families    *knownFamilies
	makingRoom  atomic.Bool // see makeRoom
	drained     atomic.Bool

	// These belong to the goroutine of Run.
	hot        hotChunks
	rebalance  rebalancer
	starved    starved
	lastPaused time.Time // when a scan last paused work; zero: it has resumed
}

// New returns a Scheduler that does nothing until Run is called.
func New(cfg Config) *Scheduler {
	return &Scheduler{cfg: cfg, chunkSize: cfg.Store.Config().ChunkSize, queue: newQueue(cfg.Streams), disks: newDiskBalancer(), families: newKnownFamilies()}
}

func replicas(c state.Chunk) int { return int(c.Policy.Replicas) }

func rule(c state.Chunk) registry.Rule { return registry.ReplicaRule(c.Policy) }

// Run scans and starts jobs until ctx ends. It returns when its jobs have.
func (s *Scheduler) Run(ctx context.Context) {
	var jobs sync.WaitGroup
	defer jobs.Wait()
	ticker := time.NewTicker(s.cfg.ScanEvery)
	defer ticker.Stop()
	var restUntil time.Time
	var rested <-chan time.Time
	var logged, scanned uint64 // chunks that were repaired at the last log line, and at the last scan
	for scanDue := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			scanDue = true
			if now := s.Status(); now.Repaired > logged {
				event.ChunksRepaired(s.cfg.Log, now.Repaired-logged, now.Waiting)
				logged = now.Repaired
			}
		case <-s.cfg.Wake:
			scanDue = true
		case <-s.queue.finished:
		case <-rested:
		}
		// A chunk may need another copy, and a scan queues only so many: idle streams wait for no tick.
		repaired, waiting, _ := s.queue.snapshot()
		scanDue = scanDue || repaired > scanned && len(waiting) == 0
		if began := s.cfg.Now(); scanDue && began.Before(restUntil) {
			rested = time.After(restUntil.Sub(began))
		} else if scanDue {
			scanned = repaired
			mayMakeRoom := !s.makingRoom.Load()
			s.Scan(ctx)
			s.makeRoom(ctx, &jobs, mayMakeRoom)
			s.balanceDisks(ctx, &jobs)
			ended := s.cfg.Now()
			scanDue, restUntil = false, ended.Add(restFactor*ended.Sub(began))
		}
		s.dispatch(ctx, &jobs)
	}
}

// Scan rebuilds the queue from all chunks. It is exported for benchmarks and must not run
// concurrently with a scan by Run.
func (s *Scheduler) Scan(ctx context.Context) {
	items, total := s.findWork(ctx)
	for _, it := range s.rebalanceBatch(ctx) {
		items = append(items, it)
		total.add(it)
	}
	s.findFamilies(ctx, items)
	for _, it := range s.rebalance.paused {
		total.paused.add(it)
	}
	if ctx.Err() == nil { // a partial scan would show a decommissioned chunkserver as empty
		total.pauseReason, s.starved = s.explainPause(total.paused), total.starved
		s.queue.replace(items, total)
	}
}

// Status describes the progress of repair.
func (s *Scheduler) Status() *pb.RepairStatus { return s.queue.status(s.cfg.Now(), s.cfg.Rate) }

// Active reports whether a job on the chunk is running.
func (s *Scheduler) Active(id proto.ChunkID) bool { return s.queue.isActive(id) }

// ToMove returns how many chunks still have to leave a chunkserver. For a decommissioned one, that
// is known only after a full scan in this term that began after the request.
func (s *Scheduler) ToMove(node proto.NodeID) (chunks uint64, known bool) {
	return s.queue.toMove(node)
}

// scan is the state of one pass over all chunks.
type scan struct {
	*Scheduler
	topology   *registry.Topology
	coding     *coding.Scan
	mayCopy    bool // safe mode is over
	anyLeaving bool
	atReserve  []proto.NodeID // a whole chunk would take their reserve
	patches    int
	reserved   []proto.InodeID // reserved inodes whose chunks are badly placed
	total      backlog
}

// findWork lists the most urgent chunks that can be helped now, and counts all of them.
func (s *Scheduler) findWork(ctx context.Context) ([]item, backlog) {
	sc := scan{
		Scheduler: s, mayCopy: !s.cfg.InSafeMode(), anyLeaving: s.cfg.Nodes.Leaving(), topology: s.cfg.Nodes.Topology(),
		total: backlog{toMove: map[proto.NodeID]uint64{}, census: new(Census)},
	}
	sc.atReserve = sc.topology.AtReserve(s.chunkSize)
	sc.coding = s.cfg.Coding.BeginScan(sc.topology, sc.mayCopy)
	defer sc.coding.Finish()
	s.hot.beginScan(s.cfg.Now(), hotPeriods*s.cfg.Quiet)
	for _, node := range s.cfg.Nodes.Decommissioned() {
		sc.total.toMove[node] = 0 // it is reported as empty only if a whole scan finds nothing
	}
	var byUrgency [ranks][]item
	s.cfg.Store.EachChunk(ctx, func(st *state.State, c state.Chunk) bool {
		if it, ok := sc.examine(st, c); ok && !s.holdsBack(st, c, it) {
			sc.total.add(it)
			if rank := it.rank(); len(byUrgency[rank]) < maxQueued {
				byUrgency[rank] = append(byUrgency[rank], it)
			}
		}
		return true
	})
	sc.total.census.Finish(ctx, s.cfg.Store)
	if sc.mayCopy {
		s.cfg.Recall(sc.reserved)
	}
	items := slices.Concat(byUrgency[:]...)
	return items[:min(len(items), maxQueued)], sc.total
}

// examine decides whether a chunk needs a job that can start now.
//
// An uncommitted chunk on a leaving chunkserver is counted, because a client may write it at any
// time. How it leaves depends on its file:
//
//   - If no client has the file open, the reaper drops the chunk.
//   - If the inode is only reserved, its lease is recalled. The client then returns the inode or
//     has already made a file of it. This also happens for chunkservers that are dead or in
//     maintenance, which writers would otherwise discover one by one.
//   - Otherwise it moves like a committed chunk, once every member has a replica.
func (sc *scan) examine(st *state.State, c state.Chunk) (it item, ok bool) {
	if c.IsShard() {
		return it, false
	}
	nodes := sc.cfg.Nodes
	it = item{chunk: c.ID, good: nodes.Good(c)}
	verdict := sc.Count(sc.total.census, sc.topology, st, c, it.good)
	it.short = verdict == Short
	counted := false
	if sc.anyLeaving {
		var movable bool
		counted, movable = sc.countLeaving(c)
		it.leaving = movable && sc.planLeaving(c, 0).Needed()
	}
	if c.Coding != nil || c.Policy.Coded() {
		if coded, ok := sc.examineCoding(st, c); ok || c.Coded() {
			return coded, ok
		}
	}
	if !c.Committed {
		if st.Reserved(c.Inode) {
			if !nodes.Stay(c.Chain) || sc.topology.Relocatable(c.Chain, rule(c), 0) > 0 {
				sc.reserved = append(sc.reserved, c.Inode)
			}
			return it, false
		}
		if !counted || !sc.cfg.IsOpen(c.Inode) || sc.hot.postpone(c.ID) {
			return it, false
		}
		it.materialize, it.leaving = !it.leaving, true
	}
	if it.good >= replicas(c) && !it.leaving {
		// A surplus member that lags is resynced first, because no move starts until then.
		it.relocate = (verdict != Meets || len(c.Chain) > replicas(c)) && sc.needsRelocation(sc.topology, st, c)
		if !it.relocate && it.good == len(c.Chain) {
			return it, false
		}
	}
	if sc.queue.isActive(c.ID) {
		sc.hot.carryOver(c.ID)
		return it, false
	}
	copies := true
	var p health.RepairPlan
	if !it.isMove() {
		p = sc.Plan(c)
		if verdict == Degraded && len(p.Sources) > 0 && len(p.Resync) == 0 && sc.assess(c).PlanRepair(replicas(c), int(c.Policy.MinReplicas)).Needed() {
			sc.noteStarved(c, p.Keep, sc.Length(st, c))
		}
		if len(p.Patch) > 0 {
			sc.patches++
		}
		if !p.Needed() || len(p.Patch) > 0 && sc.patches > maxPatches {
			return it, false
		}
		copies = len(p.Resync)+len(p.Patch) == 0
	}
	if it.bytes = sc.Length(st, c); sc.mayCopy && !sc.admitCopies(&it, c, p) {
		return it, false
	}
	it.hot = nodes.Hot(c.ID)
	if copies && (!sc.mayCopy || it.hot && (it.leaving || sc.hot.postpone(c.ID))) {
		return it, false
	}
	return it, true
}

// countLeaving counts a chunk for each member that has to give it up. It reports whether there is
// such a member, and whether the replica can be moved rather than repaired.
func (sc *scan) countLeaving(c state.Chunk) (counted, movable bool) {
	for _, member := range sc.cfg.Nodes.Members(c) {
		if member.Leaving || member.Holds.Failing {
			sc.total.toMove[member.Node]++
			counted = true
		}
		movable = movable || member.Leaving
	}
	return counted, movable
}

// Plan returns the repair of a chunk, limited to what the chunkservers can do now.
func (s *Scheduler) Plan(c state.Chunk) health.RepairPlan {
	p := s.assess(c).PlanRepair(replicas(c), int(c.Policy.MinReplicas))
	if len(p.Patch) > 0 && !s.cfg.Chains.PatchDue(c.ID) {
		return health.RepairPlan{}
	}
	// A member that has just disconnected, or is unreachable, may count as good but is no source.
	p.Sources = health.Filter(p.Sources, s.cfg.Nodes.Reachable)
	refill := health.Filter(p.Refill, func(node proto.NodeID) bool {
		return s.cfg.Nodes.Roomy(node) && s.cfg.Nodes.Site(node).Offers(c.Policy.Label)
	})
	p.Refill, p.Add = refill, p.Add+len(p.Refill)-len(refill) // other servers stand in for full ones
	if p.Add > 0 {
		p.Add = min(p.Add, s.cfg.Nodes.OthersFor(rule(c), c.Chain))
	}
	return p
}

// assess gives dead members up early if there is a good replica: the worst outcome is then a
// needless copy. Without one, a returning member may be the last that has the data.
func (s *Scheduler) assess(c state.Chunk) health.Chain {
	h := s.cfg.Chains.Health(c)
	if !slices.Contains(h.Status, health.Good) {
		return h
	}
	giveUp := s.cfg.DeadAfter + s.cfg.Delay
	for i, member := range h.Members {
		if member.Gone >= s.cfg.Delay {
			h.Members[i].Silence = giveUp
		}
	}
	return health.Assess(c, h.Members, giveUp)
}

// Length estimates the bytes in a chunk from the size of its file.
func (s *Scheduler) Length(st *state.State, c state.Chunk) uint64 {
	if c.Coded() {
		return c.Coding.Length
	}
	if c.References > 0 {
		return st.SharedLength(c.ID)
	}
	if c.Reserving { // which may reach beyond the end of the file
		return st.BlocksWithin(c.Inode, st.Config().ChunkBlocks(c.Index)).Count() * proto.BlockSize
	}
	size, start := st.FileSize(c.Inode), c.Index*s.chunkSize
	if size <= start {
		return 0
	}
	return min(s.chunkSize, size-start)
}

// A copy makes the writers of a chunk wait, so it is postponed while the chunk is hot. A file that
// is written constantly, such as a database log, would then never regain its redundancy. After
// hotPeriods times Config.Quiet it is therefore copied in two passes: a pre-copy while writes
// continue, and then the blocks that have changed.
const (
	hotPeriods = 2
	maxHot     = 1 << 16 // further chunks are postponed for as long as they are hot
)

// hotChunks records since when each chunk has been postponed in consecutive scans.
type hotChunks struct {
	now            time.Time
	limit          time.Duration
	previous, next map[proto.ChunkID]time.Time
}

func (h *hotChunks) beginScan(now time.Time, limit time.Duration) {
	*h = hotChunks{now: now, limit: limit, previous: h.next, next: map[proto.ChunkID]time.Time{}}
}

// postpone reports whether a hot chunk may wait longer.
func (h *hotChunks) postpone(id proto.ChunkID) bool {
	since, known := h.previous[id]
	if !known {
		since = h.now
	}
	if len(h.next) < maxHot {
		h.next[id] = since
	}
	return h.now.Sub(since) < h.limit
}

// carryOver keeps a running job from resetting the time that its chunk has waited.
func (h *hotChunks) carryOver(id proto.ChunkID) {
	if since, known := h.previous[id]; known {
		h.next[id] = since
	}
}
