package fusefs

import "golang.org/x/sys/unix"

// The kernel splits a write into WRITEs, and another client's truncation can come between them. The later ones
// would then leave zeros in place of the earlier ones. They are discarded instead, which gives the result of a
// write that had ended before the truncation.

// checkCut follows chooseOffset. A WRITE can continue a call only if its handle has written up to its offset.
func (p placement) checkCut() {
	s, ctx, h, in := p.ctx.fs, p.ctx, p.h, p.in
	if ctx.req.Discards = false; in.Flags&unix.O_APPEND != 0 || in.Offset > h.writtenEnd.Load() {
		return
	}
	attr := h.file.Attr()
	if attr.Size >= in.Offset {
		ctx.sizes.Least = max(ctx.sizes.Least, int64(in.Offset))
		return
	}
	s.requests.WillBlock(in.Unique)
	if start, known := s.threads.WriteOffset(in.Pid, s.device, attr.Inode.Slot()); known && start < in.Offset {
		ctx.req.Discards, ctx.sizes.Most = true, int64(in.Offset)-1
	}
}

// noteWritten follows a WRITE that has succeeded.
func (h *fileHandle) noteWritten(end uint64) {
	for old := h.writtenEnd.Load(); old < end && !h.writtenEnd.CompareAndSwap(old, end); old = h.writtenEnd.Load() {
	}
}
