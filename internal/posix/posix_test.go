package posix

import (
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/proto"
)

// Every inode in these tests belongs to user 1 and group 10.
var (
	root     = Cred{}
	owner    = Cred{UID: 1, GID: 10, Groups: []uint32{11}}
	outsider = Cred{UID: 1, GID: 30} // the owner, but not in the inode's group
	member   = Cred{UID: 2, GID: 20, Groups: []uint32{10}}
	other    = Cred{UID: 3, GID: 30}
)

func with(c Cred, p proto.Privileges) Cred { c.Privileges = p; return c }
func inode(mode uint32) Inode              { return Inode{Mode: mode, UID: 1, GID: 10} }
func file(perm uint32) Inode               { return inode(TypeRegular | perm) }
func dir(perm uint32) Inode                { return inode(TypeDir | perm) }

var symlink = inode(TypeSymlink | 0o777)

// namedUser is u::rw- u:3:rw- g::--- m::r-- o::rwx.
func namedUser() acl.List {
	return acl.List{
		{Tag: acl.UserObj, Perm: 6, ID: acl.NoID}, {Tag: acl.User, Perm: 6, ID: 3},
		{Tag: acl.GroupObj, ID: acl.NoID}, {Tag: acl.Mask, Perm: 4, ID: acl.NoID},
		{Tag: acl.Other, Perm: 7, ID: acl.NoID},
	}
}

func TestMay(t *testing.T) {
	listed := file(0o647)
	listed.ACL = namedUser
	unlisted := file(0o640)
	unlisted.ACL = func() acl.List { return nil }
	unread := file(0o600)
	unread.ACL = func() acl.List { t.Error("loaded an ACL that cannot matter"); return nil }
	for _, c := range []struct {
		name string
		cred Cred
		n    Inode
		mask uint32
		want bool
	}{
		{"owner bits", owner, file(0o600), Read | Write, true},
		{"every bit is needed", owner, file(0o400), Read | Write, false},
		{"owner ignores group and other bits", owner, file(0o077), Read, false},
		{"supplementary group", member, file(0o040), Read, true},
		{"member ignores other bits", member, file(0o707), Read, false},
		{"other bits", other, file(0o002), Write, true},
		{"other denied", other, file(0o770), Read, false},
		{"root", root, file(0), Read | Write, true},
		{"root searches", root, dir(0), Exec, true},
		{"root needs an execute bit", root, file(0o666), Exec, false},
		{"any execute bit will do", root, file(0o010), Exec, true},
		{"access privilege", with(other, proto.PrivilegeAccess), file(0), Write, true},
		{"another privilege", with(other, proto.PrivilegeOwner), file(0), Write, false},
		{"named user", other, listed, Read, true},
		{"named user is masked", other, listed, Write, false},
		{"group entry, not mask", member, listed, Read, false},
		{"no ACL", member, unlisted, Read, true},
		{"owner skips the ACL", owner, unread, Read, true},
		{"root skips the ACL", root, unread, Read, true},
	} {
		if got := c.cred.May(c.n, c.mask); got != c.want {
			t.Errorf("%s: got %v", c.name, got)
		}
	}
}

func TestStickyAllows(t *testing.T) {
	entry := Inode{Mode: TypeRegular | 0o666, UID: member.UID}
	for _, c := range []struct {
		cred Cred
		perm uint32
		want bool
	}{
		{other, 0o777, true},
		{other, 0o1777, false},
		{owner, 0o1777, true},
		{member, 0o1777, true},
		{root, 0o1777, true},
		{with(other, proto.PrivilegeOwner), 0o1777, true},
		{with(other, proto.PrivilegeAccess), 0o1777, false},
	} {
		if got := c.cred.StickyAllows(dir(c.perm), entry); got != c.want {
			t.Errorf("%+v in a directory of mode %o: got %v", c.cred, c.perm, got)
		}
	}
}

