package client

import (
	"context"
	"syscall"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/openfile"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/hostflags"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// This file opens files and directories. The inode is acquired before the session counts the open,
// so that a concurrent last close cannot release that open too.

// OpenInode opens a file by inode. Of the flags of open(2) it honors the access mode, O_TRUNC,
// O_APPEND, O_SYNC, O_DSYNC and O_NOATIME.
func (c *Client) OpenInode(ctx context.Context, cred Cred, ino proto.InodeID, flags uint32) (f *File, err error) {
	cred = c.effective(cred)
	i := c.files.Acquire(ino)
	c.addWriter(ino, flags)
	if flags&syscall.O_TRUNC != 0 {
		err = i.OpenTruncating(ctx, func() (err error) {
			f, err = c.openRemotely(ctx, cred, i, ino, flags)
			return err
		})
	} else if f = c.openLocally(cred, i, ino, flags); f == nil {
		f, err = c.openRemotely(ctx, cred, i, ino, flags)
	}
	if err != nil {
		i.Release()
		c.removeWriter(ino, flags)
	}
	return f, err
}

// addWriter counts an open if it is for writing, so that the master can tell other clients.
func (c *Client) addWriter(ino proto.InodeID, flags uint32) {
	if flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		c.sessions.AddWriter(ino)
	}
}

// removeWriter undoes addWriter.
func (c *Client) removeWriter(ino proto.InodeID, flags uint32) {
	if flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		c.sessions.RemoveWriter(ino, c.cache.HoldsExclusive)
	}
}

// openLocally opens a file under a lease, and for writing also with a kept open. It returns nil if the
// master must be asked.
func (c *Client) openLocally(cred Cred, i *openfile.Inode, ino proto.InodeID, flags uint32) *File {
	mask := uint32(posix.Read)
	switch access := flags & syscall.O_ACCMODE; {
	case access == syscall.O_WRONLY:
		mask = posix.Write
	case access != syscall.O_RDONLY:
		mask |= posix.Write
	case flags&hostflags.Exec != 0:
		mask = posix.Exec
	}
	attr, ok := c.openLeased(ino, mask&posix.Write != 0, func(attr Attr) bool {
		if !attr.IsRegular() || !metacache.Permits(cred, &attr, mask) || needsLiveRights(cred, ino) && !c.rights.stillOpenable(cred, &attr, mask) {
			return false
		}
		// The master's reply would locate many chunks that read-ahead would ask for one by one.
		_, located := c.chunks.Get(ino, 1)
		return located || attr.Size <= uint64(c.ChunkSize())
	})
	if !ok {
		return nil
	}
	f := c.newFile(cred, i, flags, attr, c.chunks.Stamp(), false)
	if mask&posix.Write == 0 {
		c.files.PrefetchAfter(ino)
	}
	return f
}

// openLeased records an open without the master, if a lease and may allow that.
func (c *Client) openLeased(ino proto.InodeID, writes bool, may func(Attr) bool) (attr Attr, ok bool) {
	if writes {
		ok = c.sessions.Reopen(ino, func() (leased bool) {
			attr, leased = c.cache.Kept.Reopenable(ino)
			return leased && may(attr)
		})
	} else {
		ok = c.sessions.OpenDelegated(ino, func() (leased bool) {
			attr, leased = c.cache.Openable(ino)
			return leased && may(attr)
		})
	}
	return attr, ok
}

// openRemotely asks the master. An open for writing may bring the delegation of the file's locks.
func (c *Client) openRemotely(ctx context.Context, cred Cred, i *openfile.Inode, ino proto.InodeID, flags uint32) (f *File, err error) {
	open := func() (reply *pb.OpenReply) {
		f, reply, err = c.requestOpen(ctx, cred, i, ino, flags)
		return reply
	}
	if flags&syscall.O_ACCMODE == syscall.O_RDONLY {
		open()
	} else {
		c.locker.Open(ino, open)
	}
	return f, err
}

