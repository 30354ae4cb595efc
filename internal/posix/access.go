package posix

import (
	"slices"

	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/proto"
)

// The bits of a mode, as in stat(2).
const (
	TypeMask    = 0o170000
	TypeFIFO    = 0o010000
	TypeChar    = 0o020000
	TypeDir     = 0o040000
	TypeBlock   = 0o060000
	TypeRegular = 0o100000
	TypeSymlink = 0o120000
	TypeSocket  = 0o140000

	SetUID   = 0o4000
	SetGID   = 0o2000
	SetIDs   = SetUID | SetGID
	Sticky   = 0o1000
	RWXMask  = 0o0777 // read, write and execute for owner, group and others
	PermMask = 0o7777 // everything but the type

	groupExec = 0o0010
	anyExec   = 0o0111
)

// The bits of an access mask, as in access(2). Exec on a directory is search permission.
const (
	Read  = 4
	Write = 2
	Exec  = 1
)

// Cred identifies a caller. UID 0 has every privilege.
type Cred struct {
	UID, GID   uint32
	Groups     []uint32 // supplementary
	Privileges proto.Privileges
}

// Inode is the part of an inode that the rules depend on.
type Inode struct {
	Mode, UID, GID uint32

	// ACL loads the access ACL. It is called only if the verdict depends on it. A nil function or
	// a nil result means that there is none.
	ACL func() acl.List
}

// Type returns the file type: one of the Type constants.
func (n Inode) Type() uint32 { return n.Mode & TypeMask }

// Has reports whether the caller has privilege p without limits.
func (c *Cred) Has(p proto.Privileges) bool {
	return !c.IsSquashed() && (c.UID == 0 || c.Privileges&p != 0)
}

// InGroup reports whether gid is the caller's primary group or a supplementary one.
func (c *Cred) InGroup(gid uint32) bool { return c.GID == gid || slices.Contains(c.Groups, gid) }

// Owns reports whether the caller may do what is reserved for the owner of n.
func (c *Cred) Owns(n Inode) bool { return c.UID == n.UID || c.Has(proto.PrivilegeOwner) }

// May reports whether the caller has every permission in mask. A privileged caller may do anything
// except execute a file that has no execute bit.
func (c *Cred) May(n Inode, mask uint32) bool {
	switch {
	case c.Has(proto.PrivilegeAccess):
		return mask&Exec == 0 || n.Type() == TypeDir || n.Mode&anyExec != 0
	case c.hasLimited(proto.PrivilegeAccess):
		return anyUserMay(n, mask) && (mask&Exec == 0 || n.Type() == TypeDir || n.Mode&anyExec != 0)
	case c.UID == n.UID: // the owner's ACL entry always equals the mode's owner bits
		return n.Mode>>6&mask == mask
	}
	member := c.InGroup(n.GID)
	if n.ACL != nil {
		if list := n.ACL(); list != nil {
			return list.Permits(&acl.Subject{UID: c.UID, In: c.InGroup, Member: member}, uint16(mask))
		}
	}
	if member {
		return n.Mode>>3&mask == mask
	}
	return n.Mode&mask == mask
}

// StickyAllows reports whether the sticky bit of dir, if set, lets the caller remove, rename or
// replace the entry for n. The caller also needs Write and Exec on dir.
func (c *Cred) StickyAllows(dir, n Inode) bool {
	return dir.Mode&Sticky == 0 || c.UID == dir.UID || c.Owns(n)
}
