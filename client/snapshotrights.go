package client

import (
	"context"
	"sync"
	"time"

	"github.com/distrifs/distrifs/client/internal/expiring"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// In a snapshot, a user also needs the present permissions of what still exists, and a lease there
// does not cover those. So the cache serves a user only if leases on the live inodes prove that
// nothing was withdrawn. Otherwise the master decides.

// needsLiveRights reports whether a caller's access to an inode depends on the live tree.
func needsLiveRights(cred Cred, ino proto.InodeID) bool { return ino.InSnapshot() && cred.UID != 0 }

// liveInode returns the id that an inode of a snapshot has, or had, in the live tree.
func liveInode(attr *Attr) proto.InodeID {
	return proto.InodeID(proto.MakeID(attr.Inode.FileNumber(), attr.LiveGeneration))
}

// stillPermits reports whether live attributes allow what those in a snapshot do.
func stillPermits(cred Cred, then, now *Attr, mask uint32) bool {
	return then.Plain && now.Plain && then.Mode == now.Mode && then.UID == now.UID && then.GID == now.GID ||
		metacache.Permits(Cred{UID: cred.UID, GID: cred.GID, Groups: cred.Groups}, now, mask)
}

// stillOpenable reports whether the cache proves that a file of a snapshot may be opened. Only a
// caller that has just looked the file up knows that it was not moved out of reach.
func (c *Client) stillOpenable(cred Cred, then *Attr, mask uint32) bool {
	if then.LiveGone {
		return true
	}
	now, ok := c.cache.Attr(liveInode(then))
	return ok && c.opts.PermissionsChecked && stillPermits(cred, then, &now, mask)
}

// stillReachable reports whether the live tree proves that a cached entry of a snapshot may be used:
// the caller may search the live directory, and the entry's inode has not been moved.
func (c *Client) stillReachable(ctx context.Context, cred Cred, key metacache.Key, found *metacache.Found) bool {
	dir, ok := c.cache.Attr(key.Dir)
	switch {
	case !ok, !dir.LiveGone && !c.stillSearchable(ctx, cred, &dir):
		return false
	case found.Absent, found.Attr.LiveGone:
		return true
	case dir.LiveGone:
		return false
	}
	live, err := c.lookup(ctx, cred, metacache.Key{Dir: liveInode(&dir), Name: key.Name})
	return err == nil && live.Attr.Inode == liveInode(&found.Attr)
}

func (c *Client) stillSearchable(ctx context.Context, cred Cred, then *Attr) bool {
	dir := liveInode(then)
	if c.goneDirs.has(dir) {
		return false
	}
	now, ok := c.cache.SearchAttr(dir)
	if !ok {
		var err error
		if now, err = c.GetAttr(ctx, dir); err != nil {
			c.goneDirs.add(dir)
			return false
		}
	}
	return stillPermits(cred, then, &now, posix.Exec)
}

// goneDirs holds live directories that were lately found to be gone, if only to the trash. It saves
// asking again in vain.
type goneDirs struct {
	mu   sync.Mutex
	dirs expiring.Set[proto.InodeID]
}

func (g *goneDirs) add(dir proto.InodeID) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.dirs.TTL, g.dirs.Limit = time.Minute, 1024
	g.dirs.Add(dir)
}

func (g *goneDirs) has(dir proto.InodeID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.dirs.Has(dir)
}
