package fusefs

import (
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

func TestOneUserGetsHalfOfTheHandles(t *testing.T) {
	f := newFixture(t)
	node, fh := f.create("f", unix.O_RDWR)
	f.Release(nil, &fuse.ReleaseIn{InHeader: header(node), Fh: fh})
	f.handleShares.limit = 4
	var file, dir fuse.OpenOut
	f.want("open of a missing file", f.Open(nil, &fuse.OpenIn{InHeader: header(999)}, &file), syscall.ESTALE)
	f.want("open", f.Open(nil, &fuse.OpenIn{InHeader: header(node)}, &file), 0)
	f.want("opendir", f.OpenDir(nil, &fuse.OpenIn{InHeader: header(1)}, &dir), 0)

	create := &fuse.CreateIn{InHeader: header(1), Mode: unix.S_IFREG}
	f.want("third open", f.Open(nil, &fuse.OpenIn{InHeader: header(node)}, &fuse.OpenOut{}), syscall.ENFILE)
	f.want("third opendir", f.OpenDir(nil, &fuse.OpenIn{InHeader: header(1)}, &fuse.OpenOut{}), syscall.ENFILE)
	f.want("create", f.Create(nil, create, "g", &fuse.CreateOut{}), syscall.ENFILE)
	f.want("tmpfile", f.Tmpfile(nil, create, &fuse.CreateOut{}), syscall.ENFILE)
	other := &fuse.OpenIn{InHeader: header(1)}
	other.Uid = 1000
	f.want("opendir of another user", f.OpenDir(nil, other, &fuse.OpenOut{}), 0)

	f.Release(nil, &fuse.ReleaseIn{InHeader: header(node), Fh: file.Fh})
	f.ReleaseDir(&fuse.ReleaseIn{Fh: dir.Fh})
	if u := &f.handleShares.usage; u.Of(0) != 0 || u.Total() != 1 {
		t.Errorf("after closing: %+v", u)
	}
}

func TestUserBeyondItsShareOfWaitsStillLocksAndUnlocks(t *testing.T) {
	f := newFixture(t)
	node, fh := f.create("f", unix.O_RDWR)
	f.waitShares.limit = 2
	f.want("lock", f.SetLkw(nil, lkIn(node, fh, 7, unix.F_WRLCK, 0)), 0)
	if !f.waitShares.take(0) {
		t.Fatal("a granted lock still counts as a wait")
	}
	f.want("wait", f.SetLkw(nil, lkIn(node, fh, 8, unix.F_WRLCK, 0)), syscall.ENOLCK)
	f.want("unlock", f.SetLkw(nil, lkIn(node, fh, 7, unix.F_UNLCK, 0)), 0)
	f.want("free lock", f.SetLkw(nil, lkIn(node, fh, 8, unix.F_WRLCK, 0)), 0)
	in := lkIn(node, fh, 8, unix.F_WRLCK, 0)
	in.Uid = 1000
	if f.want("lock of a user", f.SetLk(nil, in), 0); f.m.held.User != 1000 {
		t.Errorf("it counts for user %d", f.m.held.User)
	}
}

func TestLockOwnersAreBounded(t *testing.T) {
	f := newFixture(t)
	node, fh := f.create("f", unix.O_RDWR)
	f.ownerShares.limit = 4
	for owner, want := range []syscall.Errno{0, syscall.EAGAIN, syscall.ENOLCK} {
		f.want("lock", f.SetLk(nil, lkIn(node, fh, uint64(owner), unix.F_WRLCK, 0)), want)
	}
	if f.Release(nil, &fuse.ReleaseIn{InHeader: header(node), Fh: fh}); f.ownerShares.usage.Total() != 0 {
		t.Errorf("%d owners are left", f.ownerShares.usage.Total())
	}
}
