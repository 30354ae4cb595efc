package health

import (
	"slices"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
)

// A member applies a write while it forwards it. If it is cut off then, a snapshot goes ahead without
// it once its lease has ended, and the members downstream refuse the write. Nothing can undo it, so
// that replica must not become the source of the snapshot's chunk.
//
// It is known by being broken or, after a restart, unclean. The members that took part in the
// snapshot are neither: a broken one fails it, and the others have ended their dirty intervals.

// fenced reports whether a chunk may be in a snapshot that was taken under a write fence.
func fenced(c state.Chunk) bool { return c.Shared() && c.Fence != 0 }

// MarkUnfenced precedes Assess. It has the replicas that may hold a refused write rank as
// copies: those for which a better one is at hand, and a lone one while others may return.
func MarkUnfenced(c state.Chunk, members []registry.Member) {
	if !fenced(c) {
		return
	}
	usable := func(m registry.Member) bool {
		return m.Alive && UpToDate(m.Holds, c) && !m.Holds.Corrupt && !m.Holds.IsCopy()
	}
	settled := func(m registry.Member) bool { return usable(m) && m.Holds.Sound() && !m.Holds.Broken }
	whole := func(m registry.Member) bool { return usable(m) && m.Holds.Whole() && !m.Holds.Failing }
	absent := func(m registry.Member) bool { return !m.Connected || !m.Known }
	for i, m := range members {
		if !usable(m) || !m.Holds.Broken && !m.Holds.Unclean {
			continue
		}
		others, downstream := slices.Concat(members[:i], members[i+1:]), members[i+1:]
		alone := !slices.ContainsFunc(others, func(x registry.Member) bool { return x.Alive && UpToDate(x.Holds, c) && !x.Holds.Corrupt })
		if slices.ContainsFunc(others, settled) || slices.ContainsFunc(downstream, whole) || alone && slices.ContainsFunc(downstream, absent) {
			held := &members[i].Holds
			held.Unclean, held.Complete, held.Unfenced = true, false, true
		}
	}
}
