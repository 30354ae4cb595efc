package fusefs

import (
	"cmp"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/proto"
)

// After an extending write has failed in fuse_direct_IO, the kernel rolls the file back to the size that it
// knows. That would cut off what other clients have appended. The SETATTR is the same as that of
// ftruncate(2), so only /proc tells them apart. If it cannot, and the difference matters, the request fails:
// the kernel ignores that, and a program's retry works.

func (d *doubts) noteResult(in *fuse.WriteIn, status fuse.Status) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if status.Ok() && in.WriteFlags&fuse.WRITE_CACHE == 0 {
		d.progress.note(in)
	}
	if !isDirect(in) {
		return
	}
	d.latest, d.split = max(d.latest, in.Unique), d.split || in.Size >= minPart
	if !status.Ok() && in.Unique > d.failed {
		d.failed, d.failedAt, d.endedCall = in.Unique, in.Offset, in.Size < minPart
	}
	d.endedCall = d.endedCall || in.Unique > d.failed && in.Offset <= d.failedAt
}

// endCall is for a truncation, after which a refused call has no further parts. It reports whether a
// rollback may be due. None is once another call has had the inode's lock.
func (d *doubts) endCall() (due, split bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	due, split = d.failed != 0 && (d.failed == d.latest || !d.endedCall), d.split
	d.next, d.latest, d.failed, d.split = 0, 0, 0, false
	return due, split
}

// skipRollback returns the file's attributes if a SETATTR must leave its size alone.
func skipRollback(ctx *call, in *fuse.SetAttrIn) (attr client.Attr, skipped bool, err error) {
	if in.Valid&^(fuse.FATTR_LOCKOWNER|fuse.FATTR_KILL_SUIDGID) != fuse.FATTR_FH|fuse.FATTR_SIZE {
		return attr, false, nil
	}
	s := ctx.fs
	h, ok := s.files.get(in.Fh)
	if !ok {
		return attr, false, nil
	}
	failed, parts := h.doubts.endCall()
	at := s.caches.CheckOffset(in.NodeId, in.Size)
	kernelsSize := at.Possible || at.Unknown
	if !failed && !kernelsSize { // a write can also fail without a WRITE, as with EFAULT
		return attr, false, nil
	}
	s.requests.WillBlock(in.Unique)
	own := s.threads.InFtruncate(in.Pid)
	if own == procfs.Yes || own == procfs.Unknown && !(failed && (kernelsSize || parts)) {
		return attr, false, nil
	}
	if attr, err = s.backend.GetAttr(ctx, s.inode(in.NodeId)); err != nil || own == procfs.No {
		return attr, true, err
	}
	if err = s.marker.ready(ctx, h); err != nil || attr.Size != in.Size {
		return attr, true, cmp.Or[error](err, proto.Interrupted)
	}
	// This is all that ftruncate would change.
	attr, err = h.file.SetAttr(ctx, backend.Privileged, client.SetAttr{Mtime: &client.TimeSet{Now: true}})
	return attr, true, err
}
