package endpoint

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/proto"
)

const nfs4ACL = "system.nfs4_acl"

func (x Xattr) isACL() bool {
	return x.name == nfs4ACL || strings.HasPrefix(x.name, "system.posix_acl_")
}

// failure returns the error of copying the attribute, if it matters. The loss of an ACL does, because
// it changes who has access.
func (x Xattr) failure(op, name string, err error) error {
	switch {
	case err == nil || !x.isACL() || proto.KindOf(err) == proto.NoData:
		return unlessRefused(pathError(op, name, err))
	case x.name != nfs4ACL:
		return pathError("keep the ACL of", name, err)
	case mirrorsMode(x.value):
		return nil
	}
	return pathError("keep the NFSv4 ACL of", name, fmt.Errorf("%w; see nfs4_getfacl, and use setfacl instead", err))
}

// setXattrs sets the attributes of a copy. If an ACL is lost, it leaves i the owner's permissions only:
// the mode's other bits may allow what the ACL has denied.
func setXattrs(name string, i *Info, attrs []Xattr, set func(Xattr) error) (failed error) {
	for _, x := range attrs {
		err := x.failure("set attribute of", name, set(x))
		if err != nil && x.isACL() {
			i.Mode &^= 0o077
			err = fmt.Errorf("%w; only its owner has access", err)
		}
		failed = cmp.Or(failed, err)
	}
	return failed
}

// mirrorsMode reports whether an NFSv4 ACL (RFC 7530, 6.2.1) is of the kind that a server derives
// from the mode of a file that has none.
func mirrorsMode(acl []byte) bool {
	const header, inherited = 16, 0x1 | 0x2 // an entry's type, flags, mask and length of its principal
	if len(acl) < 4 {
		return false
	}
	for acl = acl[4:]; len(acl) >= header; {
		flags, length := binary.BigEndian.Uint32(acl[4:]), uint64(binary.BigEndian.Uint32(acl[12:]))
		end := header + (length+3)&^3
		if end > uint64(len(acl)) || flags&inherited != 0 ||
			!slices.Contains([]string{"OWNER@", "GROUP@", "EVERYONE@"}, string(acl[header:header+length])) {
			return false
		}
		acl = acl[end:]
	}
	return len(acl) == 0
}
