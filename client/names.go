package client

import (
	"context"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// Bounds of one page of a directory. Who lists with attributes waits longer for an entry, and shorter for a
// page: the next one, of twice as many, is on its way meanwhile.
const (
	pageEntries    = 4096
	pageWithAttrs  = 1024 // entries
	firstWithAttrs = 256  // likewise, in the first page, which somebody waits for
	pageBytes      = 256 << 10
)

func entriesOfPage(attrs bool) uint32 {
	if attrs {
		return pageWithAttrs
	}
	return pageEntries
}

// Lookup finds a name in a directory.
func (c *Client) Lookup(ctx context.Context, cred Cred, parent proto.InodeID, name string) (Attr, error) {
	attr, exact, err := c.lookupOrFind(ctx, cred, parent, name)
	if err == nil && !exact {
		attr, err = c.GetAttr(ctx, attr.Inode)
	}
	return attr, err
}

// Find is Lookup for who only goes on from there: size, links, times and change of a
// directory may be those from before this client's last changes in it. AttrTTL is 0 then.
func (c *Client) Find(ctx context.Context, cred Cred, parent proto.InodeID, name string) (Attr, error) {
	attr, _, err := c.lookupOrFind(ctx, cred, parent, name)
	return attr, err
}

func (c *Client) lookupOrFind(ctx context.Context, cred Cred, parent proto.InodeID, name string) (attr Attr, exact bool, err error) {
	known, ok := c.cachedName(cred, parent, name)
	if !ok && name != ".." && c.readInstead(ctx, parent) {
		known, ok = c.cachedName(cred, parent, name)
	}
	if ok {
		if known.absent {
			return Attr{}, false, proto.NotFound
		}
		return known.attr, !known.loose, nil
	}
	absent := c.leases.enabled() && name != ".."
	began, asked := c.leases.begin(), c.locations.asking()
	reply, err := session.Call(ctx, c.sessions, cred, "lookup", wire.EntryName(parent, name), func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.Lookup(ctx, &pb.LookupRequest{Caller: who, Parent: uint64(parent), Name: []byte(name), Absent: absent, First: absent})
	})
	if err != nil {
		return Attr{}, false, err
	}
	c.leases.admit(began, reply.Grants)
	if name != ".." {
		c.leases.noteName(began, reply.Grants, parent, name, proto.InodeID(reply.Attr.GetInode()), reply.ParentChange)
		defer c.readAlong(ctx, parent, false)
	}
	if reply.Attr == nil {
		return Attr{}, false, proto.NotFound
	}
	attrs, firsts := []Attr{wire.Attr(reply.Attr)}, []firstChunk{{asked: asked, change: reply.Attr.Change}}
	if reply.First != nil {
		firsts[0].location = locationOf(reply.First)
	}
	c.learnedFiles(began, reply.Grants, attrs, firsts)
	return attrs[0], true, nil
}

// cachedName is Lookup where no call is needed. Who may search the directory the kernel
// has checked; others than the kernel ask the master, unless nobody is denied anything.
func (c *Client) cachedName(cred Cred, parent proto.InodeID, name string) (found foundName, ok bool) {
	if !c.opts.PermissionsChecked && cred.UID != 0 || len(name) > proto.MaxName || name == "." || name == ".." {
		return foundName{}, false
	}
	found, ok = c.leases.lookup(parent, name)
	if ok && !found.absent && !found.loose {
		found.attr, ok = c.cachedAttr(found.attr.Inode)
	}
	return found, ok
}

// GetAttr reads the attributes of an inode.
func (c *Client) GetAttr(ctx context.Context, ino proto.InodeID) (Attr, error) {
	if attr, ok := c.cachedAttr(ino); ok {
		return attr, nil
	}
	began := c.leases.begin()
	reply, err := c.sendGetAttr(ctx, ino)
	if err != nil {
		return Attr{}, err
	}
	return c.learned(began, reply.Grants, reply.Attr), nil
}

