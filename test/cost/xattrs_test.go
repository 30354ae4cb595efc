package cost

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/internal/expect"
)

const team = 50

// teamACL gives a named group these permissions.
func teamACL(mode uint32, perm uint16) []byte {
	list := acl.List{
		{Tag: acl.UserObj, ID: acl.NoID}, {Tag: acl.GroupObj, Perm: 5, ID: acl.NoID}, {Tag: acl.Group, Perm: perm, ID: team},
		{Tag: acl.Mask, ID: acl.NoID}, {Tag: acl.Other, ID: acl.NoID},
	}
	list.SetMode(mode)
	return list.Encode(nil)
}

// permissions describes an inode's mode, owner and extended attributes.
func permissions(t *testing.T, c *client.Client, ino proto.InodeID) string {
	t.Helper()
	attr, err := c.GetAttr(t.Context(), ino)
	expect.NoError(t, err)
	_, err = c.GetXattr(t.Context(), root, ino, "user.absent")
	text := fmt.Sprintf("%o %d:%d %v %v", attr.Mode, attr.UID, attr.GID, attr.Plain, proto.KindOf(err))
	names, err := c.ListXattr(t.Context(), root, ino)
	expect.NoError(t, err)
	for _, name := range names {
		value, err := c.GetXattr(t.Context(), root, ino, name)
		expect.NoError(t, err)
		text += fmt.Sprintf(" %s=%x", name, value)
	}
	return text
}

func TestCostOfReadingXattrs(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, reader, other := t.Context(), c.mount(), c.command()
		file, err := other.Mknod(ctx, root, other.Root(), "f", unix.S_IFREG|0o600, 0)
		expect.NoError(t, err)
		once := counts{"GetAttr": 1, "ListXattr": 1}
		for _, step := range []struct {
			name  string
			value []byte
			limit counts
		}{
			{"user.a", []byte("old"), once}, {"user.a", nil, once}, {acl.AccessXattr, teamACL(0o660, 6), once},
			{"user.a", noise(1, 5000), counts{"GetAttr": 1, "ListXattr": 4, "GetXattr": 9}}, // too large to cache
		} {
			expect.NoError(t, other.SetXattr(ctx, root, file.Inode, step.name, step.value, 0))
			want := permissions(t, other, file.Inode)
			c.costs("read all three times", step.limit, func() {
				for range 3 {
					if got := permissions(t, reader, file.Inode); got != want {
						t.Errorf("got %s, want %s", got, want)
					}
				}
			})
		}
	})
}

func TestCostOfCreatingUnderADefaultACL(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, own, admin := t.Context(), c.owner(), c.command()
		dir, err := admin.Mkdir(ctx, root, admin.Root(), "team", 0o770)
		expect.NoError(t, err)
		for _, name := range []string{acl.AccessXattr, acl.DefaultXattr} {
			expect.NoError(t, admin.SetXattr(ctx, root, dir.Inode, name, teamACL(0o770, 7), 0))
		}
		member := client.Cred{UID: 7, GID: 7, Groups: []uint32{team}}
		unpack := func(prefix string) {
			for i := range files {
				f, err := own.CreateInode(ctx, member, dir.Inode, fmt.Sprint(prefix, i), 0o600, unix.O_WRONLY)
				expect.NoError(t, err)
				_, err = own.SetAttr(ctx, member, f.Inode(), client.SetAttr{Mode: new(uint32(0o664))})
				expect.NoError(t, err)
				permissions(t, own, f.Inode())
				expect.NoError(t, f.Close())
			}
			expect.NoError(t, own.SyncDir(ctx, dir.Inode))
		}
		unpack("a") // acquires the lease
		settle()
		c.take()
		unpack("b")
		if spent := c.take(); spent["Create"]+spent["SetAttr"]+spent["GetXattr"]+spent["ListXattr"] > 0 {
			t.Errorf("%d files cost %v", files, spent)
		}
	})
}

// A client with leases and one without make the same random calls in two trees.
func TestCachedACLsAgreeWithTheMaster(t *testing.T) {
	trees := testsize.Seeds(t, 20, 100)
	run(t, func(t *testing.T, c *cluster) {
		ctx, own, asker := t.Context(), c.owner(), c.command()
		for seed := range trees {
			got, inodes := randomACLCalls(t, own, fmt.Sprint("own", seed), uint64(seed))
			want, _ := randomACLCalls(t, asker, fmt.Sprint("asker", seed), uint64(seed))
			for i := range want {
				if got[i] != want[i] {
					t.Fatalf("seed %d, call %d: got %s, want %s", seed, i, got[i], want[i])
				}
			}
			expect.NoError(t, own.SyncDir(ctx, inodes[0]))
			for _, ino := range inodes {
				if got, want := permissions(t, own, ino), permissions(t, asker, ino); got != want {
					t.Fatalf("seed %d: cached %s, stored %s", seed, got, want)
				}
			}
		}
	})
}

func randomACLCalls(t *testing.T, c *client.Client, name string, seed uint64) (results []string, inodes []proto.InodeID) {
	ctx, random := t.Context(), rand.New(rand.NewPCG(seed, 0))
	top, err := c.Mkdir(ctx, root, c.Root(), name, 0o777)
	expect.NoError(t, err)
	inodes = append(inodes, top.Inode)
	acls := []string{acl.AccessXattr, acl.DefaultXattr}
	for _, name := range acls {
		expect.NoError(t, c.SetXattr(ctx, root, top.Inode, name, teamACL(0o770|random.Uint32N(2)*7, uint16(random.IntN(2)*7)), 0))
	}
	callers := []client.Cred{root, {UID: 7, GID: 7, Groups: []uint32{9, team}, Umask: 0o077}, {UID: 8, GID: 8}}
	for i := range 30 {
		who, ino, name := callers[random.IntN(len(callers))], inodes[random.IntN(len(inodes))], fmt.Sprint(i)
		mode, list := random.Uint32N(0o10000)|random.Uint32N(0o1000), acls[random.IntN(2)]
		var made client.Attr
		call := random.IntN(10)
		switch call {
		case 0, 1:
			made, err = c.Mkdir(ctx, who, ino, name, mode)
		case 2:
			made, err = c.Mknod(ctx, who, ino, name, unix.S_IFREG|mode, 0)
		case 3:
			made, err = c.Symlink(ctx, who, ino, name, "target")
		case 4:
			_, err = c.SetAttr(ctx, who, ino, client.SetAttr{Mode: &mode})
		case 5:
			err = c.SetXattr(ctx, who, ino, list, teamACL(mode, uint16(random.IntN(8))), 0)
		case 6:
			err = c.SetXattr(ctx, who, ino, list, acl.FromMode(mode).Encode(nil), 0)
		case 7:
			err = c.RemoveXattr(ctx, who, ino, list)
		case 8:
			err = c.SetXattr(ctx, who, ino, "user.a", []byte(name), 0)
		case 9:
			_, err = c.GetXattr(ctx, who, ino, "user.a")
		}
		if made.Inode != 0 {
			ino, inodes = made.Inode, append(inodes, made.Inode)
		}
		results = append(results, fmt.Sprintln(call, proto.KindOf(err), permissions(t, c, ino)))
	}
	return results, inodes
}