func (c *Client) requestOpen(ctx context.Context, cred Cred, i *openfile.Inode, ino proto.InodeID, flags uint32) (*File, *pb.OpenReply, error) {
	var truncation *metacache.Mutation
	if flags&syscall.O_TRUNC != 0 {
		truncation = c.cache.BeginMutation(ino)
	}
	began, stamp, wasExclusive := c.cache.Begin(), c.chunks.Stamp(), c.cache.HoldsExclusive(ino)
	reply, err := c.sessions.Open(ctx, cred, ino, flags)
	if truncation != nil {
		truncation.End(reply.GetGrants(), err)
	}
	if err != nil {
		return nil, nil, err
	}
	attr := wire.Attr(reply.Attr)
	if flags&syscall.O_ACCMODE != syscall.O_RDONLY || truncation != nil {
		if err := c.refuseUnlinked("open", &attr); err != nil {
			return nil, nil, err
		}
	}
	if truncation != nil {
		truncation.PutAttr(&attr)
		c.cache.Kept.Emptied(ino)
	} else if c.cache.Admit(began, reply.Grants).PutAttr(&attr); flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		c.sessions.Keep(ino, func() bool { return c.cache.Kept.Keep(ino, reply.Grants, wasExclusive) })
	}
	f := c.newFile(cred, i, flags, attr, stamp, reply.WriteShared)
	for _, chunk := range reply.Chunks {
		c.chunks.Fill(stamp, ino, chunk.Index, chunkmap.FromWire(chunk))
	}
	return f, reply, nil
}

// newFile opens an existing file whose attributes were requested at stamp. writeShared is the
// master's hint.
func (c *Client) newFile(cred Cred, i *openfile.Inode, flags uint32, attr Attr, stamp chunkmap.Stamp, writeShared bool) *File {
	if first, ok := c.cache.TakeFirst(attr.Inode); ok {
		c.chunks.FillFirst(attr.Inode, first)
	}
	same, sinceOpen := c.chunks.ObserveAtOpen(attr.Inode, attr.Change, stamp)
	unchanged := same && flags&syscall.O_TRUNC == 0
	if writeShared = writeShared || c.cache.ChangedWhileOpen(attr.Inode); writeShared {
		i.NoteWriteShared()
	}
	return &File{c: c, h: i.Open(cred, flags, attr, unchanged), unchanged: unchanged && sinceOpen, writeShared: writeShared}
}

// refuseUnlinked fails a change by name of a file that has no name and is not open here. Without
// leases a cached name may lead to a file that another client has removed or replaced, and writes
// to it would be lost. Stale makes the kernel look the name up again and retry (LOOKUP_REVAL in
// Linux's path-lookup.rst). Only for regular files does the client know whether they are open.
func (c *Client) refuseUnlinked(op string, attr *Attr) error {
	if attr.Nlink > 0 || !attr.IsRegular() || c.cache.Enabled() || c.files.HasHandles(attr.Inode) {
		return nil
	}
	return wire.InodeName(attr.Inode).E(proto.Stale, op, "the file was removed or replaced by another client")
}

