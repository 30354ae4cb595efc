package fusefs

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"sync"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

// A WRITE has the descriptor's O_APPEND, but not the call's RWF_APPEND or RWF_NOAPPEND. Those matter only if
// its offset is not the end of the file, and /proc then shows them.
//
// It does not for io_uring, AIO and hidden callers. Their write is doubtful if the kernel may have taken its
// offset for the end. If it falls into a hole, it goes there, as if it had come before the other client's
// write. Otherwise it is refused and the kernel gets another size, so the retry of an append has another
// offset and that of any other write has the same.

var errDoubtful = errors.New("the write may be an append, or part of a truncated one")

// minPart is the least that the kernel puts into each WRITE but the last of an aligned direct write.
const minPart = 124 << 10

// isDirect reports whether a WRITE bypasses the page cache: only those name a lock owner.
func isDirect(in *fuse.WriteIn) bool { return in.WriteFlags&fuse.WRITE_LOCKOWNER != 0 }

// doubts is what a handle remembers of such writes.
type doubts struct {
	parts sync.Map // request number to a channel that its end closes; see orderParts

	mu    sync.Mutex
	next  uint64    // the offset of the next WRITE of a refused call, or 0
	retry [2]uint64 // the offset and length that the retry has if it is an append

	progress progress // see writeparts.go

	// The direct WRITEs since the last truncation; see rollbacks.go.
	latest, failed uint64 // request numbers
	failedAt       uint64 // its offset
	endedCall      bool   // the failed one was the last part of its call, or another call has followed
	split          bool   // a call may have had several, and the kernel's size ignores all if one fails
}

// placement decides where one WRITE goes.
type placement struct {
	ctx *call
	h   *fileHandle
	in  *fuse.WriteIn
}

// chooseOffset corrects O_APPEND in a WRITE, which has its lease. Under a range lease, the file may be longer
// than the client knows, but has no other client's data in the WRITE's range.
func (p placement) chooseOffset(size int, rangeLease bool) error {
	s, ctx, h, in := p.ctx.fs, p.ctx, p.h, p.in
	ctx.sizes, ctx.placed = hooks.Sizes{Most: math.MaxInt64}, true
	at, flagged := s.caches.CheckOffset(in.NodeId, in.Offset), in.Flags&unix.O_APPEND != 0
	if !flagged && !at.Possible && !at.Unknown {
		return nil
	}
	end := h.file.Attr().Size
	if in.Offset != end || rangeLease || !flagged && s.caches.MayBePart(&ctx.req, in, size) {
		s.requests.WillBlock(in.Unique)
		flags, known := s.threads.WriteFlags(in.Pid)
		switch {
		case flags&unix.RWF_APPEND != 0, !known && h.doubts.isRetry(in.Offset, size):
			in.Flags |= unix.O_APPEND
			return nil
		case flags&unix.RWF_NOAPPEND != 0, !known && flagged && at.Excluded:
			in.Flags &^= unix.O_APPEND
			return nil
		case known || flagged || !at.Possible:
			return nil
		case in.Offset != end:
			return p.checkDoubtful()
		}
	}
	ctx.sizes = hooks.Sizes{Least: int64(end), Most: int64(end)}
	return nil
}

func (d *doubts) isRetry(offset uint64, size int) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	is := d.retry == [2]uint64{offset, uint64(size)}
	d.retry = [2]uint64{}
	return is
}

// refuse records whether a direct WRITE is refused. Unless it is doubtful, it is so only as a further
// part of a refused call.
func (d *doubts) refuse(in *fuse.WriteIn, doubtful bool) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	refused := doubtful || d.next != 0 && d.next == in.Offset
	if d.next = 0; refused && in.Size >= minPart {
		d.next = in.Offset + uint64(in.Size)
	}
	return refused
}

// checkDoubtful returns errDoubtful unless a WRITE can go to its offset.
func (p placement) checkDoubtful() error {
	s, ctx, h, in := p.ctx.fs, p.ctx, p.h, p.in
	attr, err := s.backend.GetAttr(ctx, s.inode(in.NodeId))
	if err != nil || attr.Size == in.Offset {
		return cmp.Or(err, hooks.ErrResized)
	}
	if ctx.doubted = &attr; attr.Size < in.Offset {
		return errDoubtful
	}
	f := h.file
	if h.flags&unix.O_ACCMODE == unix.O_WRONLY {
		if f, err = s.backend.OpenInode(ctx, backend.Privileged, attr.Inode, unix.O_RDONLY); err != nil {
			return errDoubtful
		}
		defer f.Close() // h reports the errors of writes
	}
	// Appends leave no hole. Holes are whole blocks, so the bytes must be zeros too.
	if hole, err := f.SeekHole(ctx, int64(in.Offset)); err == nil && uint64(hole) < attr.Size {
		old := make([]byte, min(uint64(in.Size), attr.Size-in.Offset))
		if n, _ := f.ReadAtContext(ctx, old, int64(in.Offset)); bytes.Count(old[:n], []byte{0}) == len(old) {
			return nil
		}
	}
	return errDoubtful
}

// moveAppends follows checkDoubtful, so that the next WRITE is not doubtful.
func (p placement) moveAppends() {
	s, ctx, h, in := p.ctx.fs, p.ctx, p.h, p.in
	attr, offset, size := *ctx.doubted, in.Offset, uint64(in.Size)
	s.caches.MoveAppends(&ctx.req, attr, offset, !isDirect(in), func(next uint64) {
		h.doubts.mu.Lock()
		defer h.doubts.mu.Unlock()
		h.doubts.retry = [2]uint64{next, size}
	})
	s.caches.RuleOut(in.NodeId, offset, offset+size)
}

// orderParts precedes begin. The kernel sends the WRITEs of an asynchronous call together, and only the first
// has the offset of an append. So where that may be wrong, they take turns: await waits for the earlier ones.
func (s *fileSystem) orderParts(h *fileHandle, in *fuse.WriteIn) (await func(*call), end func()) {
	if !isDirect(in) || in.Offset < minPart && in.Size < minPart {
		return nil, nil
	}
	at := s.caches.CheckOffset(in.NodeId, in.Offset)
	if !at.Beyond || at.Possible && in.Size < minPart ||
		in.Flags&unix.O_APPEND == 0 && s.backend.Private(s.inode(in.NodeId)) && at.Size == h.file.Attr().Size {
		return nil, nil
	}
	number, done := in.Unique, make(chan struct{})
	h.doubts.parts.Store(number, done)
	await = func(ctx *call) {
		if at.Possible { // it is the first, or the others have ended
			return
		}
		s.requests.WillBlock(number)
		s.requests.AwaitEarlier(ctx, number)
		for other, ended := range h.doubts.parts.Range {
			if other.(uint64) < number {
				<-ended.(chan struct{}) // its caller's death ends it too
			}
		}
	}
	return await, func() {
		h.doubts.parts.Delete(number)
		close(done)
	}
}

// run calls write, which calls chooseOffset, and refuses a doubtful WRITE.
func (p placement) run(write func() (int, error)) (n int, err error) {
	ctx, h, in := p.ctx, p.h, p.in
	if isDirect(in) && h.doubts.refuse(in, false) {
		return 0, proto.Interrupted
	}
	if n, err = write(); ctx.doubted != nil {
		p.moveAppends()
	}
	if !errors.Is(err, errDoubtful) {
		return n, err
	}
	if isDirect(in) {
		h.doubts.refuse(in, true)
	}
	return 0, proto.Interrupted
}
