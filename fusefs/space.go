package fusefs

import (
	"context"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/backend"
)

// Fallocate implements fuse.RawFileSystem. The kernel has written back what a
// mapping changed in a range that is to become zero, and drops its pages afterwards.
func (s *fileSystem) Fallocate(cancel <-chan struct{}, in *fuse.FallocateIn) fuse.Status {
	how := allocation(in.Mode)
	if how == nil {
		return fuse.Status(unix.EOPNOTSUPP) // L14
	}
	keepSize := in.Mode&unix.FALLOC_FL_KEEP_SIZE != 0
	return s.write(cancel, &in.InHeader, in.Fh, func(ctx *call, h *fileHandle) error {
		if err := s.killPrivileges(ctx, h, &in.Caller, s.clearsSetIDs(&in.Caller)); err != nil { // the request does not tell, unlike WRITE
			return err
		}
		defer s.marker.wrote(h)
		err := how(h.file, ctx, int64(in.Offset), int64(in.Length), keepSize)
		if err == nil && in.Mode&^unix.FALLOC_FL_KEEP_SIZE != 0 {
			s.caches.Zeroed(&ctx.req, h.caches, in.Offset, in.Length)
		}
		if err == nil && !keepSize {
			err = s.caches.Extended(&ctx.req, h.caches, in.Offset+in.Length)
		}
		return err
	})
}

// allocation returns the operation for a mode of fallocate(2), or nil.
func allocation(mode uint32) func(f backend.File, ctx context.Context, off, n int64, keepSize bool) error {
	switch mode &^ unix.FALLOC_FL_KEEP_SIZE {
	case 0:
		return backend.File.Allocate
	case unix.FALLOC_FL_ZERO_RANGE:
		return backend.File.ZeroRange
	case unix.FALLOC_FL_PUNCH_HOLE:
		if mode&unix.FALLOC_FL_KEEP_SIZE != 0 {
			return func(f backend.File, ctx context.Context, off, n int64, _ bool) error { return f.PunchHole(ctx, off, n) }
		}
	}
	return nil
}

// Lseek implements fuse.RawFileSystem for SEEK_DATA and SEEK_HOLE. It does not see mapped pages
// that have not been written back.
func (s *fileSystem) Lseek(cancel <-chan struct{}, in *fuse.LseekIn, out *fuse.LseekOut) fuse.Status {
	h, ok := s.files.get(in.Fh)
	if !ok {
		return fuse.EBADF
	}
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	if err := s.marker.ready(ctx, h); err != nil {
		return s.status(err)
	}
	s.caches.AwaitDeferred(&ctx.req, h.node)
	if in.Whence != unix.SEEK_DATA && in.Whence != unix.SEEK_HOLE {
		return fuse.EINVAL
	}
	at, err := s.seek(ctx, h.file, int64(in.Offset), in.Whence == unix.SEEK_DATA)
	out.Offset = uint64(at)
	return s.status(err)
}
