package fusefs

import (
	"context"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/coherence"
	"github.com/distrifs/distrifs/fusefs/internal/limit"
	"github.com/distrifs/distrifs/proto"
)

// A call waits for the limits at the start of its handler, where it holds nothing of the client. To
// the kernel's caches it is like one that waits for a slow master. Closing and unlocking are never
// delayed, because other clients may be waiting for them.

// mostCopiedBytes is what one COPY_FILE_RANGE reads and writes at most. It reflinks a longer range.
const mostCopiedBytes = 16 << 20

// limitCall delays a request, unless its handler does that or it is exempt.
func (s *fileSystem) limitCall(ctx *call, header *fuse.InHeader) {
	const read, write, flush, setLk, setLkw, copyFileRange = 15, 16, 25, 32, 33, 47
	switch header.Opcode {
	case read, write, flush, setLk, setLkw, copyFileRange:
	default:
		s.limits.Wait(ctx, header.NodeId, limit.Amounts{limit.Calls: 1})
	}
}

func (s *fileSystem) limitLock(ctx *call, h *fileHandle) {
	if s.limits.On() {
		s.limits.Wait(ctx, h.node, limit.Amounts{limit.Calls: 1})
	}
}

// readable returns how many of n bytes at off the file is known to have, but at least 1.
func (h *fileHandle) readable(off, n uint64) uint64 {
	size := h.file.Attr().Size
	return max(min(n, size-min(off, size)), 1)
}

// limitRead returns the bytes that it has charged. The file may turn out to be longer.
func (s *fileSystem) limitRead(ctx *call, h *fileHandle, in *fuse.ReadIn) (charged int) {
	if !s.limits.On() {
		return int(in.Size)
	}
	bytes := h.readable(in.Offset, uint64(in.Size))
	s.limits.Wait(ctx, h.node, limit.Amounts{limit.Read: bytes, limit.Calls: 1})
	return int(bytes)
}

func (s *fileSystem) limitWrite(ctx *call, h *fileHandle, bytes int) {
	switch cost := (limit.Amounts{limit.Write: uint64(bytes), limit.Calls: 1}); {
	case !s.limits.On():
	case s.caches.InAppend(h.node): // a recall would wait for it
		s.limits.Charge(cost)
	default:
		s.limits.Wait(ctx, h.node, cost)
	}
}

func (s *fileSystem) limitCopy(ctx *call, from *fileHandle, in *fuse.CopyFileRangeIn) {
	if s.limits.On() {
		bytes := from.readable(in.OffIn, min(in.Len, mostCopiedBytes))
		s.limits.Wait(ctx, in.NodeIdOut, limit.Amounts{limit.Read: bytes, limit.Write: bytes, limit.Calls: 1})
	}
}

// yieldingCaches keeps delayed calls from holding up an invalidation of the kernel's caches. The client
// finds the tracker's other methods through it.
type yieldingCaches struct {
	*coherence.Tracker
	limits *limit.Limiter
}

var _ interface {
	client.KernelCaches
	client.SizeCache
} = yieldingCaches{}

func (c yieldingCaches) yield(ino proto.InodeID) (done func()) {
	return c.limits.Yield(c.Node(ino))
}

func (c yieldingCaches) AwaitEntries(ctx context.Context, dir proto.InodeID) {
	defer c.yield(dir)()
	c.Tracker.AwaitEntries(ctx, dir)
}

func (c yieldingCaches) ExpireEntries(ctx context.Context, dir proto.InodeID, entries coherence.Entries) {
	defer c.yield(dir)()
	c.Tracker.ExpireEntries(ctx, dir, entries)
}

func (c yieldingCaches) Revoke(ctx context.Context, ino proto.InodeID, writesBlocked <-chan struct{}) (resume func()) {
	defer c.yield(ino)()
	return c.Tracker.Revoke(ctx, ino, writesBlocked)
}

func (c yieldingCaches) Discard(ctx context.Context, ino proto.InodeID) {
	defer c.yield(ino)()
	c.Tracker.Discard(ctx, ino)
}

func (c yieldingCaches) DropAttrs(ino proto.InodeID) (known bool) {
	defer c.yield(ino)()
	return c.Tracker.DropAttrs(ino)
}

func (c yieldingCaches) DropPages(ino proto.InodeID) {
	defer c.yield(ino)()
	c.Tracker.DropPages(ino)
}

func (c yieldingCaches) DropNames(dir proto.InodeID, names []string) {
	defer c.yield(dir)()
	c.Tracker.DropNames(dir, names)
}

func (c yieldingCaches) RaiseSize(ctx context.Context, ino proto.InodeID, size, change uint64) {
	defer c.yield(ino)()
	c.Tracker.RaiseSize(ctx, ino, size, change)
}
