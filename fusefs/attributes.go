package fusefs

import (
	"math/bits"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/proto"
)

// usualEntry is the size in bytes of an entry with a name of up to 40 bytes, in a reply.
const usualEntry = leastEntry + 32

// fileBlockSize is st_blksize of files. Python reads that much after each seek, and gdbm takes it for its
// bucket size. Less gains them little, and costs buffered writers more requests.
const fileBlockSize = 64 << 10

// preferredIO returns st_blksize, a power of two. The C library reads directories in pieces of this
// size, and the kernel allocates as much for each reply, so it is no larger than the entries need.
func preferredIO(attr *client.Attr) uint32 {
	if attr.Mode&unix.S_IFMT != unix.S_IFDIR {
		return fileBlockSize
	}
	entries := min(attr.Size+2, maxWrite/usualEntry)               // with "." and ".."
	return max(4<<10, uint32(1)<<bits.Len64(entries*usualEntry-1)) // Linux takes a page at least
}

// GetAttr implements fuse.RawFileSystem.
func (s *fileSystem) GetAttr(cancel <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	if s.toucher.Touches(in.Pid) {
		return s.answerRefresh(ctx, out)
	}
	if err := s.resumeCall(ctx); err != nil {
		return s.status(err)
	}
	s.caches.AwaitFence(&ctx.req, in.NodeId)
	if attr, ok := s.backend.SearchAttr(s.inode(in.NodeId)); ok && s.threads.InPathCall(in.Pid) == procfs.Yes {
		s.caches.ReplySearchAttr(&ctx.req, &attr)
		out.SetTimeout(0)
		s.fillAttr(&out.Attr, &attr)
		return fuse.OK
	}
	h, sizeOnly := s.files.get(in.Fh()) // for lseek or read; stat uses the reply itself
	if sizeOnly = sizeOnly && in.Flags()&fuse.FUSE_GETATTR_FH != 0; sizeOnly {
		defer s.caches.QuerySize(&ctx.req, h.caches)()
	}
	if s.caches.MtimeDue(in.NodeId) {
		s.askForTouch(ctx)
	}
	attr, err := s.getAttr(ctx, in.NodeId)
	if err == nil {
		err = s.caches.ApplyByProxy(&ctx.req, &attr)
	}
	if err != nil {
		if proto.KindOf(err) == proto.Stale {
			s.dirLocks.noteRestart(in.Pid)
		}
		return s.status(err)
	}
	out.SetTimeout(s.caches.ReplyAttr(&ctx.req, &attr))
	if sizeOnly && ctx.req.SizeError != nil {
		return s.status(ctx.req.SizeError)
	}
	s.fillAttr(&out.Attr, &attr)
	s.noteNoXattrs(ctx, &attr)
	return fuse.OK
}

// SetAttr implements fuse.RawFileSystem: chmod, chown, truncate, utimensat.
func (s *fileSystem) SetAttr(cancel <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	if s.toucher.Touches(in.Pid) {
		return s.answerTouch(ctx, out)
	}
	if err := s.awaitDirLocks(ctx, changing|ifByPath, in.NodeId); err != nil {
		return s.status(err)
	}
	ino, set := s.inode(in.NodeId), setAttr(in)
	cred := s.backend.Cred(&in.Caller, 0)
	if _, ok := in.GetFh(); ok && !set.DropSetIDs {
		cred = backend.Privileged // ftruncate: the descriptor is open for writing, whatever the mode says now
	}
	if in.Valid&^(fuse.FATTR_FH|fuse.FATTR_LOCKOWNER) == 0 {
		return s.chownNothing(ctx, &in.Caller, ino, out)
	}
	if set.DropSetIDs && (cred.UID == 0 || cred.Privileges != 0) { // otherwise its groups decide
		attr, err := s.backend.GetAttr(ctx, ino)
		if err != nil {
			return s.status(err)
		}
		cred = s.forSetGID(&in.Caller, cred, &attr)
	}
	attr, ignored, err := skipRollback(ctx, in)
	if err != nil {
		return s.status(err)
	}
	if ignored {
		set.Size = &attr.Size
	}
	if set.Size != nil {
		if err := s.caches.AwaitCuts(&ctx.req, in.NodeId, *set.Size); err != nil {
			return s.status(err)
		}
		defer s.caches.BeginTruncate(&ctx.req, in.NodeId, *set.Size)()
	}
	if !ignored {
		attr, err = s.applySetAttr(ctx, in, cred, set)
	}
	s.changes.Add(1)
	if err != nil {
		return s.status(err)
	}
	out.SetTimeout(s.caches.ReplySetAttr(&ctx.req, &attr, set.Size != nil))
	s.fillAttr(&out.Attr, &attr)
	return fuse.OK
}

// applySetAttr sends ftruncate through its open file, which may have lost a lock.
func (s *fileSystem) applySetAttr(ctx *call, in *fuse.SetAttrIn, cred client.Cred, set client.SetAttr) (client.Attr, error) {
	if fh, ok := in.GetFh(); ok && set.Size != nil {
		if h, ok := s.files.get(fh); ok {
			if err := s.marker.ready(ctx, h); err != nil {
				return client.Attr{}, err
			}
			return h.file.SetAttr(ctx, cred, set)
		}
	}
	return s.backend.SetAttr(ctx, cred, s.inode(in.NodeId), set)
}

