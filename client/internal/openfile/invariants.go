package openfile

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/proto"
)

// checkLeased precedes the buffering of a write that has pinned a lease. Only the end of the session can
// take that away, and then the write starts again.
func (i *Inode) checkLeased(ctx context.Context) {
	if i.Cache.Enabled() && !i.Cache.HoldsExclusive(i.id) && !i.hasRangeLease() && session.Check(ctx) == nil {
		invariant.Fail("%s gets dirty data without a write lease", i.name())
	}
}

// checkSendable precedes a frame. i.mu is held.
func (st *stream) checkSendable() {
	if st.loc.Shared {
		invariant.Fail("a frame goes to %s, which is reflinked", st.subject())
	}
	before := st.ackedSeq
	if st.next > 0 {
		before = st.queue[st.next-1].seq
	}
	if seq := st.queue[st.next].seq; seq <= before {
		invariant.Fail("extent %d goes to %s after extent %d", seq, st.subject(), before)
	}
}

// checkAcknowledged verifies that a commit names only chunks with acknowledged data. i.mu is held.
func (p *plan) checkAcknowledged() {
	for _, st := range p.streams {
		if st.loc.Chunk == 0 || st.ackedSeq <= st.discardedSeq {
			invariant.Fail("a commit names %s, whose chain has acknowledged nothing", st.subject())
		}
	}
}

// HasDirtyData implements metacache.Files. It leaves out files that are gone or have no name, whose
// writers may have no lease.
func (t *Table) HasDirtyData(id proto.InodeID) (dirty bool) {
	t.update(id, func(i *Inode) { dirty = i.lost == nil && i.attr.Nlink > 0 && i.anyStream((*stream).isDirty) })
	return dirty
}
