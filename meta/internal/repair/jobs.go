package repair

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/coding"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// job is work on one chunk. The zero job means that there is none.
type job struct {
	run      func(ctx context.Context) (copies int)
	nodes    []proto.NodeID // each gives one of its streams
	targets  []proto.NodeID // each may get bytes more data
	bytes    uint64
	unlocked bool // it runs without the chunk's lock
	blocked  bool // there is work, but its chunkservers are busy
}

// dispatch starts jobs from the queue while chunkservers have free streams.
func (s *Scheduler) dispatch(ctx context.Context, jobs *sync.WaitGroup) {
	for next, blocked := 0, 0; blocked < maxBlocked && ctx.Err() == nil; {
		it, index, ok := s.queue.startable(next)
		if !ok {
			return
		}
		switch j := s.start(ctx, it, jobs); {
		case j.run != nil:
			next, blocked = index, 0
		case j.blocked:
			next, blocked = index+1, blocked+1
		default:
			next = index
			s.queue.skip(it)
			s.survey.changes.add(it.chunk.Slot())
		}
	}
}

// start plans a job under the chunk's lock and runs it in the background.
func (s *Scheduler) start(ctx context.Context, it item, jobs *sync.WaitGroup) (j job) {
	unlock, ok := s.cfg.Locks.TryLock(it.chunk)
	if !ok {
		return job{}
	}
	c, live := s.cfg.Store.Chunk(it.chunk)
	if it.holders = c.Chain; c.Coded() {
		it.holders = c.Coding.Nodes()
	}
	it.holders = health.Filter(it.holders, s.cfg.Nodes.Connected)
	it.small = it.bytes > 0 && it.bytes <= s.chunkSize/smallDivisor && !it.hot && it.task == coding.None
	switch {
	case !live || !c.Committed && !it.leaving || s.queue.isActive(c.ID) || s.keepsReplicas(c, it):
	case s.queue.anyCrowded(it.holders):
		j.blocked = true
	case it.task != coding.None || c.Coded():
		j = s.codingJob(c, it)
	case it.isMove():
		j = s.moveJob(c, it)
	default:
		j = s.repairJob(c, it)
	}
	if j.run == nil || j.unlocked {
		unlock()
	}
	if j.run == nil {
		return j
	}
	it.due = s.cfg.Now().Add(s.allowance(it.bytes) + command.PacingDelay(it.bytes))
	s.queue.begin(it, j.nodes)
	s.survey.changes.add(c.ID.Slot())
	began := s.cfg.Now()
	endCharge := s.cfg.Nodes.Charge(j.targets, j.bytes)
	jobs.Go(func() {
		ctx, lastFailure := command.TrackFailure(ctx)
		awaited, stopWatching := s.cfg.Locks.Watch(c.ID)
		if readable := c.Coded() || s.cfg.Nodes.Good(c) > 0; readable && (!it.hot || j.unlocked) {
			ctx = background.Until(ctx, awaited)
		}
		copies := 0
		if !s.cfg.Chains.Verify(ctx, c) && !s.divergenceStops(ctx, c, it, j) { // a confirmation outdates the plan
			copies = j.run(ctx)
		}
		switch cause := lastFailure(); {
		case it.patch: // the chunk is reported as lost
		case copies > 0 || cause == "":
			s.queue.noteProgress(s.cfg.Now())
		default:
			s.queue.noteFailure(cause, s.cfg.Now())
		}
		stopWatching()
		endCharge()
		if !j.unlocked {
			unlock()
		}
		if it.small && copies > 0 && s.cfg.Rate > 0 { // a chunkserver does not slow down so short a copy
			due := time.Duration(float64(it.bytes) * sharesPerStream / float64(s.copyRate(false)) * float64(time.Second))
			_ = syncx.Sleep(ctx, due-s.cfg.Now().Sub(began)) // the job ends either way
		}
		s.queue.end(it, j.nodes, copies, began, s.cfg.Now())
		s.survey.changes.add(c.ID.Slot()) // after end, or a scan would pass over it as active
		syncx.Notify(s.queue.finished)
	})
	return j
}

// holdsBack reports whether an item would move or encode a chunk whose replicas are known to differ,
// and so discard some of them. Call it inside Store.Read.
func (s *Scheduler) holdsBack(st *state.State, c state.Chunk, it item) bool {
	return s.cfg.Scrub != nil && it.isMove() && !c.Coded() && s.cfg.Scrub.Diverged(st, c.ID) && !s.lacksReplicas(c)
}

// lacksReplicas reports whether a move of the chunk is also its repair, which must not wait.
func (s *Scheduler) lacksReplicas(c state.Chunk) bool {
	return s.cfg.Nodes.Good(c) < min(replicas(c), len(c.Chain))
}