// sendGetAttr asks for the attributes as the master has them.
func (c *Client) sendGetAttr(ctx context.Context, ino proto.InodeID) (*pb.AttrReply, error) {
	return session.Call(ctx, c.sessions, c.cred, "getattr", wire.InodeName(ino), func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.GetAttr(ctx, &pb.GetAttrRequest{Caller: who, Inode: uint64(ino)})
	})
}

// SetAttr changes attributes and returns all of them. A change of the size is
// ordered with the unwritten data of this client.
func (c *Client) SetAttr(ctx context.Context, cred Cred, ino proto.InodeID, set SetAttr) (Attr, error) {
	attr, err := c.setAttr(ctx, cred, ino, set)
	if err == nil {
		err = c.refuseNameless("setattr", &attr)
	}
	return attr, err
}

func (c *Client) setAttr(ctx context.Context, cred Cred, ino proto.InodeID, set SetAttr) (Attr, error) {
	if set.Size == nil && set.Mtime == nil {
		return c.sendSetAttr(ctx, cred, ino, set)
	}
	state := c.acquire(ino)
	defer c.giveBack(state)
	if set.Size != nil {
		return state.truncate(ctx, nil, cred, set)
	}
	if err := state.committing.acquire(ctx, "setattr"); err != nil {
		return Attr{}, err
	}
	defer state.committing.release()
	return c.sendSetAttr(ctx, cred, ino, set)
}

func (c *Client) sendSetAttr(ctx context.Context, cred Cred, ino proto.InodeID, set SetAttr) (Attr, error) {
	attr, _, err := c.sendSetAttrWithLevel(ctx, cred, ino, set)
	return attr, err
}

// sendSetAttrWithLevel also returns AttrReply.ClientLevel.
func (c *Client) sendSetAttrWithLevel(ctx context.Context, cred Cred, ino proto.InodeID, set SetAttr) (Attr, proto.FeatureLevel, error) {
	if set.Atime != nil {
		if err := c.atimes.Forget(ctx, ino); err != nil {
			return Attr{}, 0, err
		}
	}
	if attr, at, done := c.setAttrHere(cred, ino, set); done {
		if set.Mtime != nil {
			c.forgetMtime(ino)
		}
		return c.changedHere(attr, at), 0, nil
	}
	own := c.leases.changingModes(ino)
	reply, _, err := session.Mutate(ctx, c.sessions, cred, "setattr", wire.InodeName(ino), func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.SetAttr(ctx, &pb.SetAttrRequest{
			Caller: who, Inode: uint64(ino),
			Mode: set.Mode, Uid: set.UID, Gid: set.GID, Size: set.Size,
			Atime: wire.TimeSet(set.Atime), Mtime: wire.TimeSet(set.Mtime),
			DropSetIds: set.DropSetIDs, DropCapability: set.DropCapability,
		})
	})
	own.ended(reply.GetGrants(), err)
	if err != nil {
		return Attr{}, 0, err
	}
	if set.Mtime != nil {
		c.forgetMtime(ino)
	}
	return c.learnedOwn(own, reply.Grants, reply.Attr), proto.FeatureLevel(reply.ClientLevel), nil
}

// ReadDir lists entries behind a cookie (0: from the start).
func (c *Client) ReadDir(ctx context.Context, cred Cred, ino proto.InodeID, cookie uint64, want ListAttrs) (DirPage, error) {
	attrs := want != NoAttrs
	req := &pb.ReadDirRequest{Inode: uint64(ino), Cookie: cookie, MaxEntries: entriesOfPage(attrs), Attrs: attrs}
	if cookie == 0 {
		if page, ok := c.listedHere(cred, ino, attrs); ok {
			c.atimes.Note(ino, nil)
			return page, nil
		}
		if req.Also, req.Deep, req.Alone = c.leases.walkOn(ino); attrs && len(req.Also) == 0 && req.Deep == 0 {
			req.MaxEntries = firstWithAttrs
		}
	}
	var page DirPage
	ahead := false
	if cred.UID == 0 { // who may list the first page may list them all
		page, ahead = c.takePageAhead(ctx, ino, cookie, attrs)
	}
	if !ahead {
		var err error
		if page, err = c.readPage(ctx, cred, req); err != nil {
			return DirPage{}, err
		}
	}
	if cred.UID == 0 && (ahead || cookie == 0) { // not where somebody begins in the middle, perhaps again and again
		c.readPageAhead(ino, &page, want)
	}
	c.atimes.Note(ino, nil)
	return page, nil
}

