package coherence

import (
	"context"
	"slices"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/mapped"
)

// The races of the page cache come from a file's partial last page (tails.go), and cost waits and at
// worst an error. So a file that is being written keeps the cache only if it has whole pages, as a
// database does. These handles bypass it (FOPEN_DIRECT_IO), if the kernel can still map them:
//
//   - Writable ones, and those of a file that is shared with a writer on another mount, unless the file
//     has whole pages.
//   - Write-only ones, because allocating pages is a quarter of a write's cost.
//   - Those with O_APPEND, whose data the kernel may cache at the wrong offset, or O_DIRECT.
//   - All under strictatime, because a read from the page cache sends no request.
//
// So do those of a hidden caller (proxy.go), even if the kernel then refuses their shared mappings.

// File is an open file's data; see client.File.
type File interface {
	Attr() client.Attr
	KeepCache() bool
	WriteShared() bool
	Generation() client.LeaseGeneration
	ReadAtContext(ctx context.Context, p []byte, off int64) (int, error)
	ReadWithin(ctx context.Context, p []byte, off, window int64) (int, error)
	PlaceAt(ctx context.Context, p []byte, off int64) (int, error)
	HandOver(ctx context.Context, piece *client.Piece, off int64) (int, error)
	MergeMappedAt(ctx context.Context, off int64, merge func(client.LeaseGeneration) ([]byte, error)) error
	AppendContext(ctx context.Context, p []byte, found func(off int64)) (int, error)
	PinLease(ctx context.Context) (release func(), err error)
	AppendPinned(ctx context.Context, p []byte, found func(off int64)) (int, error)
}

// Handle is how an open file uses the page cache. nodeTable.mu guards thread, failures and splices.
type Handle struct {
	node     uint64
	file     File
	flags    uint32 // of open(2)
	thread   uint32 // that opened it or last asked for the size; 0 if it is unknown
	bypasses bool   // the page cache
	failures uint64 // pageState.failures when it last reported one
	splices  bool   // from the page cache; see noteSplice

	// OpenFlags are the FOPEN flags for the reply.
	OpenFlags uint32
}

// Open precedes the reply to OPEN.
func (s *Tracker) Open(ctx *Request, node uint64, file File, flags uint32) *Handle {
	h := s.Create(ctx, node, file, flags)
	s.refresh(h)
	if flags&unix.O_TRUNC == 0 { // otherwise READs may be waiting for this reply
		attr := file.Attr()
		s.nodes.addPushed(node, &attr)
		ctx.SizeError = s.fitSize(ctx, &attr) // mappings, splice and appends do not ask for attributes
	} else {
		s.nodes.emptied(node)
	}
	return h
}

// Create adds a handle. For CREATE and TMPFILE it follows ReplyEntry.
func (s *Tracker) Create(ctx *Request, node uint64, file File, flags uint32) *Handle {
	s.nodes.noteOldPages(node)
	h, access := &Handle{node: node, file: file, flags: flags, thread: ctx.Thread}, flags&unix.O_ACCMODE
	lacksBases := access == unix.O_RDWR && s.bases.Open(node) && s.nodes.hasPages(node)
	if file.KeepCache() && !lacksBases {
		h.OpenFlags |= fuse.FOPEN_KEEP_CACHE
	}
	switch {
	case s.noDirectMmap && access != unix.O_WRONLY && (!s.hidden(ctx) || s.Inode(node).InSnapshot()):
	case flags&(unix.O_APPEND|unix.O_DIRECT) != 0:
		h.OpenFlags |= fuse.FOPEN_DIRECT_IO | fuse.FOPEN_PARALLEL_DIRECT_WRITES
	case !s.caches(node, file, access), s.hidden(ctx), s.strictAtime.Load():
		h.OpenFlags |= fuse.FOPEN_DIRECT_IO
	}
	if h.bypasses = h.OpenFlags&fuse.FOPEN_DIRECT_IO != 0; !h.bypasses && s.strictAtime.Load() {
		h.OpenFlags &^= fuse.FOPEN_KEEP_CACHE // at least the first read after each open counts
	}
	s.nodes.countHandle(h, 1)
	attr := file.Attr()
	s.nodes.with(node, func(*nodeState) {
		if m := &s.nodes.pagesOf(node).mtime; !m.sameLease(&attr) {
			m.set(&attr)
		}
	})
	return h
}

// caches reports whether a file's size and its writers let a handle use the page cache.
func (s *Tracker) caches(node uint64, file File, access uint32) bool {
	size := file.Attr().Size
	wholePages := size > 0 && size == pageStart(size) && access != unix.O_WRONLY
	if file.WriteShared() {
		// To read more pages than can have bases, an O_RDWR handle would take the writer's lease.
		return wholePages && (access == unix.O_RDONLY || size <= mapped.MaxFileBytes)
	}
	// An older kernel orders only a buffered write against the write-back of a mapping.
	return wholePages || access == unix.O_RDONLY || !s.directWrites && s.bases.Writable(node)
}

// Release ends a handle. It follows AwaitDeferred.
func (s *Tracker) Release(h *Handle) {
	s.file(h.node).unpin(h)
	if h.flags&unix.O_ACCMODE == unix.O_RDWR {
		s.bases.Close(h.node)
		_ = s.DeferredError(h) // nobody is left to get it
	}
	s.nodes.countHandle(h, -1)
}

// countHandle adds a handle to its node, or with -1 removes it.
func (t *nodeTable) countHandle(h *Handle, delta int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h.flags&unix.O_APPEND != 0 {
		if t.appenders[h.node] += delta; t.appenders[h.node] == 0 {
			delete(t.appenders, h.node)
		}
	}
	if t.nodes[h.node] == nil && delta < 0 { // a FORGET has overtaken the RELEASE
		return
	}
	p := t.pagesOf(h.node)
	if n := t.nodes[h.node]; h.flags&unix.O_ACCMODE != unix.O_RDONLY {
		p.writers++
		if n.writable = max(0, n.writable+int32(delta)); n.writable == 0 {
			delete(t.linked, h.node)
		}
	}
	if n := t.nodes[h.node]; p.handles == 0 && len(n.offsets.list) > 0 { // the kernel may have ignored the later sizes
		n.size = min(n.size, slices.Min(n.offsets.list))
	}
	h.failures = p.failures
	if p.handles = max(0, p.handles+delta); p.handles == 0 {
		delete(t.unowned, h.node)
		p.readShared, p.turns = false, turns{writers: p.turns.writers}
	}
	if h.flags&unix.O_ACCMODE == unix.O_RDWR {
		p.mappable = max(0, p.mappable+delta)
	}
	if h.splices || !h.bypasses && h.flags&unix.O_ACCMODE != unix.O_WRONLY {
		if p.readers = max(0, p.readers+delta); delta < 0 {
			delete(p.cached, h)
		} else if p.cached == nil {
			p.cached = map[*Handle]bool{h: true}
		} else {
			p.cached[h] = true
		}
	}
	if !h.bypasses && h.flags&unix.O_ACCMODE != unix.O_RDONLY {
		if p.buffering = max(0, p.buffering+delta); h.flags&unix.O_APPEND != 0 {
			p.appending = max(0, p.appending+delta)
		}
	}
}
