package client

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/hostflags"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// This file changes metadata: locally with write-back if possible, otherwise at the master.

const poolWaits = 8 // for reserved inodes, before a create goes to the master

// SetAttr changes attributes and returns all of them. A change of the size is ordered with this
// client's buffered writes.
func (c *Client) SetAttr(ctx context.Context, cred Cred, ino proto.InodeID, set SetAttr) (Attr, error) {
	cred = c.effective(cred)
	if set.Size != nil && c.sessions.EndKept(ino) { // the master checks no permission of a writer
		c.awaitReleases(ctx)
	}
	c.prefetch.BeforeSetAttr(ctx, ino, c.cache.Sweeps.NoteAttrChange(cred, ino, &set))
	attr, err := c.files.SetAttr(ctx, cred, ino, set)
	if err != nil {
		return Attr{}, err
	}
	return c.atimes.Overlay(attr), c.refuseUnlinked("setattr", &attr)
}

// tryLocally attempts a local mutation of a directory's entries. It tries again if only the
// directory's attributes, its ACLs or reserved inodes were missing.
func (c *Client) tryLocally(ctx context.Context, dir proto.InodeID, attempt func() bool) bool {
	if !c.opts.NamesBehind {
		return false
	}
	if attempt() {
		return true
	}
	if c.cache.LacksAttr(dir) {
		_, err := c.GetAttr(ctx, dir)
		return err == nil && attempt()
	}
	if c.cache.BeginXattrQuery(dir).ShouldList && c.cache.HoldsExclusive(dir) {
		_, err := c.ListXattr(ctx, Cred{}, dir)
		return err == nil && attempt()
	}
	for range poolWaits { // other callers may empty the refilled pool first
		if !c.cache.AwaitPool(ctx, dir) {
			return false
		}
		if attempt() {
			return true
		}
	}
	return false
}

// createLocally creates an inode, which counts as open until the caller closes it.
func (c *Client) createLocally(ctx context.Context, cred Cred, key metacache.Key, n metacache.Node) (made metacache.Applied, first chunkmap.Location, ok bool) {
	c.tryLocally(ctx, key.Dir, func() bool {
		made, first, ok = c.cache.Create(cred, key, n)
		return ok
	})
	return made, first, ok
}

// Mkdir creates a directory.
func (c *Client) Mkdir(ctx context.Context, cred Cred, parent proto.InodeID, name string, mode uint32) (Attr, error) {
	cred = c.effective(cred)
	n := metacache.Node{Mode: posix.TypeDir | mode&posix.PermMask}
	return c.createNode(ctx, cred, "mkdir", parent, name, n, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.Mkdir(ctx, &pb.MkdirRequest{
			Caller: who, Parent: uint64(parent), Name: []byte(name), Mode: mode, ExclusiveLease: c.opts.NamesBehind,
		})
	})
}

// Mknod creates a regular file, FIFO, socket or device. mode includes the type bits.
func (c *Client) Mknod(ctx context.Context, cred Cred, parent proto.InodeID, name string, mode, rdev uint32) (Attr, error) {
	cred = c.effective(cred)
	n := metacache.Node{Mode: mode & (posix.TypeMask | posix.PermMask), Rdev: rdev}
	return c.createNode(ctx, cred, "mknod", parent, name, n, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.Mknod(ctx, &pb.MknodRequest{Caller: who, Parent: uint64(parent), Name: []byte(name), Mode: mode, Rdev: rdev})
	})
}

// Symlink creates a symbolic link to target.
func (c *Client) Symlink(ctx context.Context, cred Cred, parent proto.InodeID, name, target string) (Attr, error) {
	cred = c.effective(cred)
	n := metacache.Node{Mode: posix.TypeSymlink | posix.RWXMask, Target: target}
	return c.createNode(ctx, cred, "symlink", parent, name, n, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.Symlink(ctx, &pb.SymlinkRequest{Caller: who, Parent: uint64(parent), Name: []byte(name), Target: []byte(target)})
	})
}

// attrRPC sends a request whose reply carries attributes.
type attrRPC func(context.Context, *pb.Caller) (*pb.AttrReply, error)

func (c *Client) createNode(ctx context.Context, cred Cred, op string, parent proto.InodeID, name string, n metacache.Node, send attrRPC) (Attr, error) {
	key := metacache.Key{Dir: parent, Name: name}
	if made, _, ok := c.createLocally(ctx, cred, key, n); ok {
		c.sessions.Closed(made.Attr.Inode)
		return made.Attr, nil
	}
	attr, err := c.addEntry(ctx, cred, op, key, c.cache.BeginMutation(parent), send)
	if err == nil {
		c.prefetch.AfterCreate(ctx, parent)
	}
	return attr, err
}