// readPage carries a listing out and caches what it tells.
func (c *Client) readPage(ctx context.Context, cred Cred, req *pb.ReadDirRequest) (DirPage, error) {
	ino := proto.InodeID(req.Inode)
	req.MaxBytes, req.First = pageBytes, req.Attrs && c.leases.enabled()
	began, asked := c.leases.begin(), c.locations.asking()
	reply, err := session.Call(ctx, c.sessions, cred, "readdir", wire.InodeName(ino), func(ctx context.Context, who *pb.Caller) (*pb.ReadDirReply, error) {
		req.Caller = who
		return c.master.ReadDir(ctx, req)
	})
	if err != nil {
		return DirPage{}, err
	}
	c.leases.admit(began, reply.Grants)
	firsts := newFirstsOf(reply.Chains)
	learn := func(dir proto.InodeID, page *pb.ReadDirReply) (entries []DirEntry, as nameState, err error) {
		from, err := listing.Read(page.Entries)
		if err != nil {
			return nil, as, proto.E(proto.Malformed, "readdir", wire.InodeName(dir), "the master answers with "+err.Error())
		}
		entries = make([]DirEntry, 0, from.Len())
		attrs, found := make([]Attr, 0, from.Len()), make([]firstChunk, 0, from.Len())
		for e := (listing.Entry{}); from.Next(&e); {
			entry := DirEntry{Name: string(e.Name), Inode: proto.InodeID(e.Inode), Type: e.Type, Cookie: e.Cookie}
			if e.Attr != nil {
				attrs = append(attrs, wire.Attr(e.Attr))
				found = append(found, firstChunk{firsts.location(e.First), asked, e.Attr.Change})
				entry.Attr = &attrs[len(attrs)-1]
			}
			entries = append(entries, entry)
		}
		c.learnedFiles(began, reply.Grants, attrs, found)
		return entries, c.leases.noteListing(began, reply.Grants, dir, req.Cookie, page, entries), nil
	}
	entries, as, err := learn(ino, reply)
	for _, other := range reply.Also {
		if err == nil {
			_, _, err = learn(proto.InodeID(other.Inode), other)
		}
	}
	page := DirPage{End: reply.End, Parent: proto.InodeID(reply.Parent), Entries: entries}
	fstypes.SetVersion(&page, as)
	return page, err
}

// ReadLink reads the target of a symlink.
func (c *Client) ReadLink(ctx context.Context, ino proto.InodeID) (string, error) {
	if target, ok := c.leases.target(ino); ok {
		c.atimes.Note(ino, nil)
		return target, nil
	}
	began := c.leases.begin()
	reply, err := session.Call(ctx, c.sessions, c.cred, "readlink", wire.InodeName(ino), func(ctx context.Context, who *pb.Caller) (*pb.ReadLinkReply, error) {
		return c.master.ReadLink(ctx, &pb.ReadLinkRequest{Caller: who, Inode: uint64(ino)})
	})
	if err != nil {
		return "", err
	}
	c.atimes.Note(ino, nil)
	c.leases.admit(began, reply.Grants)
	c.leases.noteTarget(began, reply.Grants, ino, string(reply.Target))
	return string(reply.Target), nil
}

// Mkdir makes a directory.
func (c *Client) Mkdir(ctx context.Context, cred Cred, parent proto.InodeID, name string, mode uint32) (Attr, error) {
	if attr, done := c.makeNodeHere(ctx, cred, parent, name, node{mode: unix.S_IFDIR | mode&0o7777}); done {
		return attr, nil
	}
	return c.makeName(ctx, cred, "mkdir", parent, name, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.Mkdir(ctx, &pb.MkdirRequest{Caller: who, Parent: uint64(parent), Name: []byte(name), Mode: mode})
	})
}