// chownNothing handles a request that sets nothing: chown with neither owner nor group, or the
// kernel's preparation for a write to a file with privileges. Both clear the set-id bits.
func (s *fileSystem) chownNothing(ctx *call, caller *fuse.Caller, ino proto.InodeID, out *fuse.AttrOut) fuse.Status {
	attr, err := s.backend.GetAttr(ctx, ino)
	if err == nil && attr.Mode&unix.S_IFMT == unix.S_IFREG {
		attr, err = s.clearSetIDs(ctx, caller, &attr)
	}
	s.changes.Add(1)
	if err != nil {
		return s.status(err)
	}
	out.SetTimeout(s.caches.ReplySetAttr(&ctx.req, &attr, false))
	s.fillAttr(&out.Attr, &attr)
	return fuse.OK
}

func setAttr(in *fuse.SetAttrIn) (set client.SetAttr) {
	if mode, ok := in.GetMode(); ok {
		set.Mode = &mode
	}
	if uid, ok := in.GetUID(); ok {
		set.UID = &uid
	}
	if gid, ok := in.GetGID(); ok {
		set.GID = &gid
	}
	if size, ok := in.GetSize(); ok {
		set.Size = &size
		set.DropSetIDs = in.Valid&fuse.FATTR_KILL_SUIDGID != 0
	}
	if in.Valid&fuse.FATTR_ATIME != 0 {
		set.Atime = timeSet(in.Valid&fuse.FATTR_ATIME_NOW != 0, in.Atime, in.Atimensec)
	}
	if in.Valid&fuse.FATTR_MTIME != 0 {
		set.Mtime = timeSet(in.Valid&fuse.FATTR_MTIME_NOW != 0, in.Mtime, in.Mtimensec)
	}
	return set
}

// timeSet reads the kernel's form of a time; seconds before 1970 are negative.
func timeSet(now bool, sec uint64, nsec uint32) *client.TimeSet {
	if now {
		return &client.TimeSet{Now: true}
	}
	return &client.TimeSet{Time: time.Unix(int64(sec), int64(nsec))}
}

// Statx implements fuse.RawFileSystem. The kernel asks for it when a program
// wants the time of birth.
func (s *fileSystem) Statx(cancel <-chan struct{}, in *fuse.StatxIn, out *fuse.StatxOut) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	attr, err := s.backend.GetAttr(ctx, s.inode(in.NodeId))
	if err == nil {
		err = s.caches.ApplyByProxy(&ctx.req, &attr)
	}
	if err != nil {
		return s.status(err)
	}
	out.SetTimeout(s.caches.ReplyAttr(&ctx.req, &attr))
	out.Statx = fuse.Statx{
		Mask:      unix.STATX_BASIC_STATS | unix.STATX_BTIME,
		Blksize:   preferredIO(&attr),
		Nlink:     attr.Nlink,
		Uid:       attr.UID,
		Gid:       attr.GID,
		Mode:      uint16(shownMode(&attr)),
		Ino:       s.number(attr.Inode, attr.LiveGeneration),
		Size:      attr.Size,
		Blocks:    attr.Blocks,
		Atime:     statxTime(attr.Atime),
		Btime:     statxTime(attr.Btime),
		Ctime:     statxTime(attr.Ctime),
		Mtime:     statxTime(attr.Mtime),
		RdevMajor: unix.Major(uint64(attr.Rdev)),
		RdevMinor: unix.Minor(uint64(attr.Rdev)),
	}
	return fuse.OK
}

func statxTime(t time.Time) fuse.SxTime {
	return fuse.SxTime{Sec: uint64(t.Unix()), Nsec: uint32(t.Nanosecond())}
}

// statfsBlock is the unit of StatFs in bytes.
const statfsBlock = 4096

// StatFs implements fuse.RawFileSystem.
func (s *fileSystem) StatFs(cancel <-chan struct{}, in *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	ctx := s.begin(cancel, in)
	defer ctx.end()
	if s.threads.IsUmount(in.Pid) == procfs.Yes {
		return fuse.EAGAIN // see umount.go
	}
	stat, err := s.backend.StatFSAt(ctx, s.inode(in.NodeId))
	if err != nil {
		return s.status(err)
	}
	*out = fuse.StatfsOut{
		Blocks:  stat.TotalBytes / statfsBlock,
		Bfree:   stat.FreeBytes / statfsBlock,
		Bavail:  (stat.FreeBytes - min(stat.UnavailableBytes, stat.FreeBytes)) / statfsBlock,
		Files:   stat.Inodes + stat.FreeInodes,
		Ffree:   stat.FreeInodes,
		Bsize:   statfsBlock,
		Frsize:  statfsBlock,
		NameLen: maxName,
	}
	return fuse.OK
}