func TestChecks(t *testing.T) {
	id := func(v uint32) *uint32 { return &v }
	f := file(0o664)
	fowner, access := with(other, proto.PrivilegeOwner), with(other, proto.PrivilegeAccess)
	long := strings.Repeat("x", proto.MaxSymlink)
	for _, c := range []struct {
		name      string
		got, want proto.Kind
	}{
		{"chmod by owner", owner.CheckChmod(f), proto.OK},
		{"chmod by member", member.CheckChmod(f), proto.NotPermitted},
		{"chmod with privilege", fowner.CheckChmod(f), proto.OK},
		{"chmod of symlink", root.CheckChmod(symlink), proto.NotSupported},

		{"chown of nothing", other.CheckChown(f, nil, nil), proto.OK},
		{"chown with privilege", fowner.CheckChown(f, id(7), id(7)), proto.OK},
		{"chown to self", owner.CheckChown(f, id(1), nil), proto.OK},
		{"chown to another", owner.CheckChown(f, id(2), nil), proto.NotPermitted},
		{"chgrp to own group", owner.CheckChown(f, nil, id(11)), proto.OK},
		{"chgrp to present group", outsider.CheckChown(f, nil, id(10)), proto.OK},
		{"chgrp to foreign group", owner.CheckChown(f, id(1), id(12)), proto.NotPermitted},
		{"chgrp by member", member.CheckChown(f, nil, id(10)), proto.NotPermitted},

		{"utimes by owner", owner.CheckUtimes(file(0), false), proto.OK},
		{"utimes by writer", member.CheckUtimes(f, false), proto.NotPermitted},
		{"touch by writer", member.CheckUtimes(f, true), proto.OK},
		{"touch by reader", other.CheckUtimes(f, true), proto.Access},

		{"longest name", CheckName(long[:proto.MaxName]), proto.OK},
		{"long name", CheckName(long[:proto.MaxName+1]), proto.NameTooLong},
		{"empty name", CheckName(""), proto.NotFound},
		{"slash", CheckName([]byte("a/b")), proto.Invalid},
		{"NUL", CheckName("a\x00"), proto.Invalid},

		{"fifo", CheckCreate(&other, TypeFIFO, ""), proto.OK},
		{"no type", CheckCreate(&root, 0o644, ""), proto.Invalid},
		{"device", CheckCreate(&other, TypeChar, ""), proto.NotPermitted},
		{"device with privilege", CheckCreate(&access, TypeBlock, ""), proto.OK},
		{"longest target", CheckCreate(&other, TypeSymlink, long), proto.OK},
		{"long target", CheckCreate(&other, TypeSymlink, long+"x"), proto.NameTooLong},
		{"empty target", CheckCreate(&other, TypeSymlink, ""), proto.NotFound},
		{"NUL in target", CheckCreate(&other, TypeSymlink, []byte{0}), proto.Invalid},
	} {
		if c.got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, c.got, c.want)
		}
	}
}

func TestModeChanges(t *testing.T) {
	fsetid := with(outsider, proto.PrivilegeSetID)
	for _, c := range []struct {
		name string
		got  uint32
		want Inode
	}{
		{"chmod keeps the type", owner.Chmod(file(0), TypeDir|0o7777), file(0o7777)},
		{"chmod outside the group", outsider.Chmod(dir(0), 0o7777), dir(0o5777)},
		{"chmod with privilege", fsetid.Chmod(file(0), 0o2755), file(0o2755)},
		{"ACL keeps special bits", owner.ChmodByACL(file(0o7777), 0o640), file(0o7640)},
		{"ACL outside the group", outsider.ChmodByACL(file(0o7777), 0o640), file(0o5640)},
		{"chown by root", root.ModeAfterChown(file(0o7755)), file(0o1755)},
		{"chown keeps the locking mark", root.ModeAfterChown(file(0o6644)), file(0o2644)},
		{"chown of a directory", owner.ModeAfterChown(dir(0o6755)), dir(0o6755)},
		{"write by root", root.ModeAfterWrite(file(0o6755)), file(0o6755)},
		{"write with privilege", fsetid.ModeAfterWrite(file(0o6755)), file(0o6755)},
		{"write by owner", owner.ModeAfterWrite(file(0o6755)), file(0o755)},
		{"member keeps the locking mark", member.ModeAfterWrite(file(0o6666)), file(0o2666)},
		{"others clear it", other.ModeAfterWrite(file(0o6666)), file(0o666)},
	} {
		if c.got != c.want.Mode {
			t.Errorf("%s: got %o, want %o", c.name, c.got, c.want.Mode)
		}
	}
}

