package state

import (
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func TestWhiteoutsNeedLevel5ButNoPrivilege(t *testing.T) {
	f := newFixture(t)
	dir := f.make(root, proto.RootInode, "d", typeDir|0o777)
	f.ok(&SetAttr{Header: f.header(root), Inode: dir, Set: SetMode, Mode: 0o2777})
	file := f.make(alice, dir, "f", typeFile|0o644)
	rename := func(who Cred, from, to string, noReplace bool) *Rename {
		return &Rename{Header: f.header(who), Parent: dir, Name: []byte(from), NewParent: dir, NewName: []byte(to), NoReplace: noReplace, Whiteout: true}
	}
	mknod := func(mode, rdev uint32) *Make {
		return &Make{Header: f.header(alice), Parent: dir, Name: []byte("node"), Mode: mode, Rdev: rdev}
	}
	f.ok(&RaiseFeatureLevel{Level: 4})
	f.want(proto.Invalid, rename(alice, "f", "g", false))
	f.want(proto.NotPermitted, mknod(typeChar, 0))

	f.ok(&RaiseFeatureLevel{Level: 5})
	f.want(proto.NotPermitted, mknod(typeChar, 1))
	f.want(proto.NotPermitted, mknod(typeBlock, 0))
	f.ok(mknod(typeChar, 0))
	f.want(proto.Exists, rename(alice, "f", "node", true))
	f.want(proto.NotFound, rename(alice, "none", "g", false))
	exchange := rename(alice, "f", "node", false)
	exchange.Exchange = true
	f.want(proto.Invalid, exchange)
	if f.ok(rename(alice, "f", "f", false)); f.lookup(dir, "f") != file {
		t.Error("a rename onto itself left a whiteout")
	}
	for _, names := range [][2]string{{"f", "g"}, {"g", "node"}} {
		f.ok(rename(alice, names[0], names[1], false))
		a := f.attr(f.lookup(dir, names[0]))
		if a.Mode != typeChar || a.Rdev != 0 || a.Nlink != 1 || a.UID != alice.UID || a.GID != 0 || f.lookup(dir, names[1]) != file {
			t.Errorf("%s is %+v", names[0], a)
		}
	}
	if n := f.Stats().Others; n != 3 {
		t.Errorf("%d special files, want two whiteouts and an orphan", n)
	}
}
