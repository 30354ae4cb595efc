package posix

import (
	"slices"

	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/proto"
)

// Nobody is the user and the group that root becomes under root squash.
const Nobody = 65534

// AnyUser may do to an inode what at least one user other than root could.
var AnyUser = Cred{UID: Nobody, GID: Nobody, Privileges: proto.PrivilegeAccess | proto.Squashed}

// Squash returns the credentials under root squash. It is idempotent.
//
// The host of a squashed client can claim any other user, so it keeps PrivilegeAccess and
// PrivilegeSetID as far as one of them could do the same. That lets it act on behalf of an open
// file, whose permission bits no longer matter.
func (c Cred) Squash() Cred {
	if c.UID == 0 {
		c.UID = Nobody
	}
	if c.GID == 0 {
		c.GID = Nobody
	}
	if slices.Contains(c.Groups, 0) {
		c.Groups = slices.Clone(c.Groups)
		for i, gid := range c.Groups {
			if gid == 0 {
				c.Groups[i] = Nobody
			}
		}
	}
	c.Privileges = c.Privileges&(proto.PrivilegeAccess|proto.PrivilegeSetID) | proto.Squashed
	return c
}

// IsSquashed reports whether the credentials are a result of Squash.
func (c *Cred) IsSquashed() bool { return c.Privileges&proto.Squashed != 0 }

// hasLimited reports whether the caller has p within the limits of root squash.
func (c *Cred) hasLimited(p proto.Privileges) bool { return c.IsSquashed() && c.Privileges&p != 0 }

// anyUserMay reports whether each permission in mask is open to some user other than root, without
// group 0. An owner can give itself any. Executing a file implies reading it.
func anyUserMay(n Inode, mask uint32) bool {
	if n.UID != 0 {
		return true
	}
	var list acl.List
	if n.ACL != nil {
		list = n.ACL()
	}
	if list == nil {
		list = acl.FromMode(n.Mode)
	}
	allowed := n.Mode & 7
	for _, e := range list {
		if e.Tag == acl.GroupObj && n.GID != 0 || (e.Tag == acl.User || e.Tag == acl.Group) && e.ID != 0 {
			allowed |= uint32(e.Perm) & (n.Mode >> 3) // the group bits are the mask
		}
	}
	if n.Type() == TypeRegular && allowed&Exec != 0 {
		allowed |= Read
	}
	return allowed&mask == mask
}
