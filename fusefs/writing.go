package fusefs

import (
	"context"
	"sync"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// writing keeps WRITEs and READs apart. The kernel lets go of a page while it is being
// written; if the page is dropped meanwhile, as a recall has it done, a READ may ask for
// it before the WRITE has come into effect, and leave in the page cache, for longer than
// the WRITE lasts, what was there before. So a READ waits for the WRITEs in its range.
// They need nothing that it holds.
//
// A WRITE that the kernel has sent before a READ may get here behind it: several threads read requests.
// It cannot have been sent after a READ of the same page that is not answered, which
// keeps the page locked: so a READ in whose range a WRITE begins is made again. And a WRITE that finds,
// by the numbers of requests, that a READ which was sent behind it has been answered, has the pages of both
// dropped before it is answered itself. These are the READ's, unlocked; whatever locks them by then
// does not wait for the answer to the WRITE. No others: the last page of a WRITE may be locked until its answer.
type writing struct {
	mu     sync.Mutex
	writes map[*writeSpan]struct{} // of all nodes: the kernel sends few at once
	reads  map[*readSpan]struct{}

	answered [rememberedReads]readSpan // the last ones, in no order
	next     int                       // the place of the oldest
	newest   uint64                    // the highest number of one that was answered
}

const (
	maxDisturbed    = 8    // times that a READ is made again
	rememberedReads = 1024 // far more than a request is overtaken by
)

// span is a range of a node.
type span struct{ node, start, end uint64 }

func spanOf(node, off uint64, size int) span { return span{node, off, off + uint64(size)} }

func (s *span) overlaps(other *span) bool {
	return s.node == other.node && s.start < other.end && other.start < s.end
}

type writeSpan struct {
	span
	data      []byte
	back      bool // of pages that a mapping has changed
	reread    bool // its pages may have been read again before it was sent (pagewrites.go)
	overtaken span // the part that READs have overtaken
	covered   span // where data is put into pages that are written back (bypass.go); an append's is not where the kernel thinks
	done      chan struct{}
}

type readSpan struct {
	span
	number    uint64 // of the request: later ones have higher ones
	paged     bool   // it goes into the page cache
	disturbed bool   // a WRITE has begun in it
}

// begin notes a WRITE until end is called: READs wait so long.
func (w *writing) begin(in *fuse.WriteIn, data []byte) *writeSpan {
	write := &writeSpan{span: spanOf(in.NodeId, in.Offset, len(data)), data: data, back: in.WriteFlags&fuse.WRITE_CACHE != 0, done: make(chan struct{})}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.writes == nil {
		w.writes = map[*writeSpan]struct{}{}
	}
	w.writes[write] = struct{}{}
	for read := range w.reads {
		read.disturbed = read.disturbed || read.overlaps(&write.span)
	}
	write.overtaken = w.overtaken(&write.span, in.Unique)
	return write
}

func (w *writing) end(write *writeSpan) {
	w.mu.Lock()
	defer w.mu.Unlock()
	close(write.done)
	delete(w.writes, write)
}

// overtaken gives the part of a range in which READs have been answered that were sent after a request, as
// far as they are remembered. mu is held.
func (w *writing) overtaken(s *span, number uint64) (part span) {
	if w.newest <= number {
		return span{}
	}
	for i := range w.answered {
		read := &w.answered[i]
		switch {
		case read.number <= number || !read.overlaps(s):
		case part == span{}:
			part = span{s.node, max(s.start, read.start), min(s.end, read.end)}
		default:
			part.start, part.end = min(part.start, max(s.start, read.start)), max(part.end, min(s.end, read.end))
		}
	}
	return part
}

// read runs fn, a READ, behind the WRITEs in its range, and again if one began meanwhile.
func (w *writing) read(ctx context.Context, in *fuse.ReadIn, paged bool, fn func()) {
	w.readAgain(ctx, in, paged, fn, func() {})
}

// readAgain is read, and calls discard when a result of fn is not going to be used.
func (w *writing) readAgain(ctx context.Context, in *fuse.ReadIn, paged bool, fn, discard func()) {
	read := &readSpan{span: spanOf(in.NodeId, in.Offset, int(in.Size)), number: in.Unique, paged: paged}
	for tries := 0; ; tries++ {
		await(ctx, w.beginRead(read))
		fn()
		if !w.endRead(read, tries == maxDisturbed || ctx.Err() != nil) {
			return
		}
		discard()
	}
}

// await waits until WRITEs have ended, or ctx has.
func await(ctx context.Context, writes []*writeSpan) {
	for _, write := range writes {
		select {
		case <-write.done:
		case <-ctx.Done():
		}
	}
}

// writtenBack gives the WRITEs in a range that write pages back.
func (w *writing) writtenBack(at *span) (writes []*writeSpan) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for write := range w.writes {
		if write.back && write.overlaps(at) {
			writes = append(writes, write)
		}
	}
	return writes
}

// beginRead notes a READ, and gives the WRITEs in its range.
func (w *writing) beginRead(read *readSpan) (before []*writeSpan) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.reads == nil {
		w.reads = map[*readSpan]struct{}{}
	}
	w.reads[read] = struct{}{}
	read.disturbed = false
	for write := range w.writes {
		if write.overlaps(&read.span) {
			before = append(before, write)
		}
	}
	return before
}

// endRead tells whether a READ is to be made again, as it is not the last time, for a WRITE has begun in
// its range. Else it is about to be answered.
func (w *writing) endRead(read *readSpan, last bool) (again bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.reads, read)
	if read.disturbed && !last {
		return true
	}
	if read.paged {
		w.newest = max(w.newest, read.number)
		w.answered[w.next] = *read
		w.next = (w.next + 1) % rememberedReads
	}
	return false
}
