package repair

import (
	"cmp"
	"context"
	"slices"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/distrifs/distrifs/meta/internal/coding"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// The chunks of a state.Family are relatives. On a disk with reflinks they share most blocks, so
// that all together take little more space than one. To keep it so:
//
//   - A copy goes to a chunkserver that has a relative, and its command names the nearest ones,
//     with which the new replica then shares its blocks. Relatives are copied one after the other.
//   - Rebalancing moves all relatives on a chunkserver to one target, or none of them.
//   - Relatives are not encoded while their shards would take more space than one set of replicas.
//
// None of this matters for safety, and none of it happens unless a disk has reflinks.

const maxKnownFamilies = 1 << 18

// knownFamilies has the families that only a state.FamilyWalk can find.
type knownFamilies = lru.Cache[proto.ChunkID, state.Family]

func newKnownFamilies() *knownFamilies {
	known, _ := lru.New[proto.ChunkID, state.Family](maxKnownFamilies) // the size is positive
	return known
}

// family is a state.Family with its chunks.
type family struct {
	state.Family
	chunks []proto.ChunkID // the oldest first
	at     int             // where the chunk is that it was found by
}

// probableFamily may be wrong for a chunk that has left its file. Call it inside Store.Read.
func (s *Scheduler) probableFamily(st *state.State, c state.Chunk) state.Family {
	if !st.HasVersions() || c.IsShard() || c.Coded() {
		return state.Family{}
	}
	known, _ := s.families.Get(c.ID)
	return cmp.Or(known, st.FamilyHint(c))
}

// familyOf returns false if a chunk's family is unknown. Call it inside Store.Read.
func (s *Scheduler) familyOf(st *state.State, c state.Chunk) (f family, ok bool) {
	f.Family = s.probableFamily(st, c)
	st.EachInFamily(f.Family, func(id proto.ChunkID) bool {
		f.chunks = append(f.chunks, id)
		return true
	})
	if !c.Committed && len(f.chunks) > 0 { // a clone that is being made
		f.chunks = append(f.chunks, c.ID)
	}
	f.at = slices.Index(f.chunks, c.ID)
	return f, f.at >= 0
}

// lookUp returns the family of a chunk, without chunks if that is unknown.
func (s *Scheduler) lookUp(id proto.ChunkID) (c state.Chunk, f family) {
	s.cfg.Store.Read(func(st *state.State) {
		var ok bool
		if c, ok = st.Chunk(id); ok {
			f, ok = s.familyOf(st, c)
		}
		if !ok {
			f = family{}
		}
	})
	return c, f
}

// findFamilies sets the family of the items that have relatives.
func (s *Scheduler) findFamilies(ctx context.Context, items []item) {
	if len(items) == 0 || len(s.cfg.Nodes.WithReflinks()) == 0 {
		return
	}
	unknown := map[proto.ChunkID]*item{}
	find := func(it *item) {
		c, f := s.lookUp(it.chunk)
		if len(f.chunks) > 1 {
			it.family = f.Family
		} else if len(f.chunks) == 0 && c.References > 0 && !c.Coded() {
			unknown[it.chunk] = it
		}
	}
	for i := range items {
		find(&items[i])
	}
	var walk state.FamilyWalk
	var found []*item
	for done := false; len(unknown) > 0 && !done && ctx.Err() == nil; {
		s.cfg.Store.Read(func(st *state.State) {
			done = walk.Step(st, func(id proto.ChunkID, f state.Family) {
				if it := unknown[id]; it != nil {
					s.families.Add(id, f)
					found = append(found, it)
					delete(unknown, id)
				}
			})
		})
	}
	for _, it := range found {
		find(it)
	}
}

// sides returns the older and the newer relatives, each with the nearest first.
func (f family) sides() [2][]proto.ChunkID {
	if len(f.chunks) == 0 {
		return [2][]proto.ChunkID{}
	}
	older := slices.Clone(f.chunks[:f.at])
	slices.Reverse(older)
	return [2][]proto.ChunkID{older, f.chunks[f.at+1:]}
}

// holds reports whether a chunkserver has a replica of a chunk that is meant to stay there.
func (s *Scheduler) holds(node proto.NodeID, id proto.ChunkID) bool {
	c, _ := s.cfg.Store.Chunk(id)
	if !slices.Contains(c.Chain, node) {
		return false
	}
	held := s.cfg.Nodes.Holds(node, c)
	return held.Reusable() && held.Sound()
}

// Relatives returns the nearest older and newer relatives of a chunk that a chunkserver has.
func (s *Scheduler) Relatives(id proto.ChunkID, node proto.NodeID) (relatives []uint64) {
	_, f := s.lookUp(id)
	for _, side := range f.sides() {
		if i := slices.IndexFunc(side, func(other proto.ChunkID) bool { return other != id && s.holds(node, other) }); i >= 0 {
			relatives = append(relatives, uint64(side[i]))
		}
	}
	return relatives
}

// holdersOfRelatives lists the chunkservers on which a copy of the item would share its blocks.
func (s *Scheduler) holdersOfRelatives(it item) (nodes []proto.NodeID) {
	if it.family == (state.Family{}) {
		return nil
	}
	_, f := s.lookUp(it.chunk)
	sharing := s.cfg.Nodes.WithReflinks()
	s.cfg.Store.Read(func(st *state.State) {
		var c state.Chunk
		for _, id := range f.chunks {
			if id == it.chunk || !st.ChunkInto(id, &c) {
				continue
			}
			for _, node := range c.Chain {
				if !slices.Contains(nodes, node) && slices.Contains(sharing, node) && s.cfg.Nodes.Holds(node, c).Reusable() {
					nodes = append(nodes, node)
				}
			}
		}
	})
	return nodes
}

// wantsShards is State.WantsShards, except for a chunk that takes less space as it is, because it
// shares the blocks of its replicas with its relatives. Call it inside Store.Read.
func (s *Scheduler) wantsShards(st *state.State, c state.Chunk) bool {
	if !st.WantsShards(c) {
		return false
	}
	f := s.probableFamily(st, c)
	if f == (state.Family{}) || !s.cfg.Nodes.HaveReflinks(c.Chain) {
		return true
	}
	p, together := c.Policy, 0
	cheaper := func() bool { return together*int(p.Data+p.Parity) <= int(p.Replicas)*int(p.Data) }
	st.EachInFamily(f, func(id proto.ChunkID) bool {
		other, _ := st.Chunk(id)
		if slices.ContainsFunc(other.Chain, func(node proto.NodeID) bool { return slices.Contains(c.Chain, node) }) {
			together++
		}
		return together < 2 || cheaper()
	})
	return together < 2 || cheaper()
}

// keepsReplicas reports whether an item would encode a chunk against wantsShards. Its family may
// have been found only since the scan examined it.
func (s *Scheduler) keepsReplicas(c state.Chunk, it item) (keeps bool) {
	if it.task == coding.Encode {
		s.cfg.Store.Read(func(st *state.State) { keeps = !s.wantsShards(st, c) })
	}
	return keeps
}