// CreateInode creates a regular file with the permission bits in mode, and opens it. If the name
// exists, it opens that file unless flags include O_EXCL.
func (c *Client) CreateInode(ctx context.Context, cred Cred, parent proto.InodeID, name string, mode, flags uint32) (*File, error) {
	cred = c.effective(cred)
	key := metacache.Key{Dir: parent, Name: name}
	if made, first, ok := c.createLocally(ctx, cred, key, metacache.Node{Mode: posix.TypeRegular | mode&posix.PermMask, WithChunk: true}); ok {
		c.addWriter(made.Attr.Inode, flags)
		h := c.files.Acquire(made.Attr.Inode).OpenNew(cred, flags, made.Attr, first, made.Mark)
		c.queue.Created()
		return &File{c: c, h: h}, nil
	}
	// A new file gets its first chunk with the reply, so a small one costs only create and commit.
	ticket, mutation := c.sessions.Ticket(ctx), c.cache.BeginEntryMutation(key)
	defer c.cache.ChangingEntries(key)()
	reply, on, err := session.Mutate(ctx, c.sessions, cred, "create", wire.EntryName(parent, name), func(ctx context.Context, who *pb.Caller) (*pb.CreateReply, error) {
		return c.master.Create(ctx, &pb.CreateRequest{
			Caller: who, Parent: uint64(parent), Name: []byte(name), Mode: mode, Exclusive: flags&syscall.O_EXCL != 0,
			Open: true, Flags: hostflags.ToWire(flags), Assign: flags&syscall.O_ACCMODE != syscall.O_RDONLY,
		})
	})
	if mutation.End(reply.GetGrants(), err); err != nil {
		c.sessions.OpenFailed(err)
		return nil, err
	}
	attr := wire.Attr(reply.Attr)
	mutation.PutAttr(&attr)
	mutation.PutEntry(key, attr.Inode, reply.ParentChange)
	mutation.PutParent(reply.Parent)
	i := c.files.Acquire(attr.Inode)
	c.addWriter(attr.Inode, flags)
	c.sessions.Opened(on, attr.Inode, ticket)
	if reply.Created {
		h := i.OpenNew(cred, flags, attr, chunkmap.FromWire(reply.Chunk), writeback.Mark{})
		c.prefetch.AfterCreate(ctx, parent)
		return &File{c: c, h: h}, nil
	}
	f := c.newFile(cred, i, flags, attr, c.chunks.Stamp(), reply.WriteShared)
	if flags&syscall.O_TRUNC == 0 {
		return f, nil
	}
	// Truncation is a second step, because it must be ordered with the inode's buffered writes.
	if err := i.Empty(ctx, cred); err != nil {
		if closeErr := f.Close(); closeErr != nil {
			c.opts.Logger.Warn("closing after a failed open", "error", closeErr)
		}
		return nil, err
	}
	return f, nil
}

// CreateUnnamed creates a regular file without a name in a directory and opens it, as O_TMPFILE does.
// It is deleted when it is closed, unless Link has given it a name.
func (c *Client) CreateUnnamed(ctx context.Context, cred Cred, parent proto.InodeID, mode, flags uint32) (*File, error) {
	cred = c.effective(cred)
	ticket, began := c.sessions.Ticket(ctx), c.cache.Begin()
	reply, on, err := session.Mutate(ctx, c.sessions, cred, "create an unnamed file in", wire.InodeName(parent), func(ctx context.Context, who *pb.Caller) (*pb.CreateReply, error) {
		return c.master.CreateUnnamed(ctx, &pb.CreateUnnamedRequest{Caller: who, Parent: uint64(parent), Mode: mode, Flags: hostflags.ToWire(flags)})
	})
	if err != nil {
		c.sessions.OpenFailed(err)
		return nil, err
	}
	attr := wire.Attr(reply.Attr)
	c.cache.Admit(began, reply.Grants).PutAttr(&attr)
	i := c.files.Acquire(attr.Inode)
	c.addWriter(attr.Inode, flags)
	c.sessions.Opened(on, attr.Inode, ticket)
	return &File{c: c, h: i.OpenNew(cred, flags, attr, chunkmap.FromWire(reply.Chunk), writeback.Mark{})}, nil
}

// OpenDir keeps a directory's inode alive until CloseDir, even if the directory is removed.
func (c *Client) OpenDir(ctx context.Context, ino proto.InodeID) error {
	c.files.OpenDir(ino)
	if _, ok := c.openLeased(ino, false, Attr.IsDir); ok {
		return nil
	}
	began := c.cache.Begin()
	reply, err := c.sessions.Open(ctx, Cred{}, ino, syscall.O_RDONLY)
	if err != nil {
		c.CloseDir(ino)
		return err
	}
	c.view.Replied(began, reply.Grants, reply.Attr)
	return nil
}

// CloseDir ends an OpenDir.
func (c *Client) CloseDir(ino proto.InodeID) { c.files.CloseDir(ino) }
