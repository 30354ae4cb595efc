package client

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/dirprefetch"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// This file reads metadata, from the cache if possible.

// Lookup finds a name in a directory.
func (c *Client) Lookup(ctx context.Context, cred Cred, parent proto.InodeID, name string) (Attr, error) {
	cred = c.effective(cred)
	found, err := c.lookup(ctx, cred, metacache.Key{Dir: parent, Name: name})
	if found.Partial {
		return c.GetAttr(ctx, found.Attr.Inode)
	}
	return found.Attr, err
}

// Find is a cheaper Lookup for intermediate path components. A directory's size, link count, times
// and change counter may predate recent changes in it; AttrTTL returns 0 in that case.
func (c *Client) Find(ctx context.Context, cred Cred, parent proto.InodeID, name string) (Attr, error) {
	cred = c.effective(cred)
	found, err := c.lookup(ctx, cred, metacache.Key{Dir: parent, Name: name})
	return found.Attr, err
}

func (c *Client) lookup(ctx context.Context, cred Cred, key metacache.Key) (metacache.Found, error) {
	snapshots := key.Name == proto.SnapshotDir
	cacheable := key.Name != ".." && !snapshots
	found, ok := c.cachedEntry(cred, key)
	if found.Refetch != 0 && !needsLiveRights(cred, key.Dir) { // repeated misses on one name must not start stat-ahead
		if attr, err := c.GetAttr(ctx, found.Refetch); proto.KindOf(err) != proto.Stale {
			return metacache.Found{Attr: attr}, err
		}
	}
	if !ok && cacheable && c.prefetch.BeforeLookup(ctx, key.Dir) {
		found, ok = c.cachedEntry(cred, key)
	}
	if ok && needsLiveRights(cred, key.Dir) {
		ok = c.rights.stillReachable(ctx, cred, key, &found)
	}
	switch c.view.Entries.Count(ok); {
	case ok && found.Absent:
		return found, proto.NotFound
	case ok:
		return found, nil
	}
	leased := cacheable && c.cache.Enabled()
	began, stamp := c.cache.Begin(), c.chunks.Stamp()
	reply, err := session.Lookup(ctx, c.sessions, cred, key.Dir, key.Name, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.Lookup(ctx, &pb.LookupRequest{
			Caller: who, Parent: uint64(key.Dir), Name: []byte(key.Name), Absent: leased, First: leased, Snapshots: snapshots,
		})
	})
	if err != nil {
		return metacache.Found{}, err
	}
	fill := c.cache.Admit(began, reply.Grants)
	if cacheable {
		fill.PutEntry(key, proto.InodeID(reply.Attr.GetInode()), reply.ParentChange)
		defer c.prefetch.AfterLookup(ctx, key.Dir, key.Name, reply.Attr != nil)
	} else if snapshots {
		fill.PutSnapshotDir(key, proto.InodeID(reply.Attr.GetInode()))
	}
	if reply.Attr == nil {
		return metacache.Found{}, proto.NotFound
	}
	attrs := []Attr{wire.Attr(reply.Attr)}
	if attrs[0].IsDir() {
		fill.NoteSubdirLookup(key.Dir, attrs[0].Inode)
	}
	fill.PutFiles(attrs, []chunkmap.First{{Location: chunkmap.FromWire(reply.First), Stamp: stamp, Change: reply.Attr.Change}})
	return metacache.Found{Attr: c.view.Merge(attrs[0])}, nil
}

// cachedEntry is lookup without the master. The cache does not check search permission, so it
// serves only root and callers that have checked it themselves.
func (c *Client) cachedEntry(cred Cred, key metacache.Key) (found metacache.Found, ok bool) {
	if !c.rights.maySearch(cred, key.Dir) || len(key.Name) > proto.MaxName || key.Name == "." || key.Name == ".." {
		return found, false
	}
	if found, ok = c.cache.Lookup(key); ok && !found.Absent && !found.Partial {
		found.Attr, ok = c.view.CachedAttr(found.Attr.Inode)
	}
	return found, ok
}

// GetAttr reads the attributes of an inode.
func (c *Client) GetAttr(ctx context.Context, ino proto.InodeID) (Attr, error) {
	return c.view.GetAttr(ctx, ino)
}

// ReadLink reads the target of a symlink.
func (c *Client) ReadLink(ctx context.Context, ino proto.InodeID) (string, error) {
	target, ok := c.cache.Target(ino)
	if !ok {
		began := c.cache.Begin()
		reply, _, err := session.Read(ctx, c.sessions, c.cred, "readlink", wire.InodeName(ino), ino, func(ctx context.Context, who *pb.Caller) (*pb.ReadLinkReply, error) {
			return c.master.ReadLink(ctx, &pb.ReadLinkRequest{Caller: who, Inode: uint64(ino)})
		})
		if err != nil {
			return "", err
		}
		target = string(reply.Target)
		c.cache.Admit(began, reply.Grants).PutTarget(ino, target)
	}
	c.atimes.Note(ino, nil)
	return target, nil
}

// ReadDir lists the entries after a cookie; 0 is the start of the directory.
func (c *Client) ReadDir(ctx context.Context, cred Cred, ino proto.InodeID, cookie uint64, want ListAttrs) (page DirPage, err error) {
	cred = c.effective(cred)
	attrs, cached := want != NoAttrs, false
	if cookie == 0 && !needsLiveRights(cred, ino) {
		page, cached = c.cache.List(cred, ino, attrs)
	}
	if !c.view.Listings.Count(cached && (!attrs || dirprefetch.WorthServing(len(page.Entries), c.AttrsHere(page.Entries)))) {
		if page, err = c.prefetch.ReadDir(ctx, cred, ino, cookie, want); err != nil {
			return DirPage{}, err
		}
	}
	c.atimes.NoteDir(ino)
	return page, nil
}

// AttrsHere sets the attributes of entries to their current values where those are cached, and to
// nil elsewhere. It returns how many are nil, and never asks the master.
func (c *Client) AttrsHere(entries []DirEntry) (lacking int) {
	return c.view.CachedAttrs(entries)
}

// AttrsOf fetches the attributes that a listing came without because another client held exclusive
// leases. It recalls those together. Entries whose leases are not returned soon stay without.
func (c *Client) AttrsOf(ctx context.Context, dir proto.InodeID, entries []DirEntry) error {
	if !c.cache.Enabled() {
		return nil
	}
	return c.prefetch.FetchAttrs(ctx, dir, entries)
}
