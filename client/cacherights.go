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

// cacheRights decides whether the cache, which checks no permission, may answer a caller.
type cacheRights struct {
	c *Client

	mu sync.Mutex // a leaf
	// gone has live directories that were lately not found, so that they are not asked for in vain.
	gone expiring.Set[proto.InodeID]
}

func newCacheRights(c *Client) *cacheRights {
	return &cacheRights{c: c, gone: expiring.Set[proto.InodeID]{TTL: time.Minute, Limit: 1024}}
}

// maySearch reports whether a lookup may use the cache.
func (r *cacheRights) maySearch(cred Cred, dir proto.InodeID) bool {
	if !r.c.export.RootSquash || cred.UID != posix.Nobody {
		return r.c.opts.PermissionsChecked || cred.UID == 0
	}
	attr, ok := r.c.cache.Attr(dir) // whoever has checked may have taken this caller for root
	return ok && metacache.Permits(cred, &attr, posix.Exec)
}

// In a snapshot, a user also needs the present permissions of what still exists, and a lease there
// does not cover those. So the cache serves a user only if leases on the live inodes prove that
// nothing was withdrawn. Otherwise the master decides.

// needsLiveRights reports whether a caller's access to an inode depends on the live tree.
func needsLiveRights(cred Cred, ino proto.InodeID) bool {
	return ino.InSnapshot() && !ino.IsSnapshotDir() && cred.UID != 0
}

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
func (r *cacheRights) stillOpenable(cred Cred, then *Attr, mask uint32) bool {
	if then.LiveGone {
		return true
	}
	now, ok := r.c.cache.Attr(liveInode(then))
	return ok && r.c.opts.PermissionsChecked && stillPermits(cred, then, &now, mask)
}

// stillReachable reports whether the live tree proves that a cached entry of a snapshot may be used:
// the caller may search the live directory, and the entry's inode has not been moved.
func (r *cacheRights) stillReachable(ctx context.Context, cred Cred, key metacache.Key, found *metacache.Found) bool {
	dir, ok := r.c.cache.Attr(key.Dir)
	switch {
	case !ok, !dir.LiveGone && !r.stillSearchable(ctx, cred, &dir):
		return false
	case found.Absent, found.Attr.LiveGone:
		return true
	case dir.LiveGone:
		return false
	}
	live, err := r.c.lookup(ctx, cred, metacache.Key{Dir: liveInode(&dir), Name: key.Name})
	return err == nil && live.Attr.Inode == liveInode(&found.Attr)
}

func (r *cacheRights) stillSearchable(ctx context.Context, cred Cred, then *Attr) bool {
	dir := liveInode(then)
	r.mu.Lock()
	gone := r.gone.Has(dir)
	r.mu.Unlock()
	if gone {
		return false
	}
	now, ok := r.c.cache.SearchAttr(dir)
	if !ok {
		var err error
		if now, err = r.c.GetAttr(ctx, dir); err != nil {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.gone.Add(dir)
			return false
		}
	}
	return stillPermits(cred, then, &now, posix.Exec)
}