func TestInherit(t *testing.T) {
	for _, c := range []struct {
		name             string
		cred             Cred
		dir, asked, want Inode
		umask, gid       uint32
	}{
		{"umask", other, dir(0o777), file(0o7777), file(0o7755), 0o7022, 30},
		{"unknown bits", other, dir(0o777), file(1<<20 | 0o644), file(0o644), 0, 30},
		{"directory drops set-id", other, dir(0o777), dir(0o7777), dir(0o1777), 0, 30},
		{"directory inherits setgid", other, dir(0o2777), dir(0o755), dir(0o2755), 0, 10},
		{"setgid by non-member", other, dir(0o2777), file(0o2755), file(0o755), 0, 10},
		{"judged before the umask", other, dir(0o2777), file(0o2755), file(0o700), 0o77, 10},
		{"locking mark by non-member", other, dir(0o2777), file(0o2644), file(0o2644), 0, 10},
		{"setgid by member", member, dir(0o2777), file(0o2755), file(0o2755), 0, 10},
		{"symlink", other, dir(0o2777), inode(TypeSymlink | 0o4000), symlink, 0o77, 10},
	} {
		if mode, gid := c.cred.Inherit(c.dir, c.asked.Mode, c.umask); mode != c.want.Mode || gid != c.gid {
			t.Errorf("%s: got mode %o group %d, want %o and %d", c.name, mode, gid, c.want.Mode, c.gid)
		}
	}
}

func TestInheritACL(t *testing.T) {
	want := namedUser()
	want.SetMode(0o644)
	mode, access := InheritACL(TypeRegular|0o4764, namedUser())
	if mode != TypeRegular|0o4644 || !slices.Equal(access, want) {
		t.Errorf("got mode %o and %v", mode, access)
	}
	if mode, access := InheritACL(TypeDir|0o777, acl.FromMode(0o750)); mode != TypeDir|0o750 || access != nil {
		t.Errorf("minimal ACL: got mode %o and %v", mode, access)
	}
}

func TestCheckXattr(t *testing.T) {
	f := file(0o664)
	for _, c := range []struct {
		cred        Cred
		n           Inode
		name        string
		read, write proto.Kind
	}{
		{root, f, "", proto.Range, proto.Range},
		{root, f, "user." + strings.Repeat("x", 251), proto.Range, proto.Range},
		{root, f, "user.\x00", proto.Invalid, proto.Invalid},
		{root, f, "user.", proto.Invalid, proto.Invalid},
		{root, f, "trusted", proto.NotSupported, proto.NotSupported},
		{root, f, "system.", proto.NotSupported, proto.NotSupported},
		{root, f, "os2.x", proto.NotSupported, proto.NotSupported},
		{member, f, "user.x", proto.OK, proto.OK},
		{other, f, "user.x", proto.OK, proto.Access},
		{root, symlink, "user.x", proto.NoAttr, proto.NotPermitted},
		{other, dir(0o1777), "user.x", proto.OK, proto.NotPermitted},
		{owner, dir(0o1777), "user.x", proto.OK, proto.OK},
		{other, file(0o1777), "user.x", proto.OK, proto.OK},
		{owner, file(0), "security.x", proto.OK, proto.NotPermitted},
		{root, symlink, "security.x", proto.OK, proto.OK},
		{owner, f, "trusted.x", proto.NoAttr, proto.NotPermitted},
		{with(other, proto.PrivilegeAccess), f, "trusted.x", proto.OK, proto.OK},
		{owner, file(0), acl.AccessXattr, proto.OK, proto.OK},
		{member, f, acl.DefaultXattr, proto.OK, proto.NotPermitted},
		{root, symlink, acl.AccessXattr, proto.NotSupported, proto.NotSupported},
	} {
		read, write := CheckXattr(&c.cred, c.n, c.name, Read), CheckXattr(&c.cred, c.n, []byte(c.name), Write)
		if read != c.read || write != c.write {
			t.Errorf("%q by %d on mode %o: read %v, write %v; want %v, %v",
				c.name, c.cred.UID, c.n.Mode, read, write, c.read, c.write)
		}
	}
	if ListsXattr(&owner, "trusted.x") || !ListsXattr(&root, "trusted.x") || !ListsXattr(&other, "user.x") {
		t.Error("listxattr must hide exactly the trusted namespace, from unprivileged callers")
	}
}

func TestNoAllocations(t *testing.T) {
	name, list := []byte("user."+strings.Repeat("x", 200)), namedUser()
	allocs := testing.AllocsPerRun(10, func() {
		cred, n := Cred{UID: 3, Groups: []uint32{7}}, file(0o647)
		n.ACL = func() acl.List { return list }
		if CheckXattr(&cred, n, name, Read) != proto.OK || CheckName(name) != proto.OK {
			t.Error("refused")
		}
	})
	if allocs != 0 {
		t.Errorf("%v allocations", allocs)
	}
}
