package fusefs

import (
	"encoding/binary"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/internal/relay"
	"github.com/distrifs/distrifs/internal/warmup"
	"github.com/distrifs/distrifs/proto"
)

// The kernel checks who may change the flags of chattr(1), but leaves it to the filesystem to enforce
// them. It reads and writes them either as a word, or in a struct fsxattr with other values.

// The type and number of the ioctls. The rest of a command differs between architectures.
const (
	ioctlMask       = 0xffff
	ioctlGetFlags   = unix.FS_IOC_GETFLAGS & ioctlMask
	ioctlSetFlags   = unix.FS_IOC_SETFLAGS & ioctlMask
	ioctlGetFSXattr = 'X'<<8 | 31
	ioctlSetFSXattr = 'X'<<8 | 32
)

// struct fsxattr of linux/fs.h begins with the flags, which are those of the word shifted by one bit:
// FS_XFLAG_IMMUTABLE is 8 and FS_XFLAG_APPEND 16. Extent sizes and the project follow.
const (
	fsxattrSize = 28
	xflagShift  = 1
)

// Ioctl implements fuse.RawFileSystem.
func (s *fileSystem) Ioctl(cancel <-chan struct{}, in *fuse.IoctlIn, inbuf []byte, _ *fuse.IoctlOut, outbuf []byte) fuse.Status {
	switch cmd := in.Cmd & ioctlMask; {
	case in.Cmd == relay.Ioctl:
		return s.relayFrame(cancel, in, inbuf, outbuf)
	case in.Cmd == warmup.Ioctl:
		return s.warmUp(cancel, in, inbuf, outbuf)
	case cmd == ioctlGetFlags && len(outbuf) >= 4:
		return s.getFlags(cancel, in, outbuf, 0)
	case cmd == ioctlGetFSXattr && len(outbuf) == fsxattrSize:
		return s.getFlags(cancel, in, outbuf, xflagShift)
	case cmd == ioctlSetFlags && len(inbuf) >= 4:
		return s.setFlags(cancel, in, uint64(binary.NativeEndian.Uint32(inbuf)))
	case cmd == ioctlSetFSXattr && len(inbuf) == fsxattrSize:
		if [fsxattrSize - 4]byte(inbuf[4:]) != [fsxattrSize - 4]byte{} {
			return fuse.Status(syscall.EOPNOTSUPP)
		}
		return s.setFlags(cancel, in, uint64(binary.NativeEndian.Uint32(inbuf))<<xflagShift)
	}
	return fuse.Status(syscall.ENOTTY)
}

func (s *fileSystem) getFlags(cancel <-chan struct{}, in *fuse.IoctlIn, out []byte, shift int) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	attr, err := s.backend.GetAttr(ctx, s.inode(in.NodeId))
	clear(out)
	binary.NativeEndian.PutUint32(out, uint32(attr.Flags)>>shift)
	return s.status(err)
}

// setFlags refuses the flags that it does not implement (L14). Archivers set those that a file has
// already, which changes nothing.
func (s *fileSystem) setFlags(cancel <-chan struct{}, in *fuse.IoctlIn, flags uint64) fuse.Status {
	if flags&^uint64(posix.KnownFlags) != 0 {
		return fuse.Status(syscall.EOPNOTSUPP)
	}
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	if err := s.awaitDirLocks(ctx, changing, in.NodeId); err != nil {
		return s.status(err)
	}
	attr, err := s.backend.GetAttr(ctx, s.inode(in.NodeId))
	if err != nil || attr.Flags == proto.InodeFlags(flags) {
		return s.status(err)
	}
	err = s.backend.SetFlags(ctx, s.backend.Cred(&in.Caller, 0), attr.Inode, proto.InodeFlags(flags))
	s.caches.InvalidateLater(in.NodeId) // the change time
	return s.changed(ctx, err)
}
