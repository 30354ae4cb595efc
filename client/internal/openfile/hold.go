package openfile

import (
	"slices"
	"sort"
	"time"
)

// A program that has returned to a part of a file will probably do so again. So a write among the
// uncommitted writes before it is held back, and later ones merge into it, as in a page cache. Other
// writes are sent while the program goes on, which keeps appends in order and a stream moving.
//
// A stream's held extents are sorted, and overlap neither each other nor the one that is being filled.
// They are newer than its queue. A write within a piece is never divided among extents.

// holdTime is well below the age at which a write must survive its client.
const holdTime = 2 * time.Second

// heldWithin returns the bounds of the held extents that overlap a range of the chunk.
func (st *stream) heldWithin(off, end int64) (first, limit int) {
	first = sort.Search(len(st.held), func(k int) bool { return st.held[k].end() > off })
	for limit = first; limit < len(st.held) && st.held[limit].off < end; {
		limit++
	}
	return first, limit
}

// sealHeld queues the held extents that overlap a range, and reports whether there were any. The caller
// schedules the stream.
func (st *stream) sealHeld(off, end int64) bool {
	first, limit := st.heldWithin(off, end)
	for _, e := range st.held[first:limit] {
		st.enqueue(e)
	}
	st.held = slices.Delete(st.held, first, limit)
	return first < limit
}

// hold puts a write within one piece into a held extent, if it should be held and there is memory to
// spare. i.mu is held.
func (i *Inode) hold(p []byte, off int64) bool {
	index, at, n := uint64(off/i.chunkSize), off%i.chunkSize, int64(len(p))
	if off < i.modified.Start || off+n > min(i.modified.End, i.size()) {
		return false
	}
	st := i.stream(index)
	if st.filling != nil && st.filling.overlaps(at, n) {
		return false
	}
	piece := pieceEnd(at) - pieceSize
	first, limit := st.heldWithin(max(at-1, piece), min(at+n+1, piece+pieceSize)) // adjacent ones too
	merged, start, end := st.held[first:limit], at, at+n
	if len(merged) > 0 {
		start, end = min(start, merged[0].off), max(end, merged[len(merged)-1].end())
	}
	var e *extent
	if len(merged) > 0 && merged[0].off == start && merged[0].fits(end) {
		e = merged[0]
	} else if size := bufferSize(end - start); i.table.dirty.TryAcquireSpare(&i.account, int64(size)) {
		e = newExtent(start, size)
		if start < at {
			e.put(merged[0].buf[:at-start], start)
		}
	} else {
		return false
	}
	e.put(p, at)
	for _, old := range merged {
		if old != e {
			if old.end() > at+n {
				e.put(old.buf[at+n-old.off:old.n], at+n)
			}
			i.free(old)
		}
	}
	st.held = slices.Replace(st.held, first, limit, e)
	if i.noteWrite(p, off); !i.holdArmed {
		i.holdArmed = true
		time.AfterFunc(holdTime, func() {
			i.mu.Lock()
			defer i.mu.Unlock()
			i.holdArmed = false
			i.sealAll(false, false)
		})
	}
	return true
}
