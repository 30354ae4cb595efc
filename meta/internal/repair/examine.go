package repair

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/meta/internal/coding"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// scan is the state of one series of visits to regions.
type scan struct {
	*Scheduler
	conditions
	topology    *registry.Topology
	coding      *coding.Scan
	regions     uint32 // in the table
	gap, gapEnd uint32 // the regions in which its gap begins and ends
	effort      int    // so far

	found    map[uint32][]item // the work in each visited region
	reserved []proto.InodeID   // reserved inodes whose chunks are badly placed
	starved  bool              // some chunk only waits for space

	// These describe the region that is being visited.
	outlines      []state.Outline
	regular       []bool
	chain         []proto.NodeID
	findings      findings
	missingShared []proto.ChunkID
	items         []item
}

// examineRegion counts the chunks of a region, and finds the work on them.
func (sc *scan) examineRegion(st *state.State, region uint32) {
	sc.outlines = state.OutlinesOf(st).Append(sc.outlines[:0], region*regionSlots, regionSlots)
	state.OutlinesOf(st).AddPolicies(sc.outlines)
	sc.regular = sc.cfg.Nodes.Sift(sc.regular[:0], sc.topology, sc.outlines)
	var number uint32
	policy, _ := st.PolicyByNumber(number)
	placement := registry.ReplicaRule(policy)
	for i := range sc.outlines {
		o := &sc.outlines[i]
		if o.IsShard {
			continue
		}
		if o.Policy != number {
			number = o.Policy
			policy, _ = st.PolicyByNumber(number)
			placement = registry.ReplicaRule(policy)
		}
		if o.Committed {
			sc.findings.add(chunksOfPolicy, number, 1)
		}
		sc.chain = o.AppendChain(sc.chain[:0])
		regular := sc.regular[i] && (!o.Committed || len(sc.chain) >= placement.Copies)
		settled := regular && (len(sc.chain) == placement.Copies || !o.Committed && len(sc.chain) > placement.Copies)
		if o.Committed && policy.Tiered() {
			settled = settled && sc.restsOnColdTier(o.ID, policy)
		} else {
			settled = settled && !sc.topology.Misplaced(sc.chain, placement)
		}
		if o.Committed && (o.MayHaveShards || policy.Coded()) {
			sc.effort += codingEffort
			if c, _ := st.Chunk(o.ID); c.Coded() {
				regular = sc.cfg.Nodes.ShardsRegular(sc.topology, c)
				settled = regular && c.HasPolicyShards() && !sc.topology.Misplaced(c.Coding.Nodes(), coding.Rule(c))
			} else {
				settled = settled && c.Coding == nil && !st.WantsShards(c)
			}
		}
		if !settled || o.Changed {
			sc.examineUnsettled(st, o, regular)
		}
	}
}

// examineUnsettled handles a chunk that may have a verdict other than Meets, or may need work now or
// as time passes. No other chunk is examined, so examineRegion must send every such chunk here.
func (sc *scan) examineUnsettled(st *state.State, o *state.Outline, regular bool) {
	if sc.effort += examineEffort; regular {
		sc.findings.add(awaitingChunks, 0, 1)
	} else {
		sc.findings.add(irregularChunks, 0, 1)
	}
	c, _ := st.Chunk(o.ID)
	it, ok := sc.examine(st, c, o.Policy)
	if !ok || sc.holdsBack(st, c, it) {
		return
	}
	sc.items = append(sc.items, it)
	sc.findings.add(workOfRank, uint32(it.rank()), 1)
	if sc.findings.add(workBytes, 0, it.bytes); it.onlyMoves() {
		sc.findings.add(workMoves, 0, 1)
	}
}

