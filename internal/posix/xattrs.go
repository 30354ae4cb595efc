package posix

import (
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/proto"
)

// The namespaces of extended attributes, apart from that of ACLs.
const (
	userPrefix     = "user."
	securityPrefix = "security."
	trustedPrefix  = "trusted."
)

func hasPrefix[T Text](s T, prefix string) bool {
	return len(s) >= len(prefix) && string(s[:len(prefix)]) == prefix
}

// CheckXattr decides whether the caller may read (mask is Read) or change (mask is Write) the named
// extended attribute of n, following xattr(7).
func CheckXattr[T Text](c *Cred, n Inode, name T, mask uint32) proto.Kind {
	switch {
	case len(name) == 0 || len(name) > proto.MaxXattrName:
		return proto.Range
	case contains(name, 0):
		return proto.Invalid
	}
	switch string(name) {
	case userPrefix, securityPrefix, trustedPrefix:
		return proto.Invalid
	case acl.AccessXattr, acl.DefaultXattr:
		if mask == Write || n.Type() == TypeSymlink {
			return c.CheckChmod(n)
		}
		return proto.OK
	}
	switch {
	case hasPrefix(name, userPrefix):
		return c.checkUserXattr(n, mask)
	case hasPrefix(name, securityPrefix):
		if mask == Write && !c.Has(proto.PrivilegeAccess) {
			return proto.NotPermitted
		}
	case hasPrefix(name, trustedPrefix):
		if !c.Has(proto.PrivilegeAccess) {
			return hidden(mask)
		}
	default:
		return proto.NotSupported
	}
	return proto.OK
}

// checkUserXattr covers the user namespace. Only regular files and directories have it, under their
// permission bits; on a sticky directory only the owner may change it.
func (c *Cred) checkUserXattr(n Inode, mask uint32) proto.Kind {
	switch {
	case n.Type() != TypeRegular && n.Type() != TypeDir:
		return hidden(mask)
	case mask == Write && n.Type() == TypeDir && n.Mode&Sticky != 0 && !c.Owns(n):
		return proto.NotPermitted
	case !c.May(n, mask):
		return proto.Access
	}
	return proto.OK
}

// hidden is the error for an attribute whose existence must not be revealed.
func hidden(mask uint32) proto.Kind {
	if mask == Write {
		return proto.NotPermitted
	}
	return proto.NoAttr
}

// ListsXattr reports whether listxattr shows the named attribute to the caller.
func ListsXattr[T Text](c *Cred, name T) bool {
	return !hasPrefix(name, trustedPrefix) || c.Has(proto.PrivilegeAccess)
}