// divergenceStops is holdsBack for a job that is about to run. Before a copy it has the replicas
// compared if that is due, so that a repair too keeps their differences.
func (s *Scheduler) divergenceStops(ctx context.Context, c state.Chunk, it item, j job) bool {
	if s.cfg.Scrub == nil || len(j.nodes) == 0 || c.Coded() {
		return false
	}
	return s.cfg.Scrub.Precheck(ctx, c, !j.unlocked) && it.isMove() && !s.lacksReplicas(c)
}

// inPlace is a job that adds no member. A later scan retries it after a failure.
func (s *Scheduler) inPlace(c state.Chunk, what string, run func(context.Context, state.Chunk) error) job {
	return job{run: func(ctx context.Context) int {
		if err := run(ctx, c); err != nil {
			s.cfg.Log.Info(what+" failed; it will be retried", "chunk", c.ID, "version", c.Version, "error", err)
		}
		return 0
	}}
}

func (s *Scheduler) repairJob(c state.Chunk, it item) job {
	p := s.Plan(c)
	switch {
	case len(p.Resync) > 0:
		return s.inPlace(c, "resync of lagging replicas", s.cfg.Chains.CatchUp)
	case len(p.Patch) > 0:
		return job{run: func(ctx context.Context) int { s.cfg.Chains.Patch(ctx, c, p.Patch); return 0 }}
	case !p.Needed() || s.cfg.InSafeMode():
		return job{}
	case p.Fence:
		return s.inPlace(c, "resync after a broken write", s.cfg.Chains.Fence)
	}
	sources := s.queue.byLoad(p.Sources)
	if s.queue.isBusy(sources[0]) {
		return job{blocked: true}
	}
	targets := s.place(c, it, p.Keep, p.Refill, len(p.Refill)+p.Add)
	if len(targets) == 0 {
		return job{blocked: true}
	}
	if j, ok := s.measureJob(c, it, targets); ok {
		return j
	}
	if p.Rescue {
		return s.rescueJob(c, it, targets)
	}
	if j, ok := s.precopyJob(c, it, sources, targets); ok {
		return j
	}
	return job{nodes: slices.Concat(sources[:1], targets), targets: targets, bytes: it.bytes, run: func(ctx context.Context) int {
		targets := s.withoutNewer(c, targets)
		copies := s.repair(ctx, c, it, p.Keep, sources, targets)
		if copies > 0 && copies == len(targets) && !it.hot { // after a failure it stays hot, which paces the retries
			s.cfg.Nodes.Cool(c.ID)
		}
		return copies
	}}
}

// rescueJob copies a chunk that is left only on failed disks.
func (s *Scheduler) rescueJob(c state.Chunk, it item, targets []proto.NodeID) job {
	source, ok := s.assess(c).Stranded()
	if !ok {
		return job{}
	}
	return job{nodes: append(health.Without(targets, source.Node), source.Node), targets: targets, bytes: it.bytes, run: func(ctx context.Context) int {
		copies, err := s.cfg.Chains.Rescue(ctx, c, source, s.withoutNewer(c, targets), s.copyRate(it.hot))
		if err != nil {
			s.cfg.Log.Warn("rescue from a failed disk failed", "chunk", c.ID, "error", err)
		}
		s.rescues.Record(c.ID, copies > 0, s.cfg.Now())
		return copies
	}}
}

// repair copies a chunk to targets, and drops the members that are neither those nor in keep.
//
// A sole source may be lost during the copy, and the absent members may return (G7). They count only
// in the chain and at most one version behind. So they stay until the copy is done, and members
// that an earlier attempt has left without a replica get theirs at the same version. No write is
// acknowledged at that version before they have it.
func (s *Scheduler) repair(ctx context.Context, c state.Chunk, it item, keep, sources, targets []proto.NodeID) (copies int) {
	var absent []proto.NodeID
	if len(sources) == 1 {
		absent = health.Filter(c.Chain, func(node proto.NodeID) bool {
			return !s.cfg.Nodes.Connected(node) || s.cfg.Nodes.Holds(node, c).Offline()
		})
	}
	if len(absent) > 0 {
		empty := health.Filter(targets, func(node proto.NodeID) bool {
			return slices.Contains(c.Chain, node) && !health.UpToDate(s.cfg.Nodes.Holds(node, c), c)
		})
		if copies = len(empty) - len(s.cfg.Commands.Copy(ctx, empty, c, sources, s.copyRate(it.hot))); copies > 0 || len(empty) == len(targets) {
			return copies
		}
	}
	members := slices.Concat(keep, targets)
	if len(targets) == 0 || len(members) < min(int(c.Policy.MinReplicas), len(c.Chain)) {
		return 0
	}
	if !s.cfg.Chains.VerifySoleSource(ctx, c, sources) {
		return 0
	}
	absent = health.Without(absent, members...)
	absent = absent[:min(len(absent), max(0, health.MaxReplicas-len(members)))]
	c, copies = s.extend(ctx, c, it, slices.Concat(members, absent), sources, targets, chain.Repair)
	if len(absent) > 0 && copies == len(targets) {
		defer s.cfg.Chains.BeginChange(c.ID)()
		if next, ok := s.setChain(c, members, chain.Repair); ok {
			s.cfg.Chains.Advance(ctx, next, slices.Concat(sources, targets))
		}
	}
	return copies
}

