package metacache

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/credit"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Local mutations need exclusive leases and cached attributes of everything that they change. They
// make the master's checks, update the cache as the master will update its state, and queue the
// operation. They report no errors: if a check fails or is in doubt, they return false and change
// nothing, and the caller asks the master.

const (
	maxDirLinks  = 1 << 30 // half of the master's limit
	maxFileLinks = 1 << 15 // likewise

	// maxClockError is how far a ctime may be ahead of the estimate of the master's clock without
	// being the result of a clock step.
	maxClockError = time.Second
)

// Applied is the result of a local mutation.
type Applied struct {
	Attr fstypes.Attr
	Mark writeback.Mark // of the operation in the queue
}

// mutable returns an exclusive lease with cached attributes that nothing else is changing. Only the
// master judges an inode with flags.
func (c *Cache) mutable(ino proto.InodeID) *lease {
	if l := c.usable(ino); l != nil && l.exclusive() && l.hasAttr && l.attr.Flags == 0 && c.quiet(l) {
		return l
	}
	return nil
}

// mutableWithXattrs is mutable for an inode whose ACLs are known, and that has no capabilities.
func (c *Cache) mutableWithXattrs(ino proto.InodeID) *lease {
	if l := c.mutable(ino); l != nil && l.knowsXattrs() {
		return l
	}
	return nil
}

// mutableEntry returns the directory of an entry that the caller may change, and the inode that the
// entry refers to, 0 if it is absent. The directory is nil if any of this is in doubt.
func (c *Cache) mutableEntry(cred fstypes.Cred, key Key) (dir *lease, ino proto.InodeID) {
	if posix.CheckName(key.Name) != proto.OK || key.Name == "." || key.Name == ".." {
		return nil, 0
	}
	dir, who := c.mutableWithXattrs(key.Dir), unprivileged(cred)
	if dir == nil || !dir.attr.IsDir() || dir.attr.Nlink == 0 || dir.attr.Nlink >= maxDirLinks ||
		!who.May(dir.inode(), posix.Write|posix.Exec) {
		return nil, 0
	}
	ino, known := c.resolve(dir, key.Name)
	if !known {
		return nil, 0
	}
	return dir, ino
}

// detachable returns the lease on an inode whose entry in dir the caller may remove, or nil. The
// root of a volume is left to the master, which knows whether it has snapshots.
func (c *Cache) detachable(cred fstypes.Cred, dir *lease, ino proto.InodeID) *lease {
	l, who := c.mutable(ino), unprivileged(cred)
	if l == nil || l.attr.Nlink == 0 || l.attr.Volume != dir.attr.Volume || !who.StickyAllows(inodeOf(&dir.attr), inodeOf(&l.attr)) {
		return nil
	}
	return l
}

// removableAs reports whether rmdir (isDir) or unlink may remove the inode.
func (l *lease) removableAs(isDir bool) bool {
	return l.attr.IsDir() == isDir && !(isDir && l.attr.Size > 0)
}

// LacksAttr reports whether only its attributes are missing for an inode to be mutated locally.
func (c *Cache) LacksAttr(ino proto.InodeID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.usable(ino)
	return l != nil && l.exclusive() && l.recall == nil && l.mutations == 0 && !l.hasAttr
}

func (c *Cache) mayQueue() bool { return c.cfg.WriteBack && c.cfg.Queue.HasRoom() }

// mayGrow is mayQueue for an operation that takes unreserved memory at the master.
func (c *Cache) mayGrow() bool { return c.mayQueue() && !c.cfg.Queue.MasterFull() }

// timestamp dates a mutation: by the master's clock, but not before the inodes' last changes,
// unless a clock step has put those in the future.
func (c *Cache) timestamp(of ...*lease) time.Time {
	now := c.cfg.Now()
	limit := now.Add(maxClockError)
	for _, l := range of {
		if l != nil && l.attr.Ctime.After(now) && l.attr.Ctime.Before(limit) {
			now = l.attr.Ctime
		}
	}
	return now
}

