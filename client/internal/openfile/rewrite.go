package openfile

// A write to bytes that still wait to be sent replaces them, as in a page cache. A program that
// rewrites a range faster than the network carries it then costs one transfer, not one for each write.

// maxRewriteSearch bounds the extents that one write looks at. Small random writes leave many in each
// piece and seldom repeat, so a longer search would only slow them.
const maxRewriteSearch = 8

// backlog finds a stream's sealed extents by piece. It has the newest of each, and extent.older links
// the others. It is nil until an extent has to wait; those that it lacks are older than all it has.
type backlog map[int64]*extent

// noteWaiting precedes the queueing of an extent.
func (st *stream) noteWaiting(e *extent) {
	switch {
	case e.buf == nil: // zeros may cover many pieces
		st.backlog = nil
		return
	case st.backlog == nil && st.next == len(st.queue):
		return
	case st.backlog == nil:
		st.backlog = backlog{}
	}
	piece := e.off / pieceSize
	e.older, st.backlog[piece] = st.backlog[piece], e
}

// remove precedes the sending of an extent, which must not change from then on. The older ones have
// been sent before it.
func (b backlog) remove(e *extent) {
	if e.sent, e.older = true, nil; b[e.off/pieceSize] == e {
		delete(b, e.off/pieceSize)
	}
}

// rewritable returns the unsent extent that has the newest bytes of a whole range, or nil. The range
// lies within one piece. st may be nil.
func (st *stream) rewritable(off, n int64) *extent {
	if st == nil || st.backlog == nil || st.filling != nil && st.filling.overlaps(off, n) {
		return nil
	}
	if first, limit := st.heldWithin(off, off+n); first < limit {
		return nil
	}
	e := st.backlog[off/pieceSize]
	for range maxRewriteSearch {
		switch {
		case e == nil || e.sent || e.buf == nil: // without a buffer, it was dropped
			return nil
		case e.covers(off, n):
			return e
		case e.overlaps(off, n):
			return nil
		}
		e = e.older
	}
	return nil
}

// rewrite puts a write within one piece into an unsent or held extent, if it can. Otherwise the held
// extents that it overlaps are sealed, to precede it. i.mu is held.
func (i *Inode) rewrite(p []byte, off int64) bool {
	index, at, n := uint64(off/i.chunkSize), off%i.chunkSize, int64(len(p))
	if e := i.streams[index].rewritable(at, n); e != nil {
		e.put(p, at)
		i.noteWrite(p, off)
		return true
	}
	if i.hold(p, off) {
		return true
	}
	if st := i.streams[index]; st != nil {
		st.sealHeld(at, at+n)
		st.schedule()
	}
	return false
}