// Mknod makes a regular file, FIFO, socket or device: mode has the type bits.
func (c *Client) Mknod(ctx context.Context, cred Cred, parent proto.InodeID, name string, mode, rdev uint32) (Attr, error) {
	if attr, done := c.makeNodeHere(ctx, cred, parent, name, node{mode: mode & (unix.S_IFMT | 0o7777), rdev: rdev}); done {
		return attr, nil
	}
	return c.makeName(ctx, cred, "mknod", parent, name, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.Mknod(ctx, &pb.MknodRequest{Caller: who, Parent: uint64(parent), Name: []byte(name), Mode: mode, Rdev: rdev})
	})
}

// Symlink makes a symlink that holds target.
func (c *Client) Symlink(ctx context.Context, cred Cred, parent proto.InodeID, name, target string) (Attr, error) {
	if attr, done := c.makeNodeHere(ctx, cred, parent, name, node{mode: unix.S_IFLNK | 0o777, target: target}); done {
		return attr, nil
	}
	return c.makeName(ctx, cred, "symlink", parent, name, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.Symlink(ctx, &pb.SymlinkRequest{Caller: who, Parent: uint64(parent), Name: []byte(name), Target: []byte(target)})
	})
}

// Link gives an inode another name.
func (c *Client) Link(ctx context.Context, cred Cred, ino, parent proto.InodeID, name string) (Attr, error) {
	var attr Attr
	var at writeback.Mark
	if c.tryHere(ctx, parent, func() (done bool) {
		attr, at, done = c.linkHere(cred, ino, parent, name)
		return done
	}) {
		return c.changedHere(attr, at), nil
	}
	own := c.leases.changing(parent, ino)
	reply, _, err := session.Mutate(ctx, c.sessions, cred, "link", wire.EntryName(parent, name), func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.Link(ctx, &pb.LinkRequest{Caller: who, Inode: uint64(ino), Parent: uint64(parent), Name: []byte(name)})
	})
	return c.madeName(own, parent, name, reply, err)
}

func (c *Client) makeName(ctx context.Context, cred Cred, op string, parent proto.InodeID, name string, fn func(context.Context, *pb.Caller) (*pb.AttrReply, error)) (Attr, error) {
	own := c.leases.changing(parent)
	reply, _, err := session.Mutate(ctx, c.sessions, cred, op, wire.EntryName(parent, name), fn)
	attr, err := c.madeName(own, parent, name, reply, err)
	if err == nil {
		c.wantDir(ctx, parent)
	}
	return attr, err
}

// madeName takes in the answer to a call that made a name.
func (c *Client) madeName(own *ownChange, parent proto.InodeID, name string, reply *pb.AttrReply, err error) (Attr, error) {
	own.ended(reply.GetGrants(), err)
	if err != nil {
		return Attr{}, err
	}
	attr := c.learnedOwn(own, reply.Grants, reply.Attr)
	own.name(reply.Grants, parent, name, attr.Inode, reply.ParentChange)
	if attr.IsDir() {
		own.made(reply.Grants, &attr)
	}
	return attr, nil
}

// Unlink removes the name of what is not a directory.
func (c *Client) Unlink(ctx context.Context, cred Cred, parent proto.InodeID, name string) error {
	return c.removeName(ctx, cred, "unlink", parent, name, func(ctx context.Context, request *pb.UnlinkRequest) (*pb.UnlinkReply, error) {
		return c.master.Unlink(ctx, request)
	})
}

// Rmdir removes an empty directory.
func (c *Client) Rmdir(ctx context.Context, cred Cred, parent proto.InodeID, name string) error {
	return c.removeName(ctx, cred, "rmdir", parent, name, func(ctx context.Context, request *pb.UnlinkRequest) (*pb.UnlinkReply, error) {
		return c.master.Rmdir(ctx, request)
	})
}

