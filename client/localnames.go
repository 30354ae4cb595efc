package client

import (
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Changes of names that this client answers itself (behind.go). It may where it has all
// that is changed exclusive and knows it: then it makes the checks that the master would
// make, brings what is cached in line as the master will, and has the change sent. Where
// it is not sure of anything it asks the master, who also finds the right error.

// owned finds an exclusive lease under which the attributes of an inode are known, and nobody else
// works on it; l.mu is held.
func (l *leases) owned(ino proto.InodeID) *lease {
	h := l.usable(ino)
	if h == nil || !h.writes() || h.recall != nil || h.busy > 0 || !h.hasAttr || l.distrusted.has(ino) {
		return nil
	}
	return h
}

// ownedWhole is owned for an inode whose extended attributes are known, too; l.mu is held.
func (l *leases) ownedWhole(ino proto.InodeID) *lease {
	if h := l.owned(ino); h != nil && h.knowsXattrs() {
		return h
	}
	return nil
}

// ownedDir is ownedWhole for a directory in which the caller may make and remove names; l.mu is held.
func (l *leases) ownedDir(ino proto.InodeID, cred Cred) *lease {
	if h := l.ownedWhole(ino); h != nil && h.attr.IsDir() && h.attr.Nlink > 0 && h.attr.Nlink < maxDirLinks && mayChange(cred, &h.attr) {
		return h
	}
	return nil
}

// maxDirLinks of a directory is half of what the master allows.
const maxDirLinks = 1 << 30

// maxLinks of a file is half of what the master allows.
const maxLinks = 1 << 15

// mayChange tells whether the caller may change the names of a directory without ACL.
func mayChange(c Cred, dir *Attr) bool { return c.UID == 0 || permBits(c, dir)&3 == 3 }

// bits are the permissions, rwx, that the mode of an inode without ACL gives the caller, if
// he is not root.
func permBits(c Cred, attr *Attr) uint32 {
	switch {
	case c.UID == attr.UID:
		return attr.Mode >> 6 & 7
	case c.GID == attr.GID || slices.Contains(c.Groups, attr.GID):
		return attr.Mode >> 3 & 7
	}
	return attr.Mode & 7
}

// mayTake tells whether the caller may take names out of a directory: a sticky one is for
// the master to look at.
func mayTake(c Cred, dir *Attr) bool { return c.UID == 0 || dir.Mode&unix.S_ISVTX == 0 }

// name tells what a name stands for, 0 for nothing, if that is known; leases.mu is held.
func (l *leases) name(h *lease, name string) (ino proto.InodeID, known bool) {
	if h.names == nil || l.leaving[placeOf{h.ino, name}] > 0 {
		return 0, false
	}
	found, had := h.names.byName[name]
	return found.ino, had || h.names.complete
}

func validName(name string) bool {
	return name != "" && name != "." && name != ".." && len(name) <= proto.MaxName && strings.IndexByte(name, '/') < 0 && strings.IndexByte(name, 0) < 0
}

// maxClockError is how far a ctime may be ahead of the master's estimated time without being the
// result of a clock step.
const maxClockError = time.Second

// moment is when a change of these happens: by the master's clock, and not before what
// happened to them last, unless a clock step put that in the future; leases.mu is held.
func (l *leases) moment(of ...*lease) time.Time {
	now := l.now()
	limit := now.Add(maxClockError)
	for _, h := range of {
		if h.attr.Ctime.After(now) && h.attr.Ctime.Before(limit) {
			now = h.attr.Ctime
		}
	}
	return now
}

// localChange counts a change of an inode that happened now; leases.mu is held.
func (l *leases) localChange(h *lease, now time.Time) {
	l.clock++
	h.since = l.clock
	h.attr.Ctime = now
	h.attr.Change++
	if h.first != nil {
		h.first.change++
	}
}

// localNames counts a change of a directory's names; entries and links are how many more
// there are. leases.mu is held.
func (l *leases) localNames(dir *lease, now time.Time, entries, links int) {
	l.localChange(dir, now)
	dir.attr.Mtime = now
	dir.attr.Size += uint64(entries)
	dir.attr.Nlink += uint32(links)
}

// localMade makes the lease on an inode that was reserved, and now has attributes; leases.mu is held.
func (l *leases) localMade(attr Attr) *lease {
	l.clock++
	h := &lease{ino: attr.Inode, mode: pb.LeaseMode_LEASE_EXCLUSIVE, since: l.clock, granted: l.clock}
	if old := l.held[attr.Inode]; old != nil {
		l.remove(old)
	}
	h.elem = l.used.PushFront(h)
	l.held[attr.Inode] = h
	fstypes.SetLease(&attr, h)
	h.attr, h.hasAttr = attr, true
	return h
}

// mayAnswer tells whether changes are answered here at all; leases.mu is held.
func (c *Client) mayAnswer() bool { return c.leases.reserve != nil && c.queue.HasRoom() }

// mayAdd is mayAnswer for changes that take memory of the master which was not reserved.
func (c *Client) mayAdd() bool { return c.mayAnswer() && !c.queue.MasterFull() }

// newChange starts a pending operation. Of the caller's supplementary groups it carries only those
// that own one of the checked inodes, which have no ACL: the master reaches the same verdict, and
// neither a message nor the queue grows with the number of groups. Privileges are left out, because
// a master may decline them; the local checks ignore them too.
func newChange(kind pb.ChangeBehind_Kind, cred Cred, now time.Time, checked ...*lease) *pb.ChangeBehind {
	var groups []uint32
	for _, h := range checked {
		if h.attr.GID != cred.GID && slices.Contains(cred.Groups, h.attr.GID) {
			groups = append(groups, h.attr.GID)
		}
	}
	return &pb.ChangeBehind{
		Kind: kind, CallerUid: cred.UID, CallerGid: cred.GID, CallerGroups: groups, Umask: cred.Umask,
		Sec: now.Unix(), Nsec: uint32(now.Nanosecond()),
	}
}

// node is something to be made.
type node struct {
	mode   uint32 // with the type
	rdev   uint32
	target string // of a symlink
	file   bool   // with a first chunk
}

// made is what was made here.
type made struct {
	attr  Attr
	first location // chunk of a file
	mark  writeback.Mark
}

// makeHere makes a name in a directory, if that can be answered here.
func (c *Client) makeHere(cred Cred, parent proto.InodeID, name string, n node) (m made, done bool) {
	l := c.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if !c.mayAnswer() || !validName(name) {
		return made{}, false
	}
	dir := l.ownedDir(parent, cred)
	if dir == nil {
		return made{}, false
	}
	if ino, known := l.name(dir, name); !known || ino != 0 {
		return made{}, false
	}
	mode, gid, sure := n.inherits(cred, &dir.attr)
	if !sure {
		return made{}, false
	}
	var first location
	var ino proto.InodeID
	if n.file {
		r, ok := l.takeFile()
		if !ok {
			return made{}, false
		}
		ino, first = r.ino, r.first
	} else if ino = l.takeOther(); ino == 0 {
		return made{}, false
	}
	now := l.moment(dir)
	attr := Attr{
		Inode: ino, Mode: mode, Nlink: 1, UID: cred.UID, GID: gid, Size: uint64(len(n.target)),
		Atime: now, Mtime: now, Ctime: now, Btime: now, Change: 1, Plain: true,
	}
	links := 0
	switch mode & unix.S_IFMT {
	case unix.S_IFDIR:
		attr.Nlink, links = 2, 1
	case unix.S_IFCHR, unix.S_IFBLK:
		attr.Rdev = n.rdev
	}
	h := l.localMade(attr)
	switch {
	case attr.IsDir():
		l.completeNames(h, attr.Change)
	case attr.IsSymlink():
		h.target = &n.target
	}
	l.localNames(dir, now, 1, links)
	l.putName(dir, name, ino, dir.attr.Change)
	change := newChange(pb.ChangeBehind_MAKE, cred, now, dir)
	change.Inode, change.Parent, change.Name = uint64(ino), uint64(parent), []byte(name)
	change.Mode, change.Rdev, change.Target = n.mode, n.rdev, []byte(n.target)
	m = made{attr: h.attr, first: first, mark: c.queue.Append(change)}
	l.shrink()
	return m, true
}

// inherits gives mode and group of what is made in a directory; sure is false where only
// the master can tell.
func (n *node) inherits(cred Cred, dir *Attr) (mode, gid uint32, sure bool) {
	mode, gid = n.mode, cred.GID
	switch mode & unix.S_IFMT {
	case unix.S_IFDIR:
		mode &^= unix.S_ISUID | unix.S_ISGID
	case unix.S_IFLNK:
		if n.target == "" || len(n.target) > proto.MaxSymlink || strings.IndexByte(n.target, 0) >= 0 {
			return 0, 0, false
		}
		mode = unix.S_IFLNK | 0o777
	case unix.S_IFCHR, unix.S_IFBLK:
		if cred.UID != 0 {
			return 0, 0, false
		}
	case unix.S_IFREG, unix.S_IFIFO, unix.S_IFSOCK:
	default:
		return 0, 0, false
	}
	if dir.Mode&unix.S_ISGID != 0 {
		gid = dir.GID
		if mode&unix.S_IFMT == unix.S_IFDIR {
			mode |= unix.S_ISGID
		} else if mode&unix.S_ISGID != 0 {
			return 0, 0, false
		}
	}
	if mode&unix.S_IFMT != unix.S_IFLNK {
		mode &^= cred.Umask & 0o777
	}
	return mode, gid, true
}

// linkHere gives a file one more name, if that can be answered here.
func (c *Client) linkHere(cred Cred, ino, parent proto.InodeID, name string) (attr Attr, at writeback.Mark, done bool) {
	l := c.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if !c.mayAdd() || !validName(name) {
		return Attr{}, writeback.Mark{}, false
	}
	dir, h := l.ownedDir(parent, cred), l.owned(ino)
	if dir == nil || h == nil || h.attr.IsDir() || h.attr.Nlink == 0 || h.attr.Nlink >= maxLinks {
		return Attr{}, writeback.Mark{}, false
	}
	if other, known := l.name(dir, name); !known || other != 0 {
		return Attr{}, writeback.Mark{}, false
	}
	now := l.moment(dir, h)
	l.localChange(h, now)
	h.attr.Nlink++
	l.localNames(dir, now, 1, 0)
	l.putName(dir, name, ino, dir.attr.Change)
	change := newChange(pb.ChangeBehind_LINK, cred, now, dir)
	change.Inode, change.Parent, change.Name = uint64(ino), uint64(parent), []byte(name)
	at = c.queue.Append(change)
	return h.attr, at, true
}

// localLoss takes a name from an inode; leases.mu is held.
func (l *leases) localLoss(h *lease, now time.Time) {
	l.localChange(h, now)
	if h.attr.IsDir() {
		h.attr.Nlink = 0
	} else {
		h.attr.Nlink--
	}
}

// removeHere takes a name away, if that can be answered here.
func (c *Client) removeHere(cred Cred, parent proto.InodeID, name string, isDir bool) (done bool) {
	l := c.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if !c.mayAnswer() || !validName(name) {
		return false
	}
	dir := l.ownedDir(parent, cred)
	if dir == nil || !mayTake(cred, &dir.attr) {
		return false
	}
	ino, known := l.name(dir, name)
	if !known || ino == 0 {
		return false
	}
	h := l.owned(ino)
	if h == nil || h.attr.IsDir() != isDir || isDir && h.attr.Size > 0 || h.attr.Nlink == 0 {
		return false
	}
	now := l.moment(dir, h)
	kind, links := pb.ChangeBehind_UNLINK, 0
	if isDir {
		kind, links = pb.ChangeBehind_RMDIR, -1
	}
	l.localLoss(h, now)
	l.localNames(dir, now, -1, links)
	if l.takesTree() {
		l.wantedAt = time.Now()
	}
	l.putName(dir, name, 0, dir.attr.Change)
	dir.dir().along.removed()
	change := newChange(kind, cred, now, dir)
	change.Inode, change.Parent, change.Name = uint64(ino), uint64(parent), []byte(name)
	c.queue.Append(change)
	return true
}

// renameHere moves a name, if that can be answered here.
func (c *Client) renameHere(cred Cred, parent proto.InodeID, name string, newParent proto.InodeID, newName string, noReplace bool) (ino proto.InodeID, done bool) {
	l := c.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if !c.mayAnswer() || !validName(name) || !validName(newName) || parent == newParent && name == newName {
		return 0, false
	}
	from, to := l.ownedDir(parent, cred), l.ownedDir(newParent, cred)
	if from == nil || to == nil || !mayTake(cred, &from.attr) || !mayTake(cred, &to.attr) {
		return 0, false
	}
	ino, known := l.name(from, name)
	old, oldKnown := l.name(to, newName)
	if !known || !oldKnown || ino == 0 || ino == old || old != 0 && noReplace || old == parent {
		return 0, false
	}
	moved := l.owned(ino)
	if moved == nil || moved.attr.IsDir() && from != to || moved.attr.Nlink == 0 {
		return 0, false
	}
	now := l.moment(from, to, moved)
	var replaced *lease
	if old != 0 {
		replaced = l.owned(old)
		if replaced == nil || replaced.attr.IsDir() != moved.attr.IsDir() || replaced.attr.IsDir() && replaced.attr.Size > 0 || replaced.attr.Nlink == 0 {
			return 0, false
		}
		now = l.moment(from, to, moved, replaced)
		l.localLoss(replaced, now)
	}
	l.localChange(moved, now)
	l.localMove(from, to, replaced, now)
	l.putName(from, name, 0, from.attr.Change)
	l.putName(to, newName, ino, to.attr.Change)
	l.movedName(newParent, newName)
	change := newChange(pb.ChangeBehind_RENAME, cred, now, from, to)
	change.Inode, change.Parent, change.Name = uint64(ino), uint64(parent), []byte(name)
	change.NewParent, change.NewName, change.Replaced = uint64(newParent), []byte(newName), uint64(old)
	c.queue.Append(change)
	return ino, true
}

// localMove counts a move between directories, in which something may be replaced; leases.mu is held.
func (l *leases) localMove(from, to, replaced *lease, now time.Time) {
	entries, links := 1, 0
	if replaced != nil {
		entries = 0
		if replaced.attr.IsDir() {
			links = -1
		}
	}
	if from == to {
		l.localNames(from, now, entries-1, links)
		return
	}
	l.localNames(from, now, -1, 0)
	l.localNames(to, now, entries, links)
}