func (s *Scheduler) moveJob(c state.Chunk, it item) job {
	if it.materialize && !c.Committed {
		return s.inPlace(c, "move of an uncommitted chunk", s.materialize)
	}
	topology := s.cfg.Nodes.Topology()
	p := s.planLeaving(topology, c, it.from)
	if it.relocate {
		c = s.boundNow(topology, c)
		p = s.planRelocation(topology.KeepingReserve(), c, it.bytes)
	}
	if !p.Needed() || s.cfg.InSafeMode() {
		return job{}
	}
	p.Add = min(p.Add, health.MaxReplicas-len(p.Keep)-len(p.Leaving))
	sources := s.queue.byLoad(slices.Concat(p.Keep, p.Leaving))
	verifies := p.Add == 0 && len(p.Keep) == 1 // which reads as much as a copy does
	if verifies {
		sources = p.Keep
	}
	if (p.Add > 0 || verifies) && s.queue.isBusy(sources[0]) {
		return job{blocked: true}
	}
	targets := s.place(c, it, p.Keep, p.Refill, p.Add)
	if p.Add > 0 && len(targets) == 0 {
		return job{blocked: true}
	}
	if !permitsMove(topology, rule(c), it, p, targets) {
		return job{}
	}
	if j, ok := s.measureJob(c, it, targets); ok {
		return j
	}
	nodes := slices.Concat(sources[:1], targets)
	if j, ok := s.precopyJob(c, it, sources, targets); ok {
		if it.relocate { // it counts as a failure until the move is done, so that a bad target is tried rarely
			s.relocations.Record(c.ID, false, s.cfg.Now())
		}
		j.nodes = nodes
		return j
	}
	return job{nodes: nodes, targets: targets, bytes: it.bytes, run: func(ctx context.Context) int {
		copies := s.move(ctx, c, it, p, targets)
		if it.relocate {
			s.relocations.Record(c.ID, copies == len(targets), s.cfg.Now())
		}
		return copies
	}}
}

// materialize waits for the file's lease first. Its holder commits what it has written, which may
// otherwise have been lost in a power failure of all members.
func (s *Scheduler) materialize(ctx context.Context, c state.Chunk) error {
	if unleased := s.cfg.Recall([]proto.InodeID{c.Inode}); len(unleased) == 0 {
		return nil
	}
	return s.cfg.Chains.Materialize(ctx, c)
}

// precopyJob is the first pass for a hot chunk. It covers the targets that hold nothing and are
// outside the chain, where the previous version would make them look merely lagging.
func (s *Scheduler) precopyJob(c state.Chunk, it item, sources, targets []proto.NodeID) (j job, ok bool) {
	if !it.hot || c.Version <= health.FirstVersion {
		return job{}, false
	}
	empty := health.Filter(health.Without(targets, c.Chain...), func(node proto.NodeID) bool {
		return s.cfg.Nodes.Holds(node, c).Version == 0
	})
	return job{nodes: slices.Concat(sources[:1], empty), targets: empty, bytes: it.bytes, unlocked: true, run: func(ctx context.Context) int {
		failed := s.cfg.Commands.Precopy(ctx, empty, c, sources, s.copyRate(false))
		s.cfg.Log.Debug("chunk pre-copied", "chunk", c.ID, "version", c.Version, "to", empty, "failed", failed)
		syncx.Notify(s.cfg.Wake)
		return 0
	}}, len(empty) > 0
}