// examine decides whether a chunk needs a job that can start now.
//
// An uncommitted chunk on a leaving chunkserver is counted, because a client may write it at any
// time. How it leaves depends on its file:
//
//   - If no client has the file open, the reaper drops the chunk.
//   - If the inode is only reserved, its lease is recalled. The client then returns the inode or
//     has already made a file of it. This also happens for chunkservers that are dead or in
//     maintenance, which writers would otherwise discover one by one, and for a chain that was
//     placed while too few were available, or before a disk became slow.
//   - Otherwise it moves like a committed chunk, once every member has a replica.
func (sc *scan) examine(st *state.State, c state.Chunk, policy uint32) (it item, ok bool) {
	nodes := sc.cfg.Nodes
	it = item{chunk: c.ID, good: nodes.Good(c)}
	verdict := sc.count(st, c, policy, it.good)
	it.short, it.degraded = verdict == Short, it.good < replicas(c) && (verdict == Degraded || verdict == Short)
	counted := false
	if sc.anyLeaving {
		var movable bool
		counted, movable = sc.countLeaving(c)
		it.leaving = movable && sc.canLeave(sc.topology, c)
	}
	if c.Coding != nil || c.Policy.Coded() {
		if coded, ok := sc.examineCoding(st, c); ok || c.Coded() {
			return coded, ok
		}
	}
	if !c.Committed {
		if st.Reserved(c.Inode) {
			if !nodes.Stay(c.Chain) || sc.topology.Relocatable(c.Chain, rule(c), 0) > 0 || sc.couldBeLonger(c) || sc.couldBeFaster(c) {
				sc.reserved = append(sc.reserved, c.Inode)
			}
			return it, false
		}
		if !counted || !sc.cfg.IsOpen(c.Inode) || sc.survey.hot.postpone(c.ID) {
			return it, false
		}
		it.materialize, it.leaving = !it.leaving, true
	}
	if it.good >= replicas(c) && !it.leaving {
		if verdict != Meets {
			c = sc.bound(sc.topology, st, c)
		}
		// A surplus member that lags is resynced first, because no move starts until then.
		it.relocate = (verdict != Meets || len(c.Chain) > replicas(c)) && sc.needsRelocation(sc.topology, st, c)
		if !it.relocate && it.good == len(c.Chain) {
			return it, false
		}
	}
	if sc.queue.isActive(c.ID) {
		sc.survey.hot.carryOver(c.ID)
		return it, false
	}
	copies := true
	var p health.RepairPlan
	if !it.isMove() {
		p = sc.Plan(c)
		if verdict == Degraded && len(p.Sources) > 0 && len(p.Resync) == 0 && sc.assess(c).PlanRepair(replicas(c), int(c.Policy.MinReplicas)).Needed() {
			sc.noteStarved(c, p.Keep, sc.Length(st, c))
		}
		it.patch, it.rescue = len(p.Patch) > 0, p.Rescue
		if !p.Needed() || p.Rescue && !sc.rescues.Due(c.ID, sc.cfg.Now()) {
			return it, false
		}
		copies = len(p.Resync)+len(p.Patch) == 0
	}
	if it.bytes = sc.Length(st, c); sc.mayCopy && !sc.admitCopies(&it, c, p) {
		return it, false
	}
	it.hot = nodes.Hot(c.ID)
	if copies && (!sc.mayCopy || it.hot && !it.rescue && sc.survey.hot.postpone(c.ID)) {
		if !it.onlyMoves() {
			sc.findings.add(postponedRepairs, 0, 1)
		}
		return it, false
	}
	return it, true
}

// couldBeLonger reports whether a new chunk would get more members than this one has. It asks what
// places new chunks, because a more hopeful answer would recall the same client in every scan.
func (sc *scan) couldBeLonger(c state.Chunk) bool {
	if len(c.Chain) >= replicas(c) {
		return false
	}
	more, err := sc.cfg.Nodes.Extend(registry.ReplicaRule(c.Policy), c.Chain, 1, 0)
	return err == nil && len(more) > 0
}

// couldBeFaster reports whether a new chunk would avoid a slow member of this one.
func (sc *scan) couldBeFaster(c state.Chunk) bool {
	rule, bytes := registry.ReplicaRule(c.Policy), uint64(0)
	if c.Policy.Tiered() { // new chunks avoid a tier that has less
		bytes = sc.chunkSize
	}
	return slices.ContainsFunc(c.Chain, func(node proto.NodeID) bool {
		return sc.topology.Slow(node) && sc.topology.CanAvoid(node, c.Chain, rule, bytes)
	})
}

// countLeaving counts a chunk for each member that has to give it up. It reports whether there is
// such a member, and whether the replica can be moved rather than repaired. A slow member that
// cannot be avoided is only counted.
func (sc *scan) countLeaving(c state.Chunk) (counted, movable bool) {
	for _, member := range sc.cfg.Nodes.Members(c) {
		if member.Leaving || member.Holds.Failing {
			sc.findings.add(chunksToLeave, uint32(member.Node), 1)
		}
		movable = movable || sc.topology.Leaves(member, c.Chain, rule(c))
		counted = counted || movable || member.Holds.Failing
	}
	return counted, movable
}

// A copy makes the writers of a chunk wait, so it is postponed while the chunk is hot. A file that
// is written constantly, such as a database log, would then never regain its redundancy or leave a
// draining disk. After hotPeriods times Config.Quiet it is therefore copied in two passes: a
// pre-copy while writes continue, and then the blocks that have changed.
const (
	hotPeriods = 2
	maxHot     = 1 << 16 // further chunks are postponed for as long as they are hot
)

// hotChunks records since when each chunk has been postponed.
type hotChunks struct {
	now            time.Time
	limit          time.Duration
	previous, next map[proto.ChunkID]time.Time
}

// forgetOthers forgets the chunks that were not examined since its last call.
func (h *hotChunks) forgetOthers() { h.previous, h.next = h.next, map[proto.ChunkID]time.Time{} }

func (h *hotChunks) since(id proto.ChunkID) (at time.Time, known bool) {
	if at, known = h.next[id]; !known {
		at, known = h.previous[id]
	}
	return at, known
}

// postpone reports whether a hot chunk may wait longer.
func (h *hotChunks) postpone(id proto.ChunkID) bool {
	since, known := h.since(id)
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
	if since, known := h.since(id); known {
		h.next[id] = since
	}
}
