package metacache

import (
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestLocalMutationsAreQueuedInOrder(t *testing.T) {
	run(t, func(f *fixture) {
		f.ownDir(dir(1))
		sub := f.create(root, Key{1, "sub"}, posix.TypeDir|0o755)
		ino := f.create(root, Key{1, "a"}, posix.TypeRegular|0o644)
		f.create(root, Key{sub, "old"}, posix.TypeRegular|0o644)
		f.Link(root, ino, Key{1, "b"})
		f.Rename(root, Key{1, "a"}, Key{sub, "old"}, false)
		f.Remove(root, Key{1, "b"}, false)
		var kinds []string
		for _, op := range f.ops {
			kinds = append(kinds, op.Kind.String())
		}
		if !slices.Equal(kinds, []string{"MAKE", "MAKE", "MAKE", "LINK", "RENAME", "UNLINK"}) {
			t.Errorf("queued %v", kinds)
		}
		for ino, want := range map[proto.InodeID][3]uint64{1: {1, 3, 6}, sub: {1, 2, 3}, ino: {0, 1, 4}} {
			if a, _ := f.Attr(ino); [3]uint64{a.Size, uint64(a.Nlink), a.Change} != want {
				t.Errorf("inode %d has size %d, %d links, change %d; want %v", ino, a.Size, a.Nlink, a.Change, want)
			}
		}
		if found, _ := f.Lookup(Key{sub, "old"}); found.Attr.Inode != ino {
			t.Errorf("the new name refers to %+v", found)
		}
		if f.DiscardExclusive(func() bool { return true }); f.hasAttr(1) || f.hasAttr(ino) {
			t.Error("lost operations are still visible")
		}
	})
}

func TestDoubtfulMutationsAreLeftToTheMaster(t *testing.T) {
	user := fstypes.Cred{UID: 5, GID: 5, Privileges: proto.PrivilegeAccess | proto.PrivilegeOwner}
	create := func(f *fixture, cred fstypes.Cred, key Key, mode uint32) bool {
		_, _, ok := f.Create(cred, key, Node{Mode: mode})
		return ok
	}
	setAttr := func(f *fixture, cred fstypes.Cred, ino proto.InodeID, set fstypes.SetAttr) bool {
		_, ok := f.SetAttr(cred, ino, set)
		return ok
	}
	rename := func(f *fixture, cred fstypes.Cred, from, to Key, noReplace bool) bool {
		_, ok := f.Rename(cred, from, to, noReplace)
		return ok
	}
	setGID, uid := uint32(0o2755), uint32(6)
	// Directory 1 is sticky, set-group-ID and writable for all. It holds root's file "a" (100) and
	// directory "sub" (101), which holds "b" (102), and the user's file "own" (103).
	for name, mutate := range map[string]func(*fixture) bool{
		"existing name":  func(f *fixture) bool { return create(f, root, Key{1, "a"}, posix.TypeRegular) },
		"invalid name":   func(f *fixture) bool { return create(f, root, Key{1, ".."}, posix.TypeRegular) },
		"no permission":  func(f *fixture) bool { return create(f, user, Key{101, "x"}, posix.TypeRegular) },
		"device":         func(f *fixture) bool { return create(f, user, Key{1, "x"}, posix.TypeChar) },
		"foreign setgid": func(f *fixture) bool { return create(f, user, Key{1, "x"}, posix.TypeRegular|setGID) },
		"full queue":     func(f *fixture) bool { f.full = true; return f.Remove(root, Key{1, "a"}, false) },
		"busy inode":     func(f *fixture) bool { f.BeginMutation(100); return f.Remove(root, Key{1, "a"}, false) },
		"shared lease":   func(f *fixture) bool { f.recall(shared, 100); return f.Remove(root, Key{1, "a"}, false) },
		"sticky unlink":  func(f *fixture) bool { return f.Remove(user, Key{1, "a"}, false) },
		"sticky replace": func(f *fixture) bool { return rename(f, user, Key{1, "own"}, Key{1, "a"}, false) },
		"not empty":      func(f *fixture) bool { return f.Remove(root, Key{1, "sub"}, true) },
		"wrong type":     func(f *fixture) bool { return f.Remove(root, Key{1, "a"}, true) },
		"no replace":     func(f *fixture) bool { return rename(f, root, Key{1, "a"}, Key{1, "own"}, true) },
		"move directory": func(f *fixture) bool { return rename(f, root, Key{1, "sub"}, Key{101, "x"}, false) },
		"not the owner":  func(f *fixture) bool { return setAttr(f, user, 100, fstypes.SetAttr{Mode: new(uint32)}) },
		"chmod setgid":   func(f *fixture) bool { return setAttr(f, user, 103, fstypes.SetAttr{Mode: &setGID}) },
		"give away":      func(f *fixture) bool { return setAttr(f, user, 103, fstypes.SetAttr{UID: &uid}) },
		"truncate":       func(f *fixture) bool { return setAttr(f, root, 100, fstypes.SetAttr{Size: new(uint64)}) },
		"year 1":         func(f *fixture) bool { return setAttr(f, root, 100, fstypes.SetAttr{Mtime: &fstypes.TimeSet{}}) },
		"default ACL":    func(f *fixture) bool { _, ok := f.SetXattr(root, 1, acl.DefaultXattr, nil, 0); return ok },
	} {
		run(t, func(f *fixture) {
			top := dir(1)
			top.Mode |= posix.Sticky | posix.SetGID | 0o777
			f.ownDir(top)
			f.create(root, Key{1, "a"}, posix.TypeRegular|0o644)
			f.create(root, Key{f.create(root, Key{1, "sub"}, posix.TypeDir|0o755), "b"}, posix.TypeRegular)
			f.create(user, Key{1, "own"}, posix.TypeRegular|0o644)
			if queued := len(f.ops); mutate(f) || len(f.ops) != queued {
				t.Errorf("%s: applied locally", name)
			}
		})
	}
}

func TestAnOperationCarriesOnlyTheGroupsThatWereChecked(t *testing.T) {
	run(t, func(f *fixture) {
		top := dir(1)
		top.Mode, top.GID = top.Mode|0o070, 8
		f.ownDir(top)
		f.create(fstypes.Cred{UID: 5, GID: 5, Groups: []uint32{7, 8, 9}}, Key{1, "a"}, posix.TypeRegular)
		if got := f.ops[0].CallerGroups; !slices.Equal(got, []uint32{8}) {
			t.Errorf("groups %v", got)
		}
	})
}

func TestLocalXattrs(t *testing.T) {
	run(t, func(f *fixture) {
		f.give(exclusive, file(7))
		set, _ := f.SetXattr(root, 7, "trusted.a", []byte("value"), 0)
		value, _, _ := f.Xattr(root, 7, "trusted.a", posix.Read)
		_, _, leaked := f.Xattr(fstypes.Cred{UID: 5}, 7, "trusted.a", posix.Read)
		names, _ := f.XattrNames(fstypes.Cred{UID: 5}, 7)
		if string(value) != "value" || set.Attr.Plain || leaked || len(names) > 0 {
			t.Errorf("value %q, plain %v; a user may read: %v, and sees %q", value, set.Attr.Plain, leaked, names)
		}
		if removed, _ := f.RemoveXattr(root, 7, "trusted.a"); !removed.Attr.Plain || f.ops[1].Kind != pb.ChangeBehind_REMOVE_XATTR {
			t.Errorf("after the removal: %+v", removed.Attr)
		}
	})
}

func TestAFutureCtimeDoesNotSpread(t *testing.T) {
	run(t, func(f *fixture) {
		now := time.Now()
		stepped, skewed := &lease{attr: fstypes.Attr{Ctime: now.Add(time.Hour)}}, &lease{attr: fstypes.Attr{Ctime: now.Add(maxClockError / 2)}}
		if got := f.timestamp(stepped, skewed); !got.Equal(skewed.attr.Ctime) {
			t.Errorf("a change at %v is dated %v", now, got)
		}
	})
}

func TestPermits(t *testing.T) {
	owner, member, other := fstypes.Cred{UID: 7, GID: 1}, fstypes.Cred{UID: 8, GID: 2, Groups: []uint32{3, 4}}, fstypes.Cred{UID: 9, GID: 9}
	for _, test := range []struct {
		mode  uint32
		plain bool
		mask  uint32
		may   []fstypes.Cred
	}{
		{0o400, true, posix.Read, []fstypes.Cred{root, owner}},
		{0o040, true, posix.Read, []fstypes.Cred{root, member}},
		{0o004, true, posix.Read, []fstypes.Cred{root, other}},
		{0o444, false, posix.Read, []fstypes.Cred{root, owner}},
		{0o000, true, posix.Read, []fstypes.Cred{root}},
		{0o000, true, posix.Exec, nil},
		{0o010, true, posix.Exec, []fstypes.Cred{root, member}},
	} {
		attr := &fstypes.Attr{Mode: posix.TypeRegular | test.mode, UID: 7, GID: 4, Plain: test.plain}
		for _, cred := range []fstypes.Cred{root, owner, member, other} {
			want := false
			for _, may := range test.may {
				want = want || may.UID == cred.UID
			}
			if got := Permits(cred, attr, test.mask); got != want {
				t.Errorf("mode %o, plain %v, mask %x: user %d is permitted: %v", test.mode, test.plain, test.mask, cred.UID, got)
			}
		}
	}
}