// move adds the targets to the chain and then drops the leaving members. Those with slow disks are
// not waited for: they lag one version behind until they leave.
func (s *Scheduler) move(ctx context.Context, c state.Chunk, it item, p health.MovePlan, targets []proto.NodeID) (copies int) {
	defer s.cfg.Chains.BeginChange(c.ID)()
	if len(targets) > 0 {
		joining := s.withoutNewer(c, targets)
		members := slices.Concat(health.Filter(c.Chain, func(node proto.NodeID) bool {
			return slices.Contains(p.Keep, node) || slices.Contains(p.Leaving, node)
		}), joining)
		if len(joining) == 0 || len(members) > health.MaxReplicas {
			return 0
		}
		if c, copies = s.extend(ctx, c, it, members, s.queue.byLoad(p.Sources()), joining, chain.Move); copies < len(targets) {
			return copies
		}
	}
	stay := slices.Concat(p.Keep, targets)
	if len(stay) < replicas(c) {
		if len(stay)+len(p.Leaving) < health.MaxReplicas {
			return copies // the old members leave once there are enough new ones
		}
		stay = append(stay, p.Leaving[1:]...) // a full chain must make room for the next copy
	}
	if len(targets) == 0 && !s.cfg.Chains.VerifySoleSource(ctx, c, stay) {
		return 0
	}
	if next, ok := s.setChain(c, stay, chain.Move); ok {
		s.cfg.Chains.Advance(ctx, next, stay)
	}
	return copies
}

// extend logs members as the next chain, resyncs the sources and copies from them to the targets.
func (s *Scheduler) extend(ctx context.Context, c state.Chunk, it item, members, sources, targets []proto.NodeID, why chain.Reason) (next state.Chunk, copies int) {
	if it.small && background.Is(ctx) { // so many run at once that opening their files must be paced
		able := s.cfg.Chains.Health(c).Select(func(m registry.Member) bool { return m.Registered && slices.Contains(sources, m.Node) })
		var failed []proto.NodeID
		s.small.after(ctx, func() { failed = s.cfg.Commands.Prepare(ctx, able, c) })
		if len(failed) > 0 {
			return c, 0
		}
	}
	next, ok := s.setChain(c, members, why)
	if !ok || len(s.cfg.Chains.Advance(ctx, next, sources)) > 0 {
		return next, 0
	}
	failed := s.cfg.Commands.Copy(ctx, targets, next, sources, s.copyRate(it.hot))
	s.cfg.Log.Debug("chunk copied", "chunk", c.ID, "version", next.Version, "chain", next.Chain, "to", targets, "failed", failed)
	return next, len(targets) - len(failed)
}

func (s *Scheduler) setChain(c state.Chunk, members []proto.NodeID, why chain.Reason) (state.Chunk, bool) {
	next, err := s.cfg.Chains.Set(c, members, why)
	if err != nil {
		s.cfg.Log.Warn(string(why)+" failed", "chunk", c.ID, "error", err)
	}
	return next, err == nil
}

// copyRate is one stream's share of the rate, or all of it if writers are waiting.
func (s *Scheduler) copyRate(writersWait bool) uint64 {
	if s.cfg.Rate == 0 || writersWait {
		return s.cfg.Rate
	}
	return max(1, s.cfg.Rate/uint64(s.cfg.Streams))
}

// place chooses the targets of a copy, preferring members without a replica.
func (s *Scheduler) place(c state.Chunk, it item, keep, refill []proto.NodeID, want int) []proto.NodeID {
	if it.usesReserve { // for no more than the shortest chain that has a second copy
		want = min(want, max(1, int(c.Policy.MinReplicas)-len(keep)))
	}
	req := s.copies(c, it, keep, refill, want)
	req.HasRelatives, req.Relatives = it.family != state.Family{}, s.holdersOfRelatives(it)
	return s.cfg.Nodes.PlaceCopies(req)
}

func (s *Scheduler) copies(c state.Chunk, it item, keep, refill []proto.NodeID, want int) registry.Copies {
	return registry.Copies{
		Rule: ruleBeside(c, keep), Chunk: c.ID, Bytes: it.bytes, Want: want, Keep: keep, Prefer: refill, Busy: s.queue.isBusy, CanWait: it.leaving && !it.degraded,
		Allowed: func(node proto.NodeID) bool {
			return slices.Contains(refill, node) || !slices.Contains(c.Chain, node) && (it.from == 0 || slices.Contains(it.to, node))
		},
		UsesReserve: it.usesReserve,
	}
}

// withoutNewer drops the targets whose replica is newer than the log: it may hold later writes.
func (s *Scheduler) withoutNewer(c state.Chunk, targets []proto.NodeID) []proto.NodeID {
	return health.Filter(targets, func(node proto.NodeID) bool {
		held := s.cfg.Nodes.Holds(node, c).Version
		if held > c.Version {
			s.cfg.Log.ErrorContext(event.Says("{node} has version {has} of chunk {chunk}, and the log has {version}"),
				"not overwriting a replica that is newer than the log", "chunk", c.ID, "version", c.Version, "node", node, "has", held)
		}
		return held <= c.Version
	})
}
