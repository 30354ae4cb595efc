package fusefs

import (
	"context"
	"errors"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// With FUSE_HANDLE_KILLPRIV_V2 the mount must do what the kernel does for a local write: clear the
// set-ID bits for an unprivileged writer, and remove file capabilities for any. The master does
// that for chown and truncate.

// incapable records that an open file had no capabilities.
type incapable struct {
	sets  uint64    // fileSystem.capabilitySets then
	until time.Time // after that, another mount may have set some
}

// isIncapable tells whether an open file is known to have no capabilities.
func (s *fileSystem) isIncapable(h *fileHandle) bool {
	known := h.incapable.Load()
	return known != nil && known.sets == s.capabilitySets.Load() && s.now().Before(known.until)
}

// nowIncapable precedes a check for capabilities. The caller stores the result if there are none.
func (s *fileSystem) nowIncapable() *incapable {
	return &incapable{sets: s.capabilitySets.Load(), until: s.now().Add(s.backend.CacheTTL())}
}

// beforeWrite is killPrivileges for a WRITE. It gets the write's lease first, because reading the
// attributes without one would cost an RPC and recall the leases of other writers.
func (s *fileSystem) beforeWrite(ctx context.Context, h *fileHandle, in *fuse.WriteIn, size int) error {
	if err := s.marker.load(ctx, h); err != nil {
		return err
	}
	if in.WriteFlags&fuse.WRITE_CACHE == 0 { // the kernel writes pages back through any handle
		if err := s.marker.check(h); err != nil {
			return err
		}
		unprivileged, err := h.file.PrepareWrite(ctx, int64(in.Offset), size, in.Flags&unix.O_APPEND != 0)
		if at := (placement{ctx.(*call), h, in}); err == nil {
			if err = at.chooseOffset(size, unprivileged); err == nil {
				err = at.checkCut()
			}
		}
		if unprivileged || err != nil {
			return err
		}
	}
	return s.killPrivileges(ctx, h, &in.Caller, in.WriteFlags&fuse.WRITE_KILL_SUIDGID != 0)
}

// killPrivileges precedes a write through a handle. It reads first, which is cheaper than a
// mutation that changes nothing.
func (s *fileSystem) killPrivileges(ctx context.Context, h *fileHandle, caller *fuse.Caller, setID bool) error {
	isIncapable := s.isIncapable(h)
	if !setID && isIncapable {
		return nil
	}
	known, attr := s.nowIncapable(), h.file.Attr()
	if setID && s.backend.CacheTTL() == 0 { // under a lease, current attributes are free
		now, err := s.backend.GetAttr(ctx, attr.Inode)
		if err != nil {
			return err
		}
		attr = now
	}
	cred, set := backend.Privileged, client.SetAttr{}
	if setID && attr.Mode&(unix.S_ISUID|unix.S_ISGID) != 0 {
		writer := s.forSetGID(caller, s.backend.Cred(caller, 0), &attr)
		if set.DropSetIDs = losesSetID(&attr, &writer); set.DropSetIDs {
			if cred = writer; s.backend.Guesses() {
				cred.Privileges |= proto.PrivilegeAccess // the handle is the proof
			}
		}
	}
	if !isIncapable {
		_, err := s.getXattr(ctx, backend.Privileged, attr.Inode, proto.CapabilityXattr)
		if err != nil && !errors.Is(err, proto.NoAttr) {
			return err
		}
		set.DropCapability = err == nil
	}
	if set.DropSetIDs || set.DropCapability {
		if _, err := s.backend.SetAttr(ctx, cred, attr.Inode, set); err != nil {
			return err
		}
		s.caches.InvalidateLater(s.caches.Node(attr.Inode))
	}
	if !isIncapable {
		h.incapable.Store(known)
	}
	return nil
}

// clearsSetIDs reports whether a caller's write clears set-id bits, for requests that do not say.
func (s *fileSystem) clearsSetIDs(caller *fuse.Caller) bool {
	return !s.backend.KeepsSetIDs(caller)
}

// forSetGID adapts the credential for DropSetIDs to the caller's capabilities. A set-group-ID bit without
// group execute stays for members of the group, and for CAP_FSETID in a namespace that has the file.
func (s *fileSystem) forSetGID(caller *fuse.Caller, cred client.Cred, attr *client.Attr) client.Cred {
	if !hasBareSetGID(attr) || cred.GID == attr.GID {
		return cred
	}
	status := s.backend.StatusOf(caller)
	switch capable := status.HasOver(procfs.CapFSetID, attr.UID, attr.GID); {
	case capable == procfs.Yes:
		cred.Privileges |= proto.PrivilegeSetID
	case capable == procfs.No && cred.UID == 0 && !s.rootSquash: // the master would leave the bit to root
		cred.UID, cred.Groups, cred.Privileges = posix.Nobody, status.Groups, proto.PrivilegeAccess
	}
	return cred
}

func hasBareSetGID(attr *client.Attr) bool {
	return attr.Mode&(unix.S_ISGID|unix.S_IXGRP) == unix.S_ISGID
}

// clearSetIDs clears the set-id bits for a request that the kernel has not checked. As on a local
// filesystem, that takes the rights of the owner or, except for chown, of a writer.
func (s *fileSystem) clearSetIDs(ctx context.Context, caller *fuse.Caller, attr *client.Attr) (client.Attr, error) {
	set, cred := client.SetAttr{DropSetIDs: true}, s.backend.Cred(caller, 0)
	// A caller that sees the filesystem both with an ID mapping and otherwise may have called without it,
	// so the mapping must grant nothing to a chown.
	status := s.backend.StatusOf(caller)
	doubtful := status != nil && status.Ambiguous
	inChown := procfs.No
	if attr.Mode&(unix.S_ISUID|unix.S_ISGID) != 0 {
		inChown = s.threads.InChown(caller.Pid) // only /proc tells that request from the one before a write
	}
	if doubtful && status.Unmapped != nil && inChown != procfs.No {
		status = status.Unmapped
		cred.UID, cred.GID, cred.Groups = status.FSUID, status.FSGID, status.Groups
	}
	owner := cred.UID == attr.UID || doubtful && s.userOf(caller) == attr.UID
	cred.Privileges = 0
	switch cred = s.forSetGID(caller, cred, attr); {
	case !losesSetID(attr, &cred), owner && !hasBareSetGID(attr):
		cred = backend.Privileged
	case !owner && inChown == procfs.Yes && status.HasOver(procfs.CapFOwner, attr.UID, attr.GID) == procfs.No:
		return client.Attr{}, proto.Ref{Inode: attr.Inode}.E(proto.NotPermitted, "chown", "it would clear a set-ID bit")
	case owner, s.backend.Guesses() && s.isOpenForWriting(attr.Inode): // a writer may have other IDs than it seems to
		cred.Privileges |= proto.PrivilegeAccess
	}
	cleared, err := s.backend.SetAttr(ctx, cred, attr.Inode, set)
	if errors.Is(err, proto.Access) {
		err = proto.NotPermitted
	}
	return cleared, err
}

func (s *fileSystem) isOpenForWriting(ino proto.InodeID) bool {
	for _, h := range s.files.all() {
		if h.node == s.caches.Node(ino) && h.flags&unix.O_ACCMODE != unix.O_RDONLY {
			return true
		}
	}
	return false
}

// losesSetID reports whether clearing the set-id bits on behalf of writer changes the mode.
func losesSetID(attr *client.Attr, writer *client.Cred) bool {
	cred := posix.Cred{UID: writer.UID, GID: writer.GID, Groups: writer.Groups, Privileges: writer.Privileges}
	return cred.ClearSetIDs(posix.Inode{Mode: attr.Mode, UID: attr.UID, GID: attr.GID}) != attr.Mode
}
