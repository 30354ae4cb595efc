package metacache

import (
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// leaseOf returns the lease that covered attributes, if it is still in the table.
func leaseOf(attr *fstypes.Attr) *lease {
	if l, _ := fstypes.LeaseOf(attr).(*lease); l != nil && !l.removed {
		return l
	}
	return nil
}

// putAttr caches attributes unless newer ones are known, and marks them as covered by the lease. An
// unlinked inode may vanish without a recall, unless the lease is exclusive.
func (l *lease) putAttr(attr *fstypes.Attr) (cached bool) {
	if attr.Nlink == 0 && !l.exclusive() {
		l.hasAttr = false
		return false
	}
	if l.hasAttr && l.attr.Change > attr.Change {
		return false
	}
	if l.hasAttr {
		fstypes.InheritBlockMap(attr, &l.attr)
	}
	fstypes.SetLease(attr, l)
	l.attr, l.hasAttr, l.partial = *attr, true, false
	return true
}

// Attr returns cached attributes, without the client's dirty data.
func (c *Cache) Attr(ino proto.InodeID) (fstypes.Attr, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.usable(ino); l != nil && l.hasAttr {
		return l.attr, true
	}
	return fstypes.Attr{}, false
}

// FillAttrs sets the attributes of entries from the cache, or to nil, and counts the latter.
func (c *Cache) FillAttrs(entries []fstypes.DirEntry) (missing int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var spare []fstypes.Attr
	now := boottime.Now()
	for i := range entries {
		e := &entries[i]
		var l *lease
		if e.Attr != nil {
			l = leaseOf(e.Attr) // saves the map lookup
		}
		if l == nil {
			l = c.held[e.Inode]
		}
		if l == nil || !l.hasAttr || !c.valid(l, now) {
			e.Attr = nil
			missing++
			continue
		}
		c.lru.use(l)
		if e.Attr == nil {
			if len(spare) == 0 {
				spare = make([]fstypes.Attr, len(entries)-i)
			}
			e.Attr, spare = &spare[0], spare[1:]
		}
		*e.Attr = l.attr
	}
	return missing
}

// Target returns the cached target of a symlink.
func (c *Cache) Target(ino proto.InodeID) (string, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.usable(ino); l != nil && l.target != nil {
		return *l.target, true
	}
	return "", false
}

// Mtime returns the cached modification time, whether or not the lease is valid.
func (c *Cache) Mtime(ino proto.InodeID) (mtime time.Time, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.held[ino]; l != nil && l.hasAttr {
		return l.attr.Mtime, true
	}
	return time.Time{}, false
}

// ExclusiveSize returns the committed size of a file that no other client can change.
func (c *Cache) ExclusiveSize(ino proto.InodeID) (size uint64, sure bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// A restarted master may not grant leases any more.
	if l := c.mutable(ino); l != nil && !c.session.resuming && c.Enabled() {
		return l.attr.Size, true
	}
	return 0, false
}

// Accessed applies reads that the master has recorded, because no reply brings their access times.
// It affects only leases held since before the report began; apply is the atime policy.
func (c *Cache) Accessed(began Ticket, batch []*pb.Access, apply func(*fstypes.Attr, time.Time)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, access := range batch {
		l, at := c.held[proto.InodeID(access.Inode)], time.Unix(access.Sec, int64(access.Nsec))
		if l != nil && l.hasAttr && l.unchangedSince(began) {
			apply(&l.attr, at)
		}
	}
}

// unchangedSince reports whether a lease predates a request, and no mutation has followed. Such a
// lease covers a reply that carries no grants.
func (l *lease) unchangedSince(began Ticket) bool {
	return l.generation <= uint64(began) && l.since <= uint64(began)
}

// Openable returns the attributes of an inode that may be opened for reading without the master.
// Nobody can remove its last name before the lease is returned, so the caller must report the open
// with that answer, and must serialize this call with Suspend and with the sending of answers.
// Only the master knows whether a writer that it named with the lease still has the file open.
func (c *Cache) Openable(ino proto.InodeID) (fstypes.Attr, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.usable(ino)
	if l == nil || c.session.resuming || !l.hasAttr || !c.quiet(l) || l.attr.Nlink == 0 || l.writeShared {
		return fstypes.Attr{}, false
	}
	l.opens++
	return l.attr, true
}

// Permits reports whether attributes alone prove that a caller has the access in mask. An inode
// with extended attributes may have an ACL, which can deny access to all but root and the owner.
func Permits(cred fstypes.Cred, attr *fstypes.Attr, mask uint32) bool {
	if anyUser := posix.AnyUser.Privileges; cred.Privileges&anyUser == anyUser { // no master declines it
		return posix.AnyUser.May(posix.Inode{Mode: attr.Mode, UID: attr.UID}, mask) // an ACL may limit the group
	}
	who := unprivileged(cred)
	return (cred.UID == 0 || cred.UID == attr.UID || attr.Plain) && who.May(inodeOf(attr), mask)
}

// firstChunk returns the location of the first chunk that came with the lease, if it is current.
func (l *lease) firstChunk() *chunkmap.First {
	if l.first == nil || l.first.Change != l.attr.Change {
		return nil
	}
	return l.first
}

// TakeFirst removes and returns the location of a file's first chunk. Most listed files are never
// opened, so it stays with the lease until then.
func (c *Cache) TakeFirst(ino proto.InodeID) (first chunkmap.First, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.held[ino]; l != nil && l.firstChunk() != nil {
		first, ok, l.first = *l.first, true, nil
	}
	return first, ok
}

// Prefetchable describes a regular file whose data stay valid as long as StableGeneration returns
// the same generation. The location of its first chunk is zero if unknown.
func (c *Cache) Prefetchable(ino proto.InodeID) (generation, size uint64, first chunkmap.First, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.held[ino]
	if l == nil || !l.hasAttr || !l.attr.IsRegular() || l.recall != nil || !c.valid(l, boottime.Now()) || c.uncacheable.Has(ino) {
		return 0, 0, first, false
	}
	if f := l.firstChunk(); f != nil {
		first = *f
	}
	return l.generation, l.attr.Size, first, true
}

// unprivileged converts a caller for a local check. Privileges are left out because the master may
// decline them; an operation that needs one goes to the master.
func unprivileged(cred fstypes.Cred) posix.Cred {
	return posix.Cred{UID: cred.UID, GID: cred.GID, Groups: cred.Groups}
}

func inodeOf(attr *fstypes.Attr) posix.Inode {
	return posix.Inode{Mode: attr.Mode, UID: attr.UID, GID: attr.GID}
}