func (c *Client) removeName(ctx context.Context, cred Cred, op string, parent proto.InodeID, name string, fn func(context.Context, *pb.UnlinkRequest) (*pb.UnlinkReply, error)) error {
	here := func() bool { return c.removeHere(cred, parent, name, op == "rmdir") }
	if c.tryHere(ctx, parent, here) || c.takeOver(ctx, parent) && c.tryHere(ctx, parent, here) {
		return nil
	}
	own := c.leases.changing(append(c.leases.known(parent, name), parent)...)
	defer c.leases.leave(placeOf{parent, name})()
	reply, _, err := session.Mutate(ctx, c.sessions, cred, op, wire.EntryName(parent, name), func(ctx context.Context, who *pb.Caller) (*pb.UnlinkReply, error) {
		return fn(ctx, &pb.UnlinkRequest{Caller: who, Parent: uint64(parent), Name: []byte(name)})
	})
	own.ended(nil, err)
	if err != nil {
		return err
	}
	own.name(nil, parent, name, 0, reply.ParentChange)
	own.forget(proto.InodeID(reply.Inode))
	c.wantFiles(ctx, parent)
	return nil
}

// Rename moves a name. Flags are those of renameat2(2): RENAME_NOREPLACE and
// RENAME_EXCHANGE; any other is Invalid (L14). It tells which inodes have another name now, one or two.
func (c *Client) Rename(ctx context.Context, cred Cred, parent proto.InodeID, name string, newParent proto.InodeID, newName string, flags uint32) (moved [2]proto.InodeID, err error) {
	subject := wire.EntryName(parent, name) + " to " + wire.EntryName(newParent, newName)
	noReplace, exchange := flags&unix.RENAME_NOREPLACE != 0, flags&unix.RENAME_EXCHANGE != 0
	if flags&^(unix.RENAME_NOREPLACE|unix.RENAME_EXCHANGE) != 0 || noReplace && exchange {
		return moved, proto.E(proto.Invalid, "rename", subject, "these flags are not supported")
	}
	if !exchange && c.tryHere(ctx, parent, func() (done bool) {
		moved[0], done = c.renameHere(cred, parent, name, newParent, newName, noReplace)
		return done
	}) {
		return moved, nil
	}
	sole := c.leases.soleName(parent, name)
	own := c.leases.changing(append(append(c.leases.known(parent, name), c.leases.known(newParent, newName)...), parent, newParent)...)
	defer c.leases.leave(placeOf{parent, name}, placeOf{newParent, newName})()
	reply, _, err := session.Mutate(ctx, c.sessions, cred, "rename", subject, func(ctx context.Context, who *pb.Caller) (*pb.RenameReply, error) {
		return c.master.Rename(ctx, &pb.RenameRequest{
			Caller: who, Parent: uint64(parent), Name: []byte(name),
			NewParent: uint64(newParent), NewName: []byte(newName), NoReplace: noReplace, Exchange: exchange,
		})
	})
	own.ended(nil, err)
	if err != nil {
		return moved, err
	}
	ino, replaced, left := proto.InodeID(reply.Inode), proto.InodeID(reply.Replaced), proto.InodeID(0)
	if exchange {
		left = replaced
	}
	if !sole && replaced == 0 { // if both are names of one file, nothing has happened
		reply.ParentChange, reply.NewParentChange = 0, 0
	}
	if parent != newParent || name != newName {
		own.name(nil, parent, name, left, reply.ParentChange)
		own.name(nil, newParent, newName, ino, reply.NewParentChange)
		c.leases.movedNames(placeOf{parent, name}, placeOf{newParent, newName})
	}
	own.forget(ino)
	own.forget(replaced)
	c.wantFiles(ctx, parent)
	if newParent != parent {
		c.wantDir(ctx, newParent)
	}
	return [2]proto.InodeID{ino, left}, nil
}

// StatFS tells the space of the cluster.
func (c *Client) StatFS(ctx context.Context) (FSStat, error) {
	reply, err := session.Call(ctx, c.sessions, c.cred, "statfs", "", func(ctx context.Context, who *pb.Caller) (*pb.StatFSReply, error) {
		return c.master.StatFS(ctx, &pb.StatFSRequest{Caller: who})
	})
	if err != nil {
		return FSStat{}, err
	}
	return FSStat{TotalBytes: reply.TotalBytes, FreeBytes: reply.FreeBytes, Inodes: reply.Inodes, FreeInodes: reply.FreeInodes}, nil
}