// addEntry sends a mutation that adds an entry, and caches the result.
func (c *Client) addEntry(ctx context.Context, cred Cred, op string, key metacache.Key, m *metacache.Mutation, send attrRPC) (Attr, error) {
	defer c.cache.ChangingEntries(key)()
	reply, _, err := session.Mutate(ctx, c.sessions, cred, op, wire.EntryName(key.Dir, key.Name), send)
	if m.End(reply.GetGrants(), err); err != nil {
		return Attr{}, err
	}
	attr := c.view.Mutated(m, reply.Attr)
	m.PutEntry(key, attr.Inode, reply.ParentChange)
	m.PutParent(reply.Parent)
	if attr.IsDir() {
		m.PutEmptyDir(&attr)
	}
	return attr, nil
}

// Link gives an inode another name.
func (c *Client) Link(ctx context.Context, cred Cred, ino, parent proto.InodeID, name string) (Attr, error) {
	cred = c.effective(cred)
	key := metacache.Key{Dir: parent, Name: name}
	if err := c.files.BeforeName(ctx, ino); err != nil {
		return Attr{}, err
	}
	var applied metacache.Applied
	if c.tryLocally(ctx, parent, func() (ok bool) {
		applied, ok = c.cache.Link(cred, ino, key)
		return ok
	}) {
		return c.view.Applied(applied), nil
	}
	return c.addEntry(ctx, cred, "link", key, c.cache.BeginMutation(parent, ino), func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.Link(ctx, &pb.LinkRequest{Caller: who, Inode: uint64(ino), Parent: uint64(parent), Name: []byte(name)})
	})
}

// Unlink removes a name of anything but a directory.
func (c *Client) Unlink(ctx context.Context, cred Cred, parent proto.InodeID, name string) error {
	cred = c.effective(cred)
	return c.removeEntry(ctx, cred, metacache.Key{Dir: parent, Name: name}, removeFile)
}

// Rmdir removes an empty directory. One with a quota, a trash or a snapshot schedule is Busy.
func (c *Client) Rmdir(ctx context.Context, cred Cred, parent proto.InodeID, name string) error {
	cred = c.effective(cred)
	return c.removeEntry(ctx, cred, metacache.Key{Dir: parent, Name: name}, removeDir)
}

// RmdirVolume is Rmdir that also ends the directory's quotas, trash and snapshot schedules, if the
// client may manage volumes.
func (c *Client) RmdirVolume(ctx context.Context, cred Cred, parent proto.InodeID, name string) error {
	cred = c.effective(cred)
	return c.removeEntry(ctx, cred, metacache.Key{Dir: parent, Name: name}, removeVolume)
}

// removal says what removeEntry may remove.
type removal int

const (
	removeFile removal = iota
	removeDir
	removeVolume
)

func (c *Client) removeEntry(ctx context.Context, cred Cred, key metacache.Key, what removal) error {
	defer c.passed.forget(key)
	isDir := what != removeFile
	attempt := func() bool { return c.cache.Remove(cred, key, isDir) }
	if c.tryLocally(ctx, key.Dir, attempt) || c.prefetch.BeforeRemove(ctx, key.Dir) && c.tryLocally(ctx, key.Dir, attempt) {
		c.prefetch.AfterLocalRemove(key.Dir)
		return nil
	}
	op, send := "unlink", c.master.Unlink
	if isDir {
		op, send = "rmdir", c.master.Rmdir
	}
	m := c.cache.BeginEntryMutation(key)
	defer c.cache.ChangingEntries(key)()
	reply, _, err := session.Mutate(ctx, c.sessions, cred, op, wire.EntryName(key.Dir, key.Name), func(ctx context.Context, who *pb.Caller) (*pb.UnlinkReply, error) {
		return send(ctx, &pb.UnlinkRequest{Caller: who, Parent: uint64(key.Dir), Name: []byte(key.Name), EndSettings: what == removeVolume})
	})
	if m.End(nil, err); err != nil {
		return err
	}
	m.PutEntry(key, 0, reply.ParentChange)
	m.PutParent(reply.Parent)
	m.Touched(proto.InodeID(reply.Inode))
	c.prefetch.AfterRemove(ctx, key.Dir)
	return nil
}

