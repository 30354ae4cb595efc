package fusefs

import (
	"context"
	"errors"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/proto"
)

// Only the reply to a SETATTR gives the kernel a new mtime without a drop of the file's pages. So after
// the mount's own writes, a helper touches the file; see coherence.Tracker.MtimeDue.

const touchPatience = 50 * time.Millisecond // the holder of the inode's lock may be waiting for the caller

// askForTouch holds a GETATTR back meanwhile, so its caller keeps the file open and sends no other.
func (s *fileSystem) askForTouch(ctx *call) {
	if fd, known := s.threads.Descriptor(ctx.Thread()); known {
		s.requests.WillBlock(ctx.req.Number)
		if done := s.toucher.Touch(ctx.Thread(), fd, s.number(s.inode(ctx.node), 0)); done != nil {
			select {
			case <-done:
			case <-time.After(touchPatience):
			}
		}
	}
}

// answerTouch changes nothing.
func (s *fileSystem) answerTouch(ctx *call, out *fuse.AttrOut) fuse.Status {
	attr, err := s.backend.GetAttr(ctx, s.inode(ctx.node))
	if err != nil {
		return fuse.EAGAIN
	}
	ttl, ok := s.caches.ReplyTouch(&ctx.req, &attr)
	if !ok {
		return fuse.EAGAIN
	}
	out.SetTimeout(ttl)
	s.fillAttr(&out.Attr, &attr)
	return fuse.OK
}

// kernelSizes implements coherence.Sizes with the same helper.
type kernelSizes struct{ *fileSystem }

func (s kernelSizes) Cached(thread uint32, ino proto.InodeID) (size uint64, known bool) {
	f, known := s.threads.OpenFile(thread, s.device, ino.Slot())
	return f.Size, known
}

func (s kernelSizes) Refresh(thread uint32, ino proto.InodeID) <-chan struct{} {
	return s.onOpenFile(thread, ino, s.toucher.Stat)
}

func (s kernelSizes) Touch(thread uint32, ino proto.InodeID) <-chan struct{} {
	return s.onOpenFile(thread, ino, s.toucher.Touch)
}

// onOpenFile starts a job of the helper. If there is no helper or descriptor, the job is over at once.
func (s kernelSizes) onOpenFile(thread uint32, ino proto.InodeID, start func(uint32, int, uint64) <-chan struct{}) <-chan struct{} {
	if f, found := s.threads.OpenFile(thread, s.device, ino.Slot()); found && s.toucher != nil {
		return start(thread, f.Descriptor, f.Number)
	}
	over := make(chan struct{})
	close(over)
	return over
}

func (s kernelSizes) LookUp(ctx context.Context, ino proto.InodeID, rootLocked bool) (uint64, error) {
	if rootLocked && s.syncs.sentinel == nil {
		return 0, errors.ErrUnsupported
	}
	return s.toucher.LookUp(ctx, ino, rootLocked)
}

func (s kernelSizes) AwaitLock(ino proto.InodeID) error {
	return s.toucher.AwaitLock(s.caches.Node(ino), ino.Generation())
}

// answerRefresh answers the GETATTR that Refresh causes.
func (s *fileSystem) answerRefresh(ctx *call, out *fuse.AttrOut) fuse.Status {
	attr, err := s.backend.GetAttr(ctx, s.inode(ctx.node))
	if err != nil || !s.caches.ReplyRefresh(&ctx.req, &attr) {
		return fuse.EAGAIN
	}
	out.SetTimeout(0)
	s.fillAttr(&out.Attr, &attr)
	return fuse.OK
}
