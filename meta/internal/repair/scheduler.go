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
	maxJobs     = 1 << 11 // running at a time; the streams usually allow fewer
	maxEach     = 128     // on chunks that one chunkserver holds, whether or not they take its streams
	minQueued   = 1 << 12 // chunks that one scan queues if it can
	maxQueued   = 1 << 14
	maxPatches  = 64 // that one scan queues, so that lost chunks do not starve the others
	maxBlocked  = 64 // chunks in a row whose chunkservers are busy, before dispatch gives up
	refillShare = 4  // the queue is refilled when only this part of it is left
)

// Trash gives way to repair; see gc.Collector.
type Trash interface {
	TrashBytes() uint64
	Drain(context.Context) (complete bool)
	YieldToRepair(ctx context.Context, need uint64, usable map[proto.NodeID]uint64) (freed bool)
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
	rescues     chain.Backoffs
	small       gathering
	disks       *diskBalancer
	families    *knownFamilies
	written     *writeTimes
	survey      survey
	makingRoom  atomic.Bool // see makeRoom
	drained     atomic.Bool

	// These belong to the goroutine of Run.
	rebalance  rebalancer
	starved    starved
	known      uint64    // chunks that the last scan knew could be helped
	refillAt   int       // the queue length that calls for the next scan; negative: none
	lastPaused time.Time // when a scan last paused work; zero: it has resumed
}

// New returns a Scheduler that starts no job until Run is called. It watches the store and the registry.
func New(cfg Config) *Scheduler {
	s := &Scheduler{
		cfg: cfg, chunkSize: cfg.Store.Config().ChunkSize, queue: newQueue(cfg.Streams), disks: newDiskBalancer(), families: newKnownFamilies(),
		refillAt: -1, written: newWriteTimes(),
	}
	s.survey.ledger, s.survey.hot = newLedger(), hotChunks{limit: hotPeriods * cfg.Quiet}
	s.survey.hot.forgetOthers()
	cfg.Store.WatchChunks(s.survey.changes.add)
	cfg.Nodes.Watch(s.survey.changes.add)
	return s
}

func replicas(c state.Chunk) int { return int(c.Policy.Replicas) }

func rule(c state.Chunk) registry.Rule { return registry.ChunkRule(c) }

// Run scans and starts jobs until ctx ends. It returns when its jobs have.
func (s *Scheduler) Run(ctx context.Context) {
	var jobs sync.WaitGroup
	defer jobs.Wait()
	ticker := time.NewTicker(s.cfg.ScanEvery)
	defer ticker.Stop()
	var restUntil time.Time
	var rested <-chan time.Time
	var logged, scanned uint64 // chunks that were repaired at the last log line, and at the last scan
	for periodic, behind := false, false; ; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			periodic = true
			if now := s.Status(); now.Repaired > logged {
				event.ChunksRepaired(s.cfg.Log, now.Repaired-logged, now.Waiting)
				logged = now.Repaired
			}
		case <-s.cfg.Wake:
			periodic = true
		case <-s.queue.finished:
		case <-rested:
		}
		// A chunk may need another copy, and a scan queues only so many: idle streams wait for no tick.
		repaired, waiting := s.queue.progress()
		due := periodic || behind || waiting <= s.refillAt || repaired > scanned && waiting == 0
		if began := s.cfg.Now(); due && began.Before(restUntil) {
			rested = time.After(restUntil.Sub(began))
		} else if due {
			scanned = repaired
			mayMakeRoom := !s.makingRoom.Load()
			behind = s.scan(ctx, periodic)
			s.makeRoom(ctx, &jobs, mayMakeRoom)
			s.balanceDisks(ctx, &jobs)
			ended := s.cfg.Now()
			periodic, restUntil = false, ended.Add(ended.Sub(began)) // scans take half a core at most
			if behind {
				rested = time.After(restUntil.Sub(ended))
			}
		}
		s.dispatch(ctx, &jobs)
		s.queue.noteDispatched(s.cfg.Now())
	}
}

