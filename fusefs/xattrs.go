package fusefs

import (
	"context"
	"strings"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/fileid"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/internal/relay"
	"github.com/distrifs/distrifs/proto"
)

// ACLs travel as extended attributes. The kernel reads them for its permission checks and caches them
// with the mode. The master derives modes from them and handles inheritance.

// readByAll reports whether an extended attribute looks the same to every user: the ACLs, which the
// kernel reads by itself, and the security labels that ls reads. See xattr(7).
func readByAll(name string) bool {
	return acl.IsXattr(name) || strings.HasPrefix(name, "security.") && len(name) > len("security.")
}

// getXattr reads an extended attribute, unless the file is known to have none.
func (s *fileSystem) getXattr(ctx context.Context, cred client.Cred, ino proto.InodeID, name string) ([]byte, error) {
	if readByAll(name) && s.noXattrs.has(ino, s.now()) {
		return nil, proto.NoAttr
	}
	value, err := s.backend.GetXattr(ctx, cred, ino, name)
	if name == fileid.ClusterXattr && s.showsLive(ino) {
		value = fileid.AppendSnapshot(value, ino.Snapshot())
	}
	return value, err
}

// GetXAttr implements fuse.RawFileSystem. An empty buffer asks for the size.
func (s *fileSystem) GetXAttr(cancel <-chan struct{}, in *fuse.InHeader, name string, dest []byte) (uint32, fuse.Status) {
	if name == mounts.DescriptionXattr && in.NodeId == fuse.FUSE_ROOT_ID {
		s.remounted() // Remount reads it afterwards
		return fill(dest, s.description)
	}
	if name == processXattr && in.NodeId == fuse.FUSE_ROOT_ID {
		return fill(dest, describeProcess())
	}
	if name == restartXattr && in.NodeId == fuse.FUSE_ROOT_ID {
		return s.restartMount(cancel, in, dest)
	}
	if name == mounts.SyncXattr && in.NodeId == fuse.FUSE_ROOT_ID {
		return 0, s.syncAll(cancel, in)
	}
	ctx := s.begin(cancel, in)
	defer ctx.end()
	ino := s.caches.RealInode(in.NodeId)
	value, err := s.getXattr(ctx, s.searchCred(&in.Caller, ino, ""), ino, name)
	if name == proto.CapabilityXattr { // the kernel asks before a buffered write
		s.caches.BeforeBufferedWrite(&ctx.req, in.NodeId)
	}
	if err != nil {
		return 0, s.status(err)
	}
	return fill(dest, string(value))
}

// ListXAttr implements fuse.RawFileSystem: each name ends with a NUL.
func (s *fileSystem) ListXAttr(cancel <-chan struct{}, in *fuse.InHeader, dest []byte) (uint32, fuse.Status) {
	ctx := s.begin(cancel, in)
	defer ctx.end()
	names, err := s.backend.ListXattr(ctx, s.backend.ReadCred(&in.Caller, s.inode(in.NodeId).InSnapshot()), s.inode(in.NodeId))
	if err != nil {
		return 0, s.status(err)
	}
	var list strings.Builder
	for _, name := range names {
		list.WriteString(name)
		list.WriteByte(0)
	}
	return fill(dest, list.String())
}

// fill copies a value into a buffer that has room for it, and tells its size.
func fill(dest []byte, value string) (uint32, fuse.Status) {
	if len(dest) < len(value) {
		return uint32(len(value)), fuse.ERANGE // go-fuse makes it the size for an empty buffer
	}
	return uint32(copy(dest, value)), fuse.OK
}

// SetXAttr implements fuse.RawFileSystem.
func (s *fileSystem) SetXAttr(cancel <-chan struct{}, in *fuse.SetXAttrIn, name string, value []byte) fuse.Status {
	if name == relay.PermitXattr {
		return s.status(s.relays.Permit(s.senderOf(&in.InHeader), value))
	}
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	if err := s.awaitDirLocks(ctx, changing|ifByPath, in.NodeId); err != nil {
		return s.status(err)
	}
	ino := s.inode(in.NodeId)
	cred := s.backend.Cred(&in.Caller, 0)
	if name == acl.AccessXattr && s.aclVerdicts && in.SetXAttrFlags&fuse.SETXATTR_ACL_KILL_SGID == 0 {
		cred.Privileges |= proto.PrivilegeSetID // the authorizer verifies it
	}
	err := s.backend.SetXattr(ctx, cred, ino, name, value, in.Flags)
	result := s.changed(ctx, err, in.NodeId)
	s.noXattrs.set(ino)
	if name == proto.CapabilityXattr {
		s.capabilitySets.Add(1)
	}
	return result
}

// RemoveXAttr implements fuse.RawFileSystem.
func (s *fileSystem) RemoveXAttr(cancel <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	ctx := s.begin(cancel, in)
	defer ctx.end()
	if err := s.awaitDirLocks(ctx, changing|ifByPath, in.NodeId); err != nil {
		return s.status(err)
	}
	err := s.backend.RemoveXattr(ctx, s.backend.Cred(&in.Caller, 0), s.inode(in.NodeId), name)
	if acl.IsXattr(name) && proto.KindOf(err) == proto.NoAttr { // no error on a local filesystem, and tar relies on that
		var attr client.Attr
		if attr, err = s.backend.GetAttr(ctx, s.inode(in.NodeId)); err == nil && posix.CheckFlags(attr.Flags, posix.Alter) != proto.OK {
			err = proto.NotPermitted
		}
	}
	return s.changed(ctx, err, in.NodeId)
}
