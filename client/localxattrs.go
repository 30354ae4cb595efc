package client

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Extended attributes that this client answers for itself (localnames.go). It knows all those
// of an inode that had none, as long as they are changed here alone. Only such are kept as mean
// nothing to the master: no capabilities, which other calls take away, and no ACL.

const (
	maxXattrsHere = proto.MaxSymlink // bytes of one inode: a lease and a change are no larger than a symlink's
	xattrCost     = 64               // bytes that one counts beside its name and value
)

// xattrs are the extended attributes of an inode by name. The bytes of a value never change.
type xattrs map[string][]byte

// fits tells whether there is room for a value under a name, beside the others.
func (x xattrs) fits(name string, value []byte) bool {
	size := xattrCost + len(name) + len(value)
	for other, value := range x {
		if other != name {
			size += xattrCost + len(other) + len(value)
		}
	}
	return size <= maxXattrsHere
}

// knowsXattrs tells whether h.xattrs are all that the inode has: then its mode alone says
// who may do what. leases.mu is held.
func (h *lease) knowsXattrs() bool { return h.hasAttr && (h.attr.Plain || len(h.xattrs) > 0) }

// mayXattr tells whether the caller may surely read (R_OK) or change (W_OK) an extended
// attribute of an inode without ACL: xattr(7).
func mayXattr(c Cred, attr *Attr, name string, mask uint32) bool {
	namespace, rest, _ := strings.Cut(name, ".")
	owns := c.UID == 0 || c.UID == attr.UID
	switch {
	case rest == "" || len(name) > proto.MaxXattrName || strings.IndexByte(name, 0) >= 0:
		return false
	case namespace == "user":
		return (attr.IsRegular() || attr.IsDir()) && (owns || attr.Mode&unix.S_ISVTX == 0) && (c.UID == 0 || permBits(c, attr)&mask != 0)
	case namespace == "security":
		return c.UID == 0 || mask == unix.R_OK
	case namespace == "trusted":
		return c.UID == 0
	}
	return acl.IsXattr(name) && !attr.IsSymlink() && (owns || mask == unix.R_OK)
}

// xattr reads an extended attribute, if it is known whether it is there and the caller has
// the permissions of mask.
func (l *leases) xattr(cred Cred, ino proto.InodeID, name string, mask uint32) (value []byte, there, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.usable(ino)
	if h == nil || !h.knowsXattrs() || !mayXattr(cred, &h.attr, name, mask) {
		return nil, false, false
	}
	value, there = h.xattrs[name]
	return bytes.Clone(value), there, true
}

// xattrNames lists the extended attributes that the caller may know of, if they are known.
func (l *leases) xattrNames(cred Cred, ino proto.InodeID) (names []string, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.usable(ino)
	if h == nil || !h.knowsXattrs() {
		return nil, false
	}
	hidden := func(name string) bool {
		return cred.UID != 0 && cred.Privileges&proto.PrivilegeAccess == 0 && strings.HasPrefix(name, "trusted.")
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(h.xattrs)), hidden), true
}

// setXattrHere sets an extended attribute, if that can be answered here.
func (c *Client) setXattrHere(cred Cred, ino proto.InodeID, name string, value []byte, flags uint32) (attr Attr, at writeback.Mark, done bool) {
	l := c.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.ownedWhole(ino)
	if !c.mayAdd() || h == nil || !mayXattr(cred, &h.attr, name, unix.W_OK) || !h.xattrs.fits(name, value) {
		return Attr{}, writeback.Mark{}, false
	}
	if _, there := h.xattrs[name]; there && flags&unix.XATTR_CREATE != 0 || !there && flags&unix.XATTR_REPLACE != 0 {
		return Attr{}, writeback.Mark{}, false
	}
	if value = bytes.Clone(value); !h.putXattr(name, value) {
		return Attr{}, writeback.Mark{}, false
	}
	at = c.changedXattr(pb.ChangeBehind_SET_XATTR, cred, h, name, value)
	return h.attr, at, true
}

// putXattr does what the master will do with an extended attribute, if that is sure; leases.mu is held.
func (h *lease) putXattr(name string, value []byte) (sure bool) {
	switch name {
	case proto.CapabilityXattr, acl.DefaultXattr:
		return false
	case acl.AccessXattr: // a minimal list only sets the mode: so cp -p does it for every file
		list, _ := acl.Parse(value)
		if sure = list.Minimal() && h.attr.Mode&unix.S_ISGID == 0; sure {
			h.attr.Mode = h.attr.Mode&^0o777 | list.Mode()
		}
		return sure
	}
	if h.xattrs == nil {
		h.xattrs = xattrs{}
	}
	h.xattrs[name] = value
	return true
}

// removeXattrHere removes an extended attribute that is there, if that can be answered here.
func (c *Client) removeXattrHere(cred Cred, ino proto.InodeID, name string) (attr Attr, at writeback.Mark, done bool) {
	l := c.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.ownedWhole(ino)
	if !c.mayAnswer() || h == nil || !mayXattr(cred, &h.attr, name, unix.W_OK) {
		return Attr{}, writeback.Mark{}, false
	}
	if _, there := h.xattrs[name]; !there {
		return Attr{}, writeback.Mark{}, false
	}
	delete(h.xattrs, name)
	at = c.changedXattr(pb.ChangeBehind_REMOVE_XATTR, cred, h, name, nil)
	return h.attr, at, true
}

// changedXattr counts a change of h.xattrs, and has it sent; leases.mu is held.
func (c *Client) changedXattr(kind pb.ChangeBehind_Kind, cred Cred, h *lease, name string, value []byte) writeback.Mark {
	now := c.leases.moment(h)
	c.leases.localChange(h, now)
	h.attr.Plain, h.lacking = len(h.xattrs) == 0, 0
	change := newChange(kind, cred, now, h)
	change.Inode, change.Name, change.Value = uint64(h.ino), []byte(name), value
	return c.queue.Append(change)
}
