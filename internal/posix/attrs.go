package posix

import "github.com/distrifs/distrifs/proto"

// CheckChmod decides whether the caller may change the mode of n.
func (c *Cred) CheckChmod(n Inode) proto.Kind {
	switch {
	case n.Type() == TypeSymlink:
		return proto.NotSupported
	case !c.Owns(n):
		return proto.NotPermitted
	}
	return proto.OK
}

// Chmod returns the mode of n after the caller has set its permission bits to those of mode. The
// set-group-ID bit is silently dropped for a caller outside the inode's group.
func (c *Cred) Chmod(n Inode, mode uint32) uint32 {
	mode = n.Type() | mode&PermMask
	if !c.keepsSetGID(n.GID) {
		mode &^= SetGID
	}
	return mode
}

// ChmodByACL returns the mode of n after the caller has set an access ACL that stands for the nine
// permission bits rwx.
func (c *Cred) ChmodByACL(n Inode, rwx uint32) uint32 { return c.Chmod(n, n.Mode&^RWXMask|rwx) }

// CheckChown decides whether the caller may set the owner and group of n; nil leaves one unchanged.
// Without privilege, only the owner may, and only to the same owner and to the present group or one
// of the caller's.
func (c *Cred) CheckChown(n Inode, uid, gid *uint32) proto.Kind {
	switch {
	case uid == nil && gid == nil, c.Has(proto.PrivilegeOwner):
		return proto.OK
	case c.UID != n.UID, uid != nil && *uid != n.UID, gid != nil && *gid != n.GID && !c.InGroup(*gid):
		return proto.NotPermitted
	}
	return proto.OK
}

// ModeAfterChown returns the mode of n, which still has its old group, after a change of owner or
// group. Anything but a directory loses its set-id bits, even to a privileged caller; it also loses
// [proto.CapabilityXattr].
func (c *Cred) ModeAfterChown(n Inode) uint32 {
	if n.Type() == TypeDir {
		return n.Mode
	}
	return c.ClearSetIDs(n)
}

// ModeAfterWrite returns the mode of n after the caller has changed its data or size.
func (c *Cred) ModeAfterWrite(n Inode) uint32 {
	if c.Has(proto.PrivilegeSetID) {
		return n.Mode
	}
	if c.hasLimited(proto.PrivilegeSetID) && n.UID != 0 { // what the owner could set again
		if n.GID == 0 {
			return n.Mode &^ SetGID
		}
		return n.Mode
	}
	return c.ClearSetIDs(n)
}

// ClearSetIDs returns the mode of n without its set-id bits. Set-group-ID without group execute
// grants nothing (it marks mandatory locking), so it stays if the caller could have set it.
func (c *Cred) ClearSetIDs(n Inode) uint32 {
	if n.Mode&groupExec == 0 && c.keepsSetGID(n.GID) {
		return n.Mode &^ SetUID
	}
	return n.Mode &^ SetIDs
}

func (c *Cred) keepsSetGID(gid uint32) bool {
	return c.Has(proto.PrivilegeSetID) || c.InGroup(gid) || c.hasLimited(proto.PrivilegeSetID) && gid != 0
}

// CheckUtimes decides whether the caller may set times of n. Setting both to the current time
// (touch) needs only write permission; everything else is reserved for the owner.
func (c *Cred) CheckUtimes(n Inode, touch bool) proto.Kind {
	switch {
	case c.Owns(n):
		return proto.OK
	case !touch:
		return proto.NotPermitted
	case !c.May(n, Write):
		return proto.Access
	}
	return proto.OK
}
