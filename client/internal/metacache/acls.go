package metacache

import (
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/posix"
)

// This file follows the master's rules for ACLs. Every lease here must know its extended attributes.

// acl returns a copy of an ACL, or nil.
func (x xattrs) acl(name string) acl.List {
	list, _ := acl.Parse(x[name])
	return list
}

// setACL removes the ACL if list is nil.
func (x *xattrs) setACL(name string, list acl.List) {
	if list == nil {
		delete(*x, name)
	} else {
		x.set(name, list.Encode(nil))
	}
}

// chmod makes the access ACL agree with a new mode.
func (x *xattrs) chmod(mode uint32) {
	if list := x.acl(acl.AccessXattr); list != nil {
		list.SetMode(mode)
		x.setACL(acl.AccessXattr, list)
	}
}

// inode describes the inode for a permission check.
func (l *lease) inode() posix.Inode {
	n := inodeOf(&l.attr)
	if list := l.xattrs.acl(acl.AccessXattr); list != nil {
		n.ACL = func() acl.List { return list }
	}
	return n
}

// inherit returns the mode, group and ACLs of a new inode in this directory.
func (l *lease) inherit(who *posix.Cred, mode, umask uint32) (_, gid uint32, inherited xattrs) {
	defaults := l.xattrs.acl(acl.DefaultXattr)
	if defaults == nil || mode&posix.TypeMask == posix.TypeSymlink {
		mode, gid = who.Inherit(inodeOf(&l.attr), mode, umask)
		return mode, gid, nil
	}
	if mode&posix.TypeMask == posix.TypeDir {
		inherited.setACL(acl.DefaultXattr, defaults)
	}
	mode, gid = who.Inherit(inodeOf(&l.attr), mode, 0)
	mode, access := posix.InheritACL(mode, defaults)
	inherited.setACL(acl.AccessXattr, access)
	return mode, gid, inherited
}

// setACL applies setxattr to an ACL. It changes nothing if only the master can tell the result.
func (l *lease) setACL(who posix.Cred, name string, value []byte) bool {
	list, _ := acl.Parse(value)
	if list == nil || name == acl.DefaultXattr && !l.attr.IsDir() {
		return false
	}
	if name == acl.AccessXattr {
		if l.attr.Mode&posix.SetGID != 0 { // a privilege might keep the bit
			return false
		}
		if l.attr.Mode = who.ChmodByACL(inodeOf(&l.attr), list.Mode()); list.Minimal() {
			list = nil
		}
	}
	l.xattrs.setACL(name, list)
	return true
}
