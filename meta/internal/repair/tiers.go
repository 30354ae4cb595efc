package repair

import (
	"slices"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// A chunk with a tiered policy belongs on the tier where it is (registry.ChunkRule), and all other
// work keeps it there. It changes tiers by a relocation under the other tier's rule:
//
//   - Down, once it has been idle for the policy's time. One that wants shards is encoded instead.
//   - Up, within half that time of a write that this term has committed.
//
// Both need evidence, and they exclude each other. What a failover forgets therefore only delays a
// move, and no chunk returns to a tier without a write in between. A move starts only if the tier
// can take all replicas.

// maxWritten bounds writeTimes. A chunk that drops out moves up at its next write.
const maxWritten = 1 << 16

// writeTimes has the last commit of the chunks that were then not on their fast tier.
type writeTimes = lru.Cache[proto.ChunkID, time.Time]

func newWriteTimes() *writeTimes {
	written, _ := lru.New[proto.ChunkID, time.Time](maxWritten) // the size is positive
	return written
}

// ruleBeside is the rule for further copies of a chunk. The fast tier is small, so it takes a cold
// chunk only to give it a second replica.
func ruleBeside(c state.Chunk, keep []proto.NodeID) registry.Rule {
	rule := registry.ChunkRule(c)
	if c.Tier == state.Cold && len(keep) > 1 {
		rule.Fallback = ""
	}
	return rule
}

// NoteWrites records the chunks of a commit that may have to move up. It runs inside Apply.
func (s *Scheduler) NoteWrites(st *state.State, commit *state.Commit) {
	if p, _ := st.PolicyOf(commit.Inode); !p.Tiered() {
		return
	}
	var c state.Chunk
	for _, id := range commit.Chunks {
		if st.ChunkInto(id, &c) && c.Tier > state.Fast {
			s.written.Add(id, s.cfg.Now())
			s.survey.changes.add(id.Slot())
		}
	}
}

func (s *Scheduler) recentlyWritten(id proto.ChunkID, p proto.Policy) bool {
	at, ok := s.written.Peek(id)
	return ok && s.cfg.Now().Sub(at) < p.After/2
}

// restsOnColdTier reports whether the chain that is being visited is well placed, and time alone
// will not move it. Chunkservers with both labels must suit the fast tier's rule too.
func (sc *scan) restsOnColdTier(id proto.ChunkID, p proto.Policy) bool {
	t, fast := sc.topology, registry.ReplicaRule(p.FastTier())
	return !t.Misplaced(sc.chain, registry.ReplicaRule(p.ColdTier())) && !(t.Labeled(sc.chain, fast) && t.Misplaced(sc.chain, fast)) &&
		!sc.recentlyWritten(id, p)
}

// dueTier returns the tier that a committed chunk with a chain is to move to, or Untiered. ready
// says that the tier can take it now. Call it inside Store.Read.
func (s *Scheduler) dueTier(t *registry.Topology, st *state.State, c state.Chunk) (to state.Tier, ready bool) {
	if !c.Policy.Tiered() || !c.Committed || c.Coded() {
		return state.Untiered, false
	}
	fast, cold := c.Policy.FastTier(), c.Policy.ColdTier().Replicated()
	isOn := func(tier proto.Policy) bool { // surplus members count, or a trim might undo a move
		return !slices.ContainsFunc(c.Chain, func(node proto.NodeID) bool { return !t.Offers(node, tier.Label) })
	}
	if s.recentlyWritten(c.ID, c.Policy) {
		if !isOn(fast) && t.TierLacks(fast, s.chunkSize) == "" { // else it is where it should be
			return state.Fast, true
		}
	} else if !isOn(cold) && !s.wantsShards(st, c) && s.cfg.Coding.IsIdle(st, c) {
		return state.Cold, t.TierLacks(cold, s.chunkSize) == ""
	}
	return state.Untiered, false
}

func (s *Scheduler) changesTier(t *registry.Topology, st *state.State, c state.Chunk) bool {
	to, _ := s.dueTier(t, st, c)
	return to != state.Untiered
}

// bound returns a chunk as if it were on the tier that it can move to now, which makes it misplaced.
// If there is none, it returns the chunk as it is.
func (s *Scheduler) bound(t *registry.Topology, st *state.State, c state.Chunk) state.Chunk {
	if to, ready := s.dueTier(t, st, c); ready {
		c.Tier = to
	}
	return c
}

// boundNow is bound for a job that is about to start. The chunk may have been written since the scan.
func (s *Scheduler) boundNow(t *registry.Topology, c state.Chunk) state.Chunk {
	if c.Policy.Tiered() {
		s.cfg.Store.Read(func(st *state.State) { c = s.bound(t, st, c) })
	}
	return c
}
