package metacache

import (
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/credit"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// SetAttr changes mode, owner or times locally.
func (c *Cache) SetAttr(cred fstypes.Cred, ino proto.InodeID, set fstypes.SetAttr) (Applied, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.mutableWithXattrs(ino)
	if !c.mayQueue() || l == nil || !predictable(cred, inodeOf(&l.attr), &set) {
		return Applied{}, false
	}
	if credit.ChangesOwner(&l.attr, &set) {
		ticket, free := c.cfg.Credit.TryChown(l.attr.Volume)
		if !free {
			return Applied{}, false
		}
		defer ticket.Done()
	}
	now := c.timestamp(l)
	op := newOp(pb.ChangeBehind_SET_ATTR, cred, ino, now)
	list := l.currentListing()
	if c.touch(l, now); list != nil { // the entries stay, and chmod -R lists them next
		list.since = l.since
	}
	if set.Mode != nil {
		op.Set, op.Mode = op.Set|proto.BehindMode, *set.Mode
		l.attr.Mode = l.attr.Mode&posix.TypeMask | *set.Mode&posix.PermMask
		l.xattrs.chmod(l.attr.Mode)
	}
	if set.UID != nil {
		op.Set, op.Uid, l.attr.UID = op.Set|proto.BehindUID, *set.UID, *set.UID
	}
	if set.GID != nil {
		op.Set, op.Gid, l.attr.GID = op.Set|proto.BehindGID, *set.GID, *set.GID
	}
	if set.Atime != nil {
		op.Set, op.Atime, l.attr.Atime = op.Set|proto.BehindAtime, wire.TimeSet(set.Atime), resolveTime(set.Atime, now)
	}
	if set.Mtime != nil {
		op.Set, op.Mtime, l.attr.Mtime = op.Set|proto.BehindMtime, wire.TimeSet(set.Mtime), resolveTime(set.Mtime, now)
	}
	return Applied{l.attr, c.enqueue(op)}, true
}

// predictable reports whether a change is permitted and has no effect beyond the values it sets.
func predictable(cred fstypes.Cred, n posix.Inode, set *fstypes.SetAttr) bool {
	who := posix.Cred{UID: cred.UID, GID: cred.GID} // the operation carries no other groups
	chown := set.UID != nil || set.GID != nil
	switch {
	case set.Size != nil || set.DropSetIDs || set.DropCapability || !who.Owns(n):
		return false
	case chown && (set.Mode != nil || n.Mode&posix.SetIDs != 0 || who.CheckChown(n, set.UID, set.GID) != proto.OK):
		return false
	case set.Mode != nil && (who.CheckChmod(n) != proto.OK || *set.Mode&^who.Chmod(n, *set.Mode)&posix.SetGID != 0):
		return false
	}
	for _, t := range []*fstypes.TimeSet{set.Atime, set.Mtime} {
		if t != nil && !t.Now && !storable(t.Time) {
			return false
		}
	}
	return chown || set.Mode != nil || set.Atime != nil || set.Mtime != nil
}

// resolveTime returns the time that a change sets, in the form that a reply would give it.
func resolveTime(t *fstypes.TimeSet, now time.Time) time.Time {
	if t.Now {
		return now
	}
	return time.Unix(t.Time.Unix(), int64(t.Time.Nanosecond()))
}

// storable reports whether a time is in the range that the master surely stores unchanged.
func storable(t time.Time) bool {
	const first, end = -1 << 31, 1<<34 - 1<<31
	return first <= t.Unix() && t.Unix() < end
}

// Commit makes written data part of a file locally.
func (c *Cache) Commit(ino proto.InodeID, req *commit.Request) (attr fstypes.Attr, mark writeback.Mark, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return queueCommit(c, ino, req)
}

// MayGrow returns the generation of the lease under which Grow may succeed, or 0.
func (c *Cache) MayGrow(ino proto.InodeID) (generation uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return growable(c, ino)
}

// growable excludes files that may have privileges, which a truncation or allocation would clear.
func growable(c *Cache, ino proto.InodeID) (generation uint64) {
	l := c.mutable(ino)
	if !c.mayQueue() || l == nil || l.attr.Mode&posix.SetIDs != 0 || !l.knowsXattrs() && l.absent&maskOf(proto.CapabilityXattr) == 0 {
		return 0
	}
	return l.generation
}

// Grow is Commit in place of a truncation or allocation that was prepared after MayGrow.
func (c *Cache) Grow(ino proto.InodeID, generation uint64, req *commit.Request) (attr fstypes.Attr, mark writeback.Mark, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if generation == 0 || growable(c, ino) != generation {
		return attr, mark, false
	}
	return queueCommit(c, ino, req)
}

func queueCommit(c *Cache, ino proto.InodeID, req *commit.Request) (attr fstypes.Attr, mark writeback.Mark, ok bool) {
	l, who := c.mutable(ino), unprivileged(req.Writer)
	if !c.mayQueue() || l == nil || req.Within > l.attr.Size || !storable(req.Mtime) ||
		l.attr.Mode&posix.SetIDs != 0 && !who.Has(proto.PrivilegeSetID) {
		return attr, mark, false
	}
	written, sure := req.Predict(&l.attr)
	if !sure {
		return attr, mark, false
	}
	now := c.cfg.Now()
	mtime, ctime := resolveTime(&fstypes.TimeSet{Time: req.Mtime}, now), l.attr.Ctime
	if !mtime.Equal(l.attr.Mtime) { // ctime advances to the time of the write, but not beyond now
		written := now
		if mtime.Before(now) {
			written = mtime
		}
		if !ctime.After(written) {
			ctime = written
		}
	}
	c.touch(l, ctime)
	l.attr.Mtime = mtime
	op := newOp(pb.ChangeBehind_COMMIT, req.Writer, ino, now)
	op.Size, op.Chunks, op.Mtime, op.Growing = req.Size, req.Chunks, wire.Time(mtime), req.Growing
	op.Written, op.Modified, op.Sync = written, req.WireModified(l.attr.Size), req.WireSync()
	return l.attr, c.enqueue(op), true
}
