package metacache

import (
	"bytes"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/credit"
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The cache knows all extended attributes of an inode that had none, or whose listing came with the
// values, for as long as they change only locally. It never holds capabilities, which the master
// drops as a side effect. Of other inodes it remembers only the absence of a few names.

const (
	maxXattrBytes = proto.MaxSymlink // per inode, so that no lease is larger than a symlink's
	xattrOverhead = 64               // counted for each, beside name and value
)

// xattrs maps names to values, which are immutable.
type xattrs map[string][]byte

func (x *xattrs) set(name string, value []byte) {
	if *x == nil {
		*x = xattrs{}
	}
	(*x)[name] = value
}

// fits reports whether there is room to set a name to a value.
func (x xattrs) fits(name string, value []byte) bool {
	size := xattrOverhead + len(name) + len(value)
	for other, value := range x {
		if other != name {
			size += xattrOverhead + len(other) + len(value)
		}
	}
	return size <= maxXattrBytes
}

// xattrMask is a subset of probedXattrs.
type xattrMask uint8

// probedXattrs are those that the kernel and ls ask for on every file.
var probedXattrs = []string{proto.CapabilityXattr, "security.selinux", acl.AccessXattr, acl.DefaultXattr}

func maskOf(name string) xattrMask {
	if i := slices.Index(probedXattrs, name); i >= 0 {
		return 1 << i
	}
	return 0
}

// knowsXattrs reports whether l.xattrs is complete.
func (l *lease) knowsXattrs() bool { return l.hasAttr && (l.attr.Plain || len(l.xattrs) > 0) }

func (l *lease) permitsXattr(cred fstypes.Cred, name string, mask uint32) bool {
	who := unprivileged(cred)
	return l.knowsXattrs() && posix.CheckXattr(&who, l.inode(), name, mask) == proto.OK
}

// Xattr looks up an extended attribute for a caller that wants to read (posix.Read) or change it
// (posix.Write). If known is false, the master must be asked.
func (c *Cache) Xattr(cred fstypes.Cred, ino proto.InodeID, name string, mask uint32) (value []byte, exists, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.usable(ino)
	if l == nil {
		dir, searchable := c.searchAttr(ino)
		// A file with capabilities gets no range lease.
		absent := searchable && dir.Plain && maskOf(name) != 0 || name == proto.CapabilityXattr && c.validRanges(ino) != nil
		return nil, false, mask == posix.Read && absent
	}
	if !l.permitsXattr(cred, name, mask) {
		return nil, false, mask == posix.Read && l.absent&maskOf(name) != 0
	}
	value, exists = l.xattrs[name]
	return bytes.Clone(value), exists, true
}

// XattrQuery caches the replies to requests for an inode's extended attributes.
type XattrQuery struct {
	c     *Cache
	began Ticket
	ino   proto.InodeID

	ShouldList bool // a listing may let the cache answer all later requests
}

// BeginXattrQuery precedes such requests.
func (c *Cache) BeginXattrQuery(ino proto.InodeID) XattrQuery {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.usable(ino)
	unlisted := l != nil && c.quiet(l) && l.hasAttr && !l.attr.Plain && l.xattrs == nil
	return XattrQuery{c, Ticket(c.clock), ino, unlisted && !ino.InSnapshot()}
}

// PutAbsent caches the master's reply that an extended attribute does not exist.
func (q XattrQuery) PutAbsent(name string) {
	c := q.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.usable(q.ino); l != nil && l.recall == nil && l.unchangedSince(q.began) {
		l.absent |= maskOf(name)
	}
}

// PutList caches a listing. One that is of no use leaves an empty map, which ends ShouldList.
func (q XattrQuery) PutList(reply *pb.ListXattrReply) {
	c, all := q.c, xattrs{}
	for i, name := range reply.Names {
		if i >= len(reply.Values) || string(name) == proto.CapabilityXattr || !all.fits(string(name), reply.Values[i]) {
			all = xattrs{}
			break
		}
		all[string(name)] = reply.Values[i]
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.usable(q.ino); l != nil && c.quiet(l) && l.unchangedSince(q.began) && len(l.xattrs) == 0 {
		l.xattrs = all
	}
}

// XattrNames lists the extended attributes that a caller may see, if they are known.
func (c *Cache) XattrNames(cred fstypes.Cred, ino proto.InodeID) (names []string, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.usable(ino)
	if l == nil || !l.knowsXattrs() {
		return nil, false
	}
	who := posix.Cred{UID: cred.UID, Privileges: cred.Privileges}
	hidden := func(name string) bool { return !posix.ListsXattr(&who, name) }
	return slices.DeleteFunc(slices.Sorted(maps.Keys(l.xattrs)), hidden), true
}

// SetXattr sets an extended attribute locally. Flags are those of setxattr(2).
func (c *Cache) SetXattr(cred fstypes.Cred, ino proto.InodeID, name string, value []byte, flags uint32) (Applied, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.mutable(ino)
	if !c.mayGrow() || l == nil || !l.permitsXattr(cred, name, posix.Write) || !l.xattrs.fits(name, value) {
		return Applied{}, false
	}
	if _, exists := l.xattrs[name]; exists && flags&unix.XATTR_CREATE != 0 || !exists && flags&unix.XATTR_REPLACE != 0 {
		return Applied{}, false
	}
	ticket, paid := c.cfg.Credit.TryXattr(credit.Payer{Volume: l.attr.Volume, UID: l.attr.UID, GID: l.attr.GID}, ino, uint64(len(name)+len(value)))
	if !paid {
		return Applied{}, false
	}
	defer ticket.Done()
	value = bytes.Clone(value)
	switch name {
	case proto.CapabilityXattr:
		return Applied{}, false
	case acl.AccessXattr, acl.DefaultXattr:
		if !l.setACL(unprivileged(cred), name, value) {
			return Applied{}, false
		}
	default:
		l.xattrs.set(name, value)
	}
	return c.queueXattr(pb.ChangeBehind_SET_XATTR, cred, l, name, value), true
}

// RemoveXattr removes an existing extended attribute locally.
func (c *Cache) RemoveXattr(cred fstypes.Cred, ino proto.InodeID, name string) (Applied, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.mutable(ino)
	if !c.mayQueue() || l == nil || !l.permitsXattr(cred, name, posix.Write) {
		return Applied{}, false
	}
	if _, exists := l.xattrs[name]; !exists {
		return Applied{}, false
	}
	delete(l.xattrs, name)
	return c.queueXattr(pb.ChangeBehind_REMOVE_XATTR, cred, l, name, nil), true
}

func (c *Cache) queueXattr(kind pb.ChangeBehind_Kind, cred fstypes.Cred, l *lease, name string, value []byte) Applied {
	now := c.timestamp(l)
	c.touch(l, now)
	l.attr.Plain, l.absent = len(l.xattrs) == 0, 0
	op := newOp(kind, cred, l.ino, now, l)
	op.Name, op.Value = []byte(name), value
	return Applied{l.attr, c.enqueue(op)}
}