// newOp starts an operation. Of the caller's supplementary groups it carries only those that the
// checked inodes or their ACLs name: the master reaches the same verdict, and the queue does not
// grow with the number of groups.
func newOp(kind pb.ChangeBehind_Kind, cred fstypes.Cred, ino proto.InodeID, now time.Time, checked ...*lease) *pb.ChangeBehind {
	op := &pb.ChangeBehind{
		Kind: kind, Inode: uint64(ino), CallerUid: cred.UID, CallerGid: cred.GID, Umask: cred.Umask,
		Sec: now.Unix(), Nsec: uint32(now.Nanosecond()),
	}
	for _, l := range checked {
		if l.attr.GID != cred.GID && slices.Contains(cred.Groups, l.attr.GID) {
			op.CallerGroups = append(op.CallerGroups, l.attr.GID)
		}
		for _, e := range l.xattrs.acl(acl.AccessXattr) {
			if e.Tag == acl.Group && slices.Contains(cred.Groups, e.ID) {
				op.CallerGroups = append(op.CallerGroups, e.ID)
			}
		}
	}
	return op
}

// touch counts a change of an inode.
func (c *Cache) touch(l *lease, ctime time.Time) {
	l.since = c.tick()
	l.attr.Ctime = ctime
	l.attr.Change++
	if l.first != nil {
		l.first.Change++
	}
}

// touchDir counts a change of a directory that adds so many entries and links.
func (c *Cache) touchDir(dir *lease, now time.Time, entries, links int) {
	c.touch(dir, now)
	dir.changes++
	dir.attr.Mtime = now
	dir.attr.Size += uint64(entries)
	dir.attr.Nlink += uint32(links)
}

// parentLinks returns how many links an inode contributes to its parent.
func (l *lease) parentLinks() int {
	if l.attr.IsDir() {
		return 1
	}
	return 0
}

// unlink counts the loss of a name.
func (c *Cache) unlink(l *lease, now time.Time) {
	c.names.drop(l)
	c.touch(l, now)
	if l.attr.Nlink--; l.attr.IsDir() {
		l.attr.Nlink = 0
	}
}

// Node describes an inode to create.
type Node struct {
	Mode      uint32 // with the type
	Rdev      uint32
	Target    string // of a symlink
	WithChunk bool   // a file that is about to be written
}

// Create makes an inode locally, and returns its first chunk if it asked for one. The inode counts
// as open at the master until the caller closes it.
func (c *Cache) Create(cred fstypes.Cred, key Key, n Node) (a Applied, first chunkmap.Location, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	who := unprivileged(cred)
	if !c.mayQueue() || posix.CheckCreate(&who, n.Mode, n.Target) != proto.OK {
		return a, first, false
	}
	dir, existing := c.mutableEntry(cred, key)
	if dir == nil || existing != 0 {
		return a, first, false
	}
	mode, gid, acls := dir.inherit(&who, n.Mode, cred.Umask)
	if acls != nil && (!c.mayGrow() || !acls.fits("", nil)) {
		return a, first, false
	}
	if mode&posix.TypeMask != posix.TypeDir && n.Mode&^mode&posix.SetGID != 0 {
		return a, first, false // a privilege might keep the bit
	}
	ticket, paid := c.cfg.Credit.TryCreate(credit.Payer{Volume: dir.attr.Volume, UID: cred.UID, GID: gid}, key.Dir)
	if !paid {
		return a, first, false
	}
	defer ticket.Done()
	r, ok := c.takeReserved(n.WithChunk, dir.attr.Policy)
	if !ok {
		return a, first, false
	}
	if old := c.held[r.ino]; old != nil {
		c.remove(old)
	}
	now, l := c.timestamp(dir), c.insert(r.ino, 0)
	l.mode, l.since, l.hasAttr, l.private = exclusive, l.generation, true, true
	l.xattrs = acls
	l.attr = fstypes.Attr{
		Inode: r.ino, Mode: mode, Nlink: 1, UID: cred.UID, GID: gid, Size: uint64(len(n.Target)),
		Atime: now, Mtime: now, Ctime: now, Btime: now, Change: 1, Plain: acls == nil, Volume: dir.attr.Volume,
	}
	fstypes.SetLease(&l.attr, l)
	switch mode & posix.TypeMask {
	case posix.TypeDir:
		l.attr.Nlink, l.attr.Policy = 2, dir.attr.Policy
		l.markComplete(l.attr.Change)
	case posix.TypeSymlink:
		target := n.Target
		l.target = &target
	case posix.TypeChar, posix.TypeBlock:
		l.attr.Rdev = n.Rdev
	}
	c.touchDir(dir, now, 1, l.parentLinks())
	c.putEntry(dir, key.Name, r.ino, dir.attr.Change)
	op := newOp(pb.ChangeBehind_MAKE, cred, r.ino, now, dir)
	op.Parent, op.Name = uint64(key.Dir), []byte(key.Name)
	op.Mode, op.Rdev, op.Target = n.Mode, n.Rdev, []byte(n.Target)
	a = Applied{l.attr, c.enqueue(op)}
	c.evict()
	return a, r.first, true
}

