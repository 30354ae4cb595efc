package fusefs

import (
	"os"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

// The kernel splits a write into WRITEs, and another client's truncation can come between them. The later ones
// would then leave zeros in place of the earlier ones. They are discarded instead, which gives the result of a
// write that had ended before the truncation. A WRITE that only may be a later one is refused, which ends its
// call with a short count or EINTR.

// progress is what a handle has written since it last met a truncation. doubts.mu guards it.
type progress struct {
	end     uint64 // the highest
	request uint64 // the latest WRITE
	split   bool   // the kernel may have split its call at its end
}

// note follows a WRITE that has succeeded.
func (p *progress) note(in *fuse.WriteIn) {
	end, page := in.Offset+uint64(in.Size), uint64(os.Getpagesize())
	if p.end = max(p.end, end); in.Unique > p.request {
		p.request, p.split = in.Unique, in.Size >= minPart || !isDirect(in) && in.Offset%page != 0 && end%page == 0
	}
}

// checkCut follows chooseOffset.
func (p placement) checkCut() error {
	ctx, d, in := p.ctx, &p.h.doubts, p.in
	if ctx.req.Discards = false; in.Flags&unix.O_APPEND != 0 {
		return nil
	}
	d.mu.Lock()
	written := d.progress
	d.mu.Unlock()
	size, later := p.h.file.Attr().Size, procfs.No
	if size >= written.end {
		ctx.sizes.Least = max(ctx.sizes.Least, int64(min(in.Offset, written.end)))
		return nil
	}
	if size < in.Offset {
		later = p.isLaterPart(written)
	}
	if later == procfs.Yes {
		ctx.req.Discards, ctx.sizes.Most = true, int64(in.Offset)-1
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.progress == written { // the truncation concerns no further WRITE
		d.progress = progress{}
	}
	if later == procfs.Unknown {
		return errDoubtful
	}
	return nil
}

// isLaterPart tells whether a truncation has removed an earlier part of a WRITE's call.
func (p placement) isLaterPart(written progress) procfs.Answer {
	s, h, in := p.ctx.fs, p.h, p.in
	s.requests.WillBlock(in.Unique)
	before := s.caches.CheckOffset(in.NodeId, in.Offset)
	if written.request < before.Truncation {
		return procfs.No
	}
	continues, byPosition := s.threads.ContinuesWrite(in.Pid, s.device, h.file.Attr().Inode.Slot(), in.Offset)
	// After dup2, /proc would show the position of another handle.
	alone := before.LoneWriter != 0 && before.LoneWriter == s.caches.CheckOffset(in.NodeId, in.Offset).LoneWriter
	// These parts go out together, as an asynchronous call's do, so the earlier ones may be still to come.
	together := isDirect(in) && h.caches.OpenFlags&fuse.FOPEN_DIRECT_IO == 0
	switch {
	case continues == procfs.Yes && !together && (alone || !byPosition):
		return procfs.Yes
	case continues == procfs.No, !written.split && in.Unique > written.request && (together || continues == procfs.Unknown):
		return procfs.No
	}
	return procfs.Unknown
}
