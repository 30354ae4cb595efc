package fusefs

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/fusefs/internal/limit"
	"github.com/distrifs/distrifs/internal/warmup"
)

// warmUp serves the ioctl of package warmup. The descriptor proves the permission to read.
func (s *fileSystem) warmUp(cancel <-chan struct{}, in *fuse.IoctlIn, frame, out []byte) fuse.Status {
	if len(frame) != warmup.FrameSize || len(out) != warmup.FrameSize || s.client == nil {
		return fuse.EINVAL
	}
	req, ok := (*warmup.Frame)(frame).Request()
	if !ok {
		return fuse.EINVAL
	}
	var file *client.File
	if in.Flags&fuse.IOCTL_DIR == 0 {
		h, ok := s.files.get(in.Fh)
		if !ok {
			return fuse.EBADF
		}
		file = h.clientFile()
	}
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	reply := hooks.Mount(s.client).WarmUp(ctx, file, req)
	if s.limits.On() {
		s.limits.Wait(ctx, in.NodeId, limit.Amounts{limit.Read: reply.Fetched})
	}
	if ctx.Err() != nil {
		return fuse.EINTR
	}
	*(*warmup.Frame)(out) = reply.Frame()
	return fuse.OK
}
