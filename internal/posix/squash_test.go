package posix

import (
	"reflect"
	"testing"

	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/proto"
)

func TestSquashRemovesRoot(t *testing.T) {
	groups := []uint32{5, 0}
	got := Cred{Groups: groups, Privileges: proto.PrivilegeOwner | proto.PrivilegeSetID}.Squash()
	want := Cred{UID: Nobody, GID: Nobody, Groups: []uint32{5, Nobody}, Privileges: proto.PrivilegeSetID | proto.Squashed}
	if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(got.Squash(), want) || groups[1] != 0 {
		t.Errorf("squashed to %+v, leaving groups %v", got, groups)
	}
	if CheckCreate(&AnyUser, TypeBlock, "") == proto.OK || CheckXattr(&AnyUser, Inode{UID: 7}, "trusted.a", Write) == proto.OK {
		t.Error("squashed privileges reach devices or trusted attributes")
	}
}

func TestAnyUserMayWhatSomeUserMay(t *testing.T) {
	naming := func(tag acl.Tag, id uint32) func() acl.List {
		return func() acl.List { return acl.List{{Tag: tag, Perm: 6, ID: id}, {Tag: acl.GroupObj, ID: acl.NoID}} }
	}
	for _, c := range []struct {
		n           Inode
		read, write bool
	}{
		{Inode{Mode: TypeRegular, UID: 7}, true, true},
		{Inode{Mode: TypeRegular | 0o660}, false, false},
		{Inode{Mode: TypeRegular | 0o640, GID: 7}, true, false},
		{Inode{Mode: TypeRegular | 0o602}, false, true},
		{Inode{Mode: TypeRegular | 0o711}, true, false},
		{Inode{Mode: TypeDir | 0o711}, false, false},
		{Inode{Mode: TypeRegular | 0o660, ACL: naming(acl.User, 7)}, true, true},
		{Inode{Mode: TypeRegular | 0o640, ACL: naming(acl.Group, 7)}, true, false},
		{Inode{Mode: TypeRegular | 0o660, GID: 7, ACL: naming(acl.Group, 0)}, false, false},
	} {
		if read, write := AnyUser.May(c.n, Read), AnyUser.May(c.n, Write); read != c.read || write != c.write {
			t.Errorf("mode %o of %d:%d: read %v, write %v", c.n.Mode, c.n.UID, c.n.GID, read, write)
		}
	}
}

func TestSquashedWritesKeepNoSetIDOfRoot(t *testing.T) {
	host := Cred{Privileges: proto.PrivilegeSetID}.Squash()
	for _, c := range []struct{ uid, gid, want uint32 }{{7, 7, 0o6777}, {7, 0, 0o4777}, {0, 7, 0o777}} {
		if got := host.ModeAfterWrite(Inode{Mode: 0o6777, UID: c.uid, GID: c.gid}); got != c.want {
			t.Errorf("%d:%d: mode %o, want %o", c.uid, c.gid, got, c.want)
		}
	}
}
