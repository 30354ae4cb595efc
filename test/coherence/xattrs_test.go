package coherence

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	xattrOwner   = client.Cred{UID: 7, GID: 7}
	xattrCallers = []client.Cred{{}, {}, xattrOwner, xattrOwner, {UID: 8, GID: 7}, {UID: 9, GID: 9}}
	xattrNames   = []string{
		"user.a", "user.a", "user.a", "user.b", "trusted.a", "security.selinux", proto.CapabilityXattr,
		acl.AccessXattr, acl.AccessXattr, acl.DefaultXattr, "user.", "system.a", "user." + strings.Repeat("n", proto.MaxXattrName),
	}
	maskedACL = acl.List{
		{Tag: acl.UserObj, Perm: 6, ID: acl.NoID}, {Tag: acl.User, Perm: 6, ID: 9}, {Tag: acl.GroupObj, ID: acl.NoID},
		{Tag: acl.Mask, Perm: 6, ID: acl.NoID}, {Tag: acl.Other, ID: acl.NoID},
	}
)

// Random calls about extended attributes go to two inodes: one of a client that answers what it can, one of
// a client that always asks the master. Both are answered alike, and the master comes to hold what was answered. G2, G4
func TestXattrsHereAreTheMasters(t *testing.T) {
	testsize.Long(t)
	const inodes, calls = 300, 12
	cluster.NeedsLeases(t)
	c := cluster.Start(t, cluster.Options{Memory: true})
	own, ownCount := countedClient(t, c, client.Options{NamesBehind: true})
	defer own.Close()
	asker, askerCount := countedClient(t, c, client.Options{NoLeases: true})
	defer asker.Close()
	ctx, rnd := t.Context(), rand.New(rand.NewPCG(1, 2))
	ownDir, err := own.Mkdir(ctx, client.Cred{}, own.Root(), "own", 0o777)
	expect.NoError(t, err)
	askerDir, err := asker.Mkdir(ctx, client.Cred{}, own.Root(), "asker", 0o777)
	expect.NoError(t, err)
	for i := range inodes {
		here, err := makeOfAnyType(ctx, own, ownDir.Inode, i)
		expect.NoError(t, err)
		twin, err := makeOfAnyType(ctx, asker, askerDir.Inode, i)
		expect.NoError(t, err)
		for range calls {
			what, call := randomXattrCall(ctx, rnd)
			if got, want := call(own, here.Inode), call(asker, twin.Inode); got != want {
				t.Fatalf("inode %d of mode %o: %s: %.80s, the master answers %.80s", i, here.Mode, what, got, want)
			}
		}
		if got, want := describeInode(t, own, here.Inode), describeInode(t, asker, here.Inode); got != want {
			t.Fatalf("inode %d is\n%s\nand at the master\n%s", i, got, want)
		}
	}
	expect.NoError(t, own.SyncDir(ctx, ownDir.Inode))
	fewer, _ := ownCount.take()
	all, _ := askerCount.take()
	if method := pb.Master_SetXattr_FullMethodName; fewer[method] > all[method]-inodes/2 && c.BackgroundDone() == nil { // that recalls leases
		t.Errorf("too few were answered by the client: it made %d of %d calls", fewer[method], all[method])
	}
}

func makeOfAnyType(ctx context.Context, c *client.Client, dir proto.InodeID, i int) (client.Attr, error) {
	name := fmt.Sprint(i)
	switch i % 8 {
	case 0:
		return c.Symlink(ctx, xattrOwner, dir, name, "target")
	case 1:
		return c.Mknod(ctx, xattrOwner, dir, name, unix.S_IFIFO|0o666, 0)
	case 2, 3:
		return c.Mkdir(ctx, xattrOwner, dir, name, 0o1775)
	}
	return c.Mknod(ctx, xattrOwner, dir, name, unix.S_IFREG|0o660, 0)
}

// randomXattrCall gives a call that reads or changes extended attributes, or who may, and tells its answer.
func randomXattrCall(ctx context.Context, rnd *rand.Rand) (what string, call func(*client.Client, proto.InodeID) string) {
	cred, name := xattrCallers[rnd.IntN(len(xattrCallers))], xattrNames[rnd.IntN(len(xattrNames))]
	mode, gid := rnd.Uint32N(0o10000), 7+rnd.Uint32N(3)
	minimal := acl.FromMode(mode).Encode(nil)
	value := [][]byte{nil, make([]byte, 3000), minimal, minimal, maskedACL.Encode(nil)}[rnd.IntN(5)]
	flags := []uint32{0, 0, 0, unix.XATTR_CREATE, unix.XATTR_REPLACE}[rnd.IntN(5)]
	op := []string{"set", "set", "set", "set", "get", "get", "remove", "remove", "list", "chmod", "chgrp"}[rnd.IntN(11)]
	return fmt.Sprintf("%s %.30s by %d, flags %d", op, name, cred.UID, flags), func(c *client.Client, ino proto.InodeID) string {
		var answer any
		var err error
		switch op {
		case "set":
			err = c.SetXattr(ctx, cred, ino, name, value, flags)
		case "get":
			answer, err = c.GetXattr(ctx, cred, ino, name)
		case "remove":
			err = c.RemoveXattr(ctx, cred, ino, name)
		case "list":
			answer, err = c.ListXattr(ctx, cred, ino)
		case "chmod":
			_, err = c.SetAttr(ctx, cred, ino, client.SetAttr{Mode: &mode})
		case "chgrp":
			_, err = c.SetAttr(ctx, cred, ino, client.SetAttr{GID: &gid})
		}
		return fmt.Sprint(proto.KindOf(err), answer)
	}
}

// describeInode tells all that calls about extended attributes change.
func describeInode(t *testing.T, c *client.Client, ino proto.InodeID) string {
	t.Helper()
	attr, err := c.GetAttr(t.Context(), ino)
	expect.NoError(t, err)
	names, err := c.ListXattr(t.Context(), client.Cred{}, ino)
	expect.NoError(t, err)
	text := fmt.Sprintf("mode %o, ctime %d, change %d, plain %v", attr.Mode, attr.Ctime.UnixNano(), attr.Change, attr.Plain)
	for _, name := range names {
		value, err := c.GetXattr(t.Context(), client.Cred{}, ino, name)
		expect.NoError(t, err)
		text += fmt.Sprintf(", %s: %d bytes %.44x", name, len(value), value)
	}
	return text
}