// Link gives a file another name locally.
func (c *Cache) Link(cred fstypes.Cred, ino proto.InodeID, key Key) (Applied, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	dir, existing := c.mutableEntry(cred, key)
	l := c.mutable(ino)
	if !c.mayGrow() || dir == nil || existing != 0 ||
		l == nil || l.attr.IsDir() || l.attr.Nlink == 0 || l.attr.Nlink >= maxFileLinks || l.attr.Volume != dir.attr.Volume {
		return Applied{}, false
	}
	now := c.timestamp(dir, l)
	c.touch(l, now)
	l.attr.Nlink++
	c.touchDir(dir, now, 1, 0)
	c.putEntry(dir, key.Name, ino, dir.attr.Change)
	op := newOp(pb.ChangeBehind_LINK, cred, ino, now, dir)
	op.Parent, op.Name = uint64(key.Dir), []byte(key.Name)
	return Applied{l.attr, c.enqueue(op)}, true
}

// Remove unlinks a file, or with isDir removes an empty directory, locally.
func (c *Cache) Remove(cred fstypes.Cred, key Key, isDir bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	closed := c.spent.closedTarget(key)
	dir, ino := c.mutableEntry(cred, key)
	if !c.mayQueue() || ino == 0 {
		return false
	}
	l := c.detachable(cred, dir, ino)
	if l == nil || !l.removableAs(isDir) {
		return false
	}
	now := c.timestamp(dir, l)
	c.unlink(l, now)
	c.touchDir(dir, now, -1, -l.parentLinks())
	c.putEntry(dir, key.Name, 0, dir.attr.Change)
	op := newOp(pb.ChangeBehind_UNLINK, cred, ino, now, dir)
	if op.Parent, op.Name = uint64(key.Dir), []byte(key.Name); isDir {
		op.Kind = pb.ChangeBehind_RMDIR
	}
	if l == closed {
		c.spent.add(l, op)
	}
	c.enqueue(op)
	return true
}

// Rename moves an entry locally and returns its inode. Moving a directory to another parent is left
// to the master, which alone can rule out a cycle.
func (c *Cache) Rename(cred fstypes.Cred, from, to Key, noReplace bool) (proto.InodeID, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	closed := c.spent.closedTarget(to)
	src, ino := c.mutableEntry(cred, from)
	dst, old := c.mutableEntry(cred, to)
	if !c.mayQueue() || dst == nil || ino == 0 || ino == old || old == from.Dir || old != 0 && noReplace {
		return 0, false
	}
	moved := c.detachable(cred, src, ino)
	if moved == nil || moved.attr.IsDir() && src != dst || src.attr.Volume != dst.attr.Volume {
		return 0, false
	}
	var replaced *lease
	if old != 0 {
		if replaced = c.detachable(cred, dst, old); replaced == nil || !replaced.removableAs(moved.attr.IsDir()) {
			return 0, false
		}
	}
	now, entries, links := c.timestamp(src, dst, moved, replaced), 1, 0
	if replaced != nil {
		c.unlink(replaced, now)
		entries, links = 0, -replaced.parentLinks()
	}
	c.names.drop(moved)
	c.touch(moved, now)
	if src == dst {
		entries--
	} else {
		c.touchDir(src, now, -1, 0)
	}
	c.touchDir(dst, now, entries, links)
	c.putEntry(src, from.Name, 0, src.attr.Change)
	c.putEntry(dst, to.Name, ino, dst.attr.Change)
	dst.kernel.expose() // the kernel moves its entry, with the timeout
	c.kernel.AddEntry(to.Dir, to.Name, ino)
	op := newOp(pb.ChangeBehind_RENAME, cred, ino, now, src, dst)
	op.Parent, op.Name = uint64(from.Dir), []byte(from.Name)
	op.NewParent, op.NewName, op.Replaced = uint64(to.Dir), []byte(to.Name), uint64(old)
	if replaced != nil && replaced == closed {
		c.spent.add(replaced, op)
	}
	c.enqueue(op)
	return ino, true
}