// Rename moves an entry, and returns the one or two inodes that have a new name. Flags are those of
// renameat2(2): RENAME_NOREPLACE, RENAME_EXCHANGE or RENAME_WHITEOUT. Any other is rejected as
// Invalid, never ignored (L14).
func (c *Client) Rename(ctx context.Context, cred Cred, parent proto.InodeID, name string, newParent proto.InodeID, newName string, flags uint32) (moved [2]proto.InodeID, err error) {
	cred = c.effective(cred)
	from, to := metacache.Key{Dir: parent, Name: name}, metacache.Key{Dir: newParent, Name: newName}
	defer c.passed.forget(from, to)
	subject := wire.EntryName(parent, name+" to "+wire.EntryName(newParent, newName).String()) // a path replaces both
	noReplace, exchange := flags&hostflags.RenameNoReplace != 0, flags == hostflags.RenameExchange
	whiteout := flags&hostflags.RenameWhiteout != 0
	if flags&^(hostflags.RenameNoReplace|hostflags.RenameWhiteout) != 0 && !exchange {
		return moved, subject.E(proto.Invalid, "rename", "these flags are not supported")
	}
	if err = c.beforeMove(ctx, cred, from); err == nil && exchange {
		err = c.beforeMove(ctx, cred, to)
	}
	if err != nil {
		return moved, err
	}
	if !exchange && !whiteout && c.tryLocally(ctx, parent, func() (ok bool) {
		moved[0], ok = c.cache.Rename(cred, from, to, noReplace)
		return ok
	}) {
		return moved, nil
	}
	found, ok := c.cache.Lookup(from)
	onlyName := ok && (found.Attr.IsDir() || found.Attr.Nlink == 1)
	entryMoved := c.cache.MovingEntry(from, to, exchange)
	m, stamp := c.cache.BeginEntryMutation(from, to), c.chunks.Stamp()
	defer c.cache.ChangingEntries(from, to)()
	reply, _, err := session.Mutate(ctx, c.sessions, cred, "rename", subject, func(ctx context.Context, who *pb.Caller) (*pb.RenameReply, error) {
		req := &pb.RenameRequest{
			Caller: who, Parent: uint64(parent), Name: []byte(name),
			NewParent: uint64(newParent), NewName: []byte(newName), NoReplace: noReplace, Exchange: exchange,
			Describe: ok && found.Attr.IsRegular(),
		}
		if whiteout { // see RenameRequest for the two flags
			req.Whiteout, req.NoReplace, req.Exchange = &pb.RenameWhiteout{NoReplace: noReplace}, true, true
		}
		return c.master.Rename(ctx, req)
	})
	if m.End(reply.GetMoved().GetGrants(), err); err != nil {
		return moved, err
	}
	if moved[0] = proto.InodeID(reply.Inode); exchange {
		moved[1] = proto.InodeID(reply.Replaced)
	}
	// The reply does not name a whiteout, and renaming a file onto another of its names does nothing.
	if whiteout || !onlyName && reply.Replaced == 0 {
		reply.ParentChange, reply.NewParentChange = 0, 0
	}
	if from != to {
		m.PutEntry(from, moved[1], reply.ParentChange)
		m.PutEntry(to, moved[0], reply.NewParentChange)
		entryMoved()
	}
	m.PutParent(reply.Parent)
	m.PutParent(reply.NewParent)
	if now := reply.Moved; now == nil {
		m.Touched(moved[0])
	} else {
		attr := wire.Attr(now.Attr)
		m.PutMoved(to, &attr, chunkmap.First{Location: chunkmap.FromWire(now.First), Stamp: stamp, Change: attr.Change})
		c.view.Merge(attr)
	}
	m.Touched(proto.InodeID(reply.Replaced))
	if !c.cache.HoldsExclusive(parent) || !c.cache.HoldsExclusive(moved[0]) { // else only the target was shared
		c.prefetch.AfterRemove(ctx, parent)
	}
	if newParent != parent {
		c.prefetch.AfterCreate(ctx, newParent)
	}
	return moved, nil
}

// beforeMove is openfile.Table.BeforeName for the file of an entry.
func (c *Client) beforeMove(ctx context.Context, cred Cred, key metacache.Key) error {
	found, ok := c.cache.Lookup(key)
	if !ok && c.files.MayPrecedeName() {
		var err error
		if found, err = c.lookup(ctx, cred, key); wire.Transient(err) { // the rename reports other errors
			return err
		}
	}
	if found.Attr.IsDir() { // any file may be below it
		return c.files.AwaitCloses(ctx)
	}
	return c.files.BeforeName(ctx, found.Attr.Inode)
}

// SyncDir is fsync(2) of a directory: it returns when all changes of its entries are durable. If
// some were lost, it reports that once.
func (c *Client) SyncDir(ctx context.Context, dir proto.InodeID) error {
	if err := c.files.AwaitCloses(ctx); err != nil {
		return err
	}
	return c.queue.SyncDir(ctx, dir)
}