// Scan examines all chunks. It is exported for tests and benchmarks, and must not run concurrently
// with a scan by Run.
func (s *Scheduler) Scan(ctx context.Context) {
	s.survey.mu.Lock()
	s.survey.until = s.survey.at + oneLap
	s.survey.mu.Unlock()
	for ctx.Err() == nil && s.scan(ctx, false) {
	}
}

// scan does a bounded amount of examining and rebuilds the queue. It reports whether outdated
// regions remain.
func (s *Scheduler) scan(ctx context.Context, periodic bool) (behind bool) {
	v, mayCopy, limit := &s.survey, !s.cfg.InSafeMode(), s.queueLimit()
	v.mu.Lock()
	sc := s.beginScan(mayCopy)
	if sc.catchUp(); periodic {
		sc.patrol(ctx)
		sc.recheck()
	}
	items := sc.mostUrgent(limit)
	total, behind := v.backlog(), v.behind()
	s.starved.update(sc)
	if total.chunks+v.total(irregularChunks, 0) == 0 {
		s.queue.noteProgress(s.cfg.Now())
	}
	v.mu.Unlock()

	// Jobs that keep failing must not bring about one scan after the other.
	if s.refillAt = -1; total.chunks > uint64(len(items)) && total.chunks < s.known && len(items) > 0 {
		s.refillAt = len(items) / refillShare
	}
	s.known = total.chunks
	if sc.coding.Finish(); mayCopy {
		s.cfg.Recall(sc.reserved)
	}
	if periodic {
		s.countKept(ctx)
	}
	s.findFamilies(ctx, items)
	for _, it := range s.rebalanceBatch(ctx) {
		items = append(items, it)
		total.add(it)
	}
	for _, it := range s.rebalance.paused {
		total.paused[pauseKindOf(it)]++
	}
	total.pauseReason = s.explainPause(total.paused)
	s.queue.replace(items, total)
	return behind
}

// queueLimit makes the queue long enough to be worth a search for the families in it.
func (s *Scheduler) queueLimit() int {
	var versions uint64
	if len(s.cfg.Nodes.WithReflinks()) > 0 {
		s.cfg.Store.Read(func(st *state.State) { versions = st.Stats().Versions })
	}
	return int(min(max(minQueued, versions/64), maxQueued))
}

// Status describes the progress of repair.
func (s *Scheduler) Status() *pb.RepairStatus { return s.queue.status(s.cfg.Now(), s.cfg.Rate) }

// Active reports whether a job on the chunk is running.
func (s *Scheduler) Active(id proto.ChunkID) bool { return s.queue.isActive(id) }

// Plan returns the repair of a chunk, limited to what the chunkservers can do now.
func (s *Scheduler) Plan(c state.Chunk) health.RepairPlan {
	p := s.assess(c).PlanRepair(replicas(c), int(c.Policy.MinReplicas))
	if len(p.Patch) > 0 && !s.cfg.Chains.PatchDue(c.ID) {
		return health.RepairPlan{}
	}
	// A member that has just disconnected, or is unreachable, may count as good but is no source.
	p.Sources = health.Filter(p.Sources, s.cfg.Nodes.Reachable)
	refill := health.Filter(p.Refill, func(node proto.NodeID) bool {
		return s.cfg.Nodes.Roomy(node) && ruleBeside(c, p.Keep).Allows(s.cfg.Nodes.Site(node))
	})
	p.Refill, p.Add = refill, p.Add+len(p.Refill)-len(refill) // other servers stand in for full ones
	if p.Add > 0 {
		p.Add = s.cfg.Nodes.OthersUpTo(p.Add, ruleBeside(c, p.Keep), c.Chain)
	}
	if p.Rescue && !p.Needed() { // the source's chunkserver may have other disks
		p.Refill = health.Filter(p.Sources, s.cfg.Nodes.Roomy)
		p.Keep = health.Without(p.Keep, p.Refill...)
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
