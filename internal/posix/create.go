package posix

import (
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/proto"
)

// Text is a name as a client (string) or the master ([]byte) holds it.
type Text interface{ string | []byte }

func contains[T Text](s T, b byte) bool {
	for i := range len(s) {
		if s[i] == b {
			return true
		}
	}
	return false
}

// CheckName decides whether name is a valid path component. It accepts "." and "..".
func CheckName[T Text](name T) proto.Kind {
	switch {
	case len(name) > proto.MaxName:
		return proto.NameTooLong
	case len(name) == 0:
		return proto.NotFound
	case contains(name, '/') || contains(name, 0):
		return proto.Invalid
	}
	return proto.OK
}

// CheckCreate decides whether the caller may create an inode of the type in mode. Only a symlink
// has a target. The caller also needs Write and Exec on the directory.
func CheckCreate[T Text](c *Cred, mode uint32, target T) proto.Kind {
	switch mode & TypeMask {
	case TypeRegular, TypeDir, TypeFIFO, TypeSocket:
	case TypeSymlink:
		switch {
		case len(target) == 0:
			return proto.NotFound
		case len(target) > proto.MaxSymlink:
			return proto.NameTooLong
		case contains(target, 0):
			return proto.Invalid
		}
	case TypeChar, TypeBlock:
		if !c.Has(proto.PrivilegeAccess) {
			return proto.NotPermitted
		}
	default:
		return proto.Invalid
	}
	return proto.OK
}

// Inherit returns the mode and group of an inode that the caller creates in dir, which has no
// default ACL. If it has one, pass a zero umask and give the result to [InheritACL].
func (c *Cred) Inherit(dir Inode, mode, umask uint32) (newMode, gid uint32) {
	mode &= TypeMask | PermMask
	gid = c.GID
	setGIDDir := dir.Mode&SetGID != 0
	if setGIDDir {
		gid = dir.GID
	}
	const setGIDExec = SetGID | groupExec
	switch {
	case mode&TypeMask == TypeSymlink:
		return TypeSymlink | RWXMask, gid
	case mode&TypeMask == TypeDir:
		mode = mode&^SetIDs | dir.Mode&SetGID
	case setGIDDir && mode&setGIDExec == setGIDExec && !c.keepsSetGID(gid):
		mode &^= SetGID
	}
	return mode &^ (umask & RWXMask), gid
}

// InheritACL returns the mode and access ACL of a new inode, other than a symlink, in a directory
// with a default ACL; see "Object creation and default ACLs" in acl(5). The access ACL is nil if the
// mode expresses it. It is built in place, overwriting defaults.
func InheritACL(mode uint32, defaults acl.List) (newMode uint32, access acl.List) {
	defaults.Inherit(mode)
	if !defaults.Minimal() {
		access = defaults
	}
	return mode&^RWXMask | defaults.Mode(), access
}
