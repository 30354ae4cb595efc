package state

import (
	"cmp"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// Feature level 12 records what the comparison of replicas has found, and how far it has got; see
// package meta/internal/scrub.
//
// Section 66 of a checkpoint has the payload of SetComparison unless it is all zeros. Section 67 has
// that of SetDivergence for each divergence, in order of chunk ids.
const (
	OpSetComparison Op = 152
	OpSetDivergence Op = 153

	sectionComparison  uint8 = 66
	sectionDivergences uint8 = 67
)

// MaxDivergences bounds the recorded divergences. Those of clones are added beyond it, up to twice
// as many.
const MaxDivergences = 1 << 16

// SetComparison records the progress of the comparison, and is also its state.
type SetComparison struct {
	Next       uint32 // the slot at which the current pass continues; 0: there is none
	Due        bool   // there are chunks from before level 12, and no pass has compared all since
	Incomplete bool   // the current pass has skipped a chunk
	Finished   Time
}

func (*SetComparison) Op() Op                     { return OpSetComparison }
func (c *SetComparison) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *SetComparison) fields(f codec) codec {
	return f.u32(&c.Next).flags(&c.Due, &c.Incomplete).time(&c.Finished)
}

func (c *SetComparison) apply(s *State) Result {
	s.comparison = *c
	return Result{}
}

// beginComparison runs when the cluster reaches level 12. Without chunks, none can differ.
func (s *State) beginComparison() {
	s.EachChunk(1, func(Chunk) bool {
		s.comparison.Due = true
		return false
	})
}

// Comparison returns the progress of the comparison.
func (s *State) Comparison() SetComparison { return s.comparison }

func (c *SetDivergence) valid() bool {
	return len(c.Nodes) == len(c.Variants) && len(c.Nodes) <= proto.MaxReplicas
}

// SetDivergence records that the replicas of a chunk differ, and is also that record. Without
// Nodes it removes the record, even of a freed chunk. NotFound: the chunk is freed. NoSpace: there
// are too many records.
type SetDivergence struct {
	Chunk    proto.ChunkID
	Blocks   uint32 // that differ
	Offset   uint32 // of the first of them in the chunk
	Nodes    []proto.NodeID
	Variants []uint32 // for each node, the index of the first one with the same bytes
}

func (*SetDivergence) Op() Op                     { return OpSetDivergence }
func (c *SetDivergence) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *SetDivergence) fields(f codec) codec {
	return listOf(f.chunk(&c.Chunk).u32(&c.Blocks).u32(&c.Offset).chain(&c.Nodes), &c.Variants, 4, codec.u32)
}

func (c *SetDivergence) apply(s *State) Result {
	_, live := s.chunk(c.Chunk)
	_, found := s.divergences.find(c.Chunk)
	switch adds := len(c.Nodes) > 0; {
	case !c.valid():
		return Result{Kind: proto.Invalid}
	case adds && !live:
		return Result{Kind: proto.NotFound}
	case adds && !found && len(s.divergences) >= MaxDivergences:
		return Result{Kind: proto.NoSpace}
	}
	s.divergences = s.divergences.with(*c)
	return Result{}
}

// divergenceList is in order of chunk ids.
type divergenceList []SetDivergence

func (list divergenceList) find(id proto.ChunkID) (int, bool) {
	return slices.BinarySearchFunc(list, id, func(d SetDivergence, id proto.ChunkID) int { return cmp.Compare(d.Chunk, id) })
}

// with returns a new list, because checkpoints and readers share the old one.
func (list divergenceList) with(d SetDivergence) divergenceList {
	i, found := list.find(d.Chunk)
	before, after := list[:i], list[i:]
	if found {
		after = after[1:]
	}
	if len(d.Nodes) == 0 {
		return slices.Concat(before, after)
	}
	return slices.Concat(before, divergenceList{d}, after)
}

// withClone gives a clone the record of its original, because each holder has copied its own replica.
func (list divergenceList) withClone(original, clone proto.ChunkID) divergenceList {
	i, found := list.find(original)
	if !found || len(list) >= 2*MaxDivergences {
		return list
	}
	d := list[i]
	d.Chunk = clone
	return list.with(d)
}

// Divergence returns the record of a chunk.
func (s *State) Divergence(id proto.ChunkID) (SetDivergence, bool) {
	if i, found := s.divergences.find(id); found {
		return s.divergences[i], true
	}
	return SetDivergence{}, false
}

// Divergences returns all records, including those of freed chunks. The caller may keep the slice,
// but must not change it.
func (s *State) Divergences() []SetDivergence { return s.divergences }

func (w *checkpointWriter) comparison(t *tables) {
	w.begin(sectionComparison)
	if t.comparison != (SetComparison{}) {
		w.put = t.comparison.Encode(w.put)
	}
	w.begin(sectionDivergences)
	for i := range t.divergences {
		w.put = t.divergences[i].Encode(w.put)
		w.next()
	}
}

func (l *loader) loadComparison() {
	l.each(sectionComparison, func() {
		c := loadCommand[SetComparison](l)
		l.check(l.comparison == SetComparison{} && *c != SetComparison{}, "a comparison's progress out of range")
		l.comparison = *c
	})
	l.each(sectionDivergences, func() {
		d, n := loadCommand[SetDivergence](l), len(l.divergences)
		inOrder := n == 0 || l.divergences[n-1].Chunk < d.Chunk
		l.check(inOrder && n < 2*MaxDivergences && len(d.Nodes) > 0 && d.valid(), "a divergence out of order or range")
		l.divergences = append(l.divergences, *d)
	})
}
