package client

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/kernelcache"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/proto"
)

// This file is the API for a caller with caches of its own, such as the kernel under a mount.

// EntrySlack is how soon after EntryTTL or Keep a reply must be known to have been applied to need
// no call of EntriesApplied.
const EntrySlack = kernelcache.EntrySlack

// SetCaches sets the caches that the client invalidates before a lease ends.
func (c *Client) SetCaches(caches Caches) {
	c.cache.AttachKernel(caches)
	if sizes, ok := caches.(fstypes.SizeCache); ok {
		c.sessions.AttachSizes(sizes)
	}
}

// PushSize waits until the other mounts that have the file open know how far this client has extended
// it. Syncs, closes and unlocks include that. But if the Caches are a [fstypes.SizeCache], then SyncAs and
// writes with O_SYNC leave it to the caller, who must first release the pages that the write has locked.
func (f *File) PushSize(ctx context.Context) error { return f.named(f.h.PushSize(ctx)) }

// CacheTTL returns how long the caller may cache metadata that no invalidation covers: 1 s without
// leases, otherwise 0.
func (c *Client) CacheTTL() time.Duration {
	if c.cache.Enabled() {
		return 0
	}
	return metacache.UnleasedTTL
}

// AttrTTL returns how long the caller may cache attributes that the client returned, unless they
// are invalidated earlier. It is 0 if their lease has ended.
func (c *Client) AttrTTL(attr *Attr) time.Duration { return c.cache.AttrTTL(attr) }

// LeaseOf identifies the lease that covered attributes when the client returned them, or is nil. No
// other client has changed the inode between two attributes with the same lease.
func LeaseOf(attr *Attr) any { return fstypes.LeaseOf(attr) }

// EntryTTL returns how long the caller may cache that a name refers to an inode, or with inode 0
// that it is absent. It is 0 if no lease on the directory covers that.
func (c *Client) EntryTTL(dir proto.InodeID, name string, ino proto.InodeID) time.Duration {
	return c.cache.EntryTTL(metacache.Key{Dir: dir, Name: name}, ino)
}

// Keep is EntryTTL and AttrTTL for entries of a page that are sent in one reply. The timeouts apply
// to the entries for which it sets Kept; the caller must look the others up.
func (c *Client) Keep(dir proto.InodeID, page *DirPage, entries []DirEntry) (entryTTL, attrTTL time.Duration) {
	return c.cache.PageTTL(dir, fstypes.VersionOf(page), entries)
}

// EntriesApplied reports that the timeouts of entries may have started as late as now.
func (c *Client) EntriesApplied(dir proto.InodeID, names []string) {
	c.cache.EntriesApplied(dir, names)
}

// Written reports, before the reply to a successful write, that the caller will distrust the file's
// size and times until it asks again, as Linux does. A commit then does not invalidate them.
func (c *Client) Written(ino proto.InodeID) { c.cache.KernelWrote(ino) }

// SearchAttr returns the attributes of a contended directory for a permission check, if only its
// type, mode and owner are cached. The others are stale, and none may be cached by the caller.
func (c *Client) SearchAttr(dir proto.InodeID) (Attr, bool) { return c.cache.SearchAttr(dir) }

// KeepsPages reports whether the caller may cache data of a file that it has just read.
func (c *Client) KeepsPages(ino proto.InodeID) bool { return c.cache.KeepsPages(ino) }

// Generation returns the lease under which the caller may cache pages of the file now. The
// KernelCaches are invalidated before that lease ends.
func (f *File) Generation() LeaseGeneration { return f.c.cache.PageGeneration(f.Inode()) }

// LeasePages is File.Generation, but queues for a shared lease if none is held. An ordinary read
// gets no lease while a writer is waiting.
func (c *Client) LeasePages(ctx context.Context, ino proto.InodeID) (LeaseGeneration, error) {
	lease, _, err := c.cache.AcquireShared(ctx, c.files, ino)
	return lease, err
}

// OwnsPages reports whether a lease is still held and exclusive. If so, it is not downgraded from
// now on while the file is open: any recall revokes the caller's pages, which may be dirty.
func (c *Client) OwnsPages(ino proto.InodeID, lease LeaseGeneration) bool {
	return c.cache.OwnsPages(ino, lease)
}

// OwnPages acquires the exclusive lease on a file that is open for writing, for OwnsPages.
func (c *Client) OwnPages(ctx context.Context, ino proto.InodeID) error {
	release, _, err := c.cache.Pin(ctx, c.files, ino, true)
	if err == nil {
		c.cache.OwnsPages(ino, c.cache.PageGeneration(ino))
		release()
	}
	return err
}

// Private reports whether a file is leased exclusively and no other client has it open.
func (c *Client) Private(ino proto.InodeID) bool { return c.cache.Private(ino) }

// WriteBack waits until what was written to an open file would survive the loss of this client.
// Unlike File.Flush it leaves write errors to be reported by the file.
func (c *Client) WriteBack(ctx context.Context, ino proto.InodeID) error {
	return c.files.Save(ctx, ino)
}
