package state

import (
	"bytes"
	"slices"

	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// Access control lists are kept as the extended attributes under whose names Linux
// shows them, in the canonical form of package acl, so that a file without one costs
// nothing. The nine permission bits of the mode always agree with the access ACL,
// and a list that says no more than they do is not kept.

func isACL(name []byte) bool { return acl.IsXattr(string(name)) }

// acl reads one of the lists of an inode; nil: it has none.
func (t *tables) acl(slot uint32, name string) acl.List {
	if t.xattrs(slot) == 0 {
		return nil
	}
	_, found := t.findXattr(slot, []byte(name))
	if found == 0 {
		return nil
	}
	list, _ := acl.Parse(t.arenaOf(slot).xattrValue(nil, found))
	return list
}

// parseACL makes the checks of a SetXattr that are particular to a list.
func (c *SetXattr) parseACL(isDir bool) (acl.List, proto.Kind) {
	list, kind := acl.Parse(c.Value)
	if kind == proto.OK && string(c.Name) != acl.AccessXattr && !isDir {
		kind = proto.Access
	}
	return list, kind
}

// setACL stores a list. An empty list takes the old one away. An access ACL sets the permission bits.
func (e editor) setACL(c *SetXattr, list acl.List) {
	if string(c.Name) == acl.AccessXattr && list != nil {
		e.putMode(c.Cred.ChmodByACL(e.t.perms(e.slot), list.Mode()))
		if list.Minimal() {
			list = nil
		}
	}
	if list == nil {
		e.dropXattr(c.Name)
	} else {
		e.putXattr(c.Name, list.Encode(nil))
	}
}

// chmodACL brings the access ACL in line with permission bits that were set.
func (e editor) chmodACL() {
	if list := e.t.acl(e.slot, acl.AccessXattr); list != nil {
		list.SetMode(uint32(e.t.inodes.get(e.slot).mode))
		e.putXattr([]byte(acl.AccessXattr), list.Encode(nil))
	}
}

// inheritance is what a new inode takes from its directory.
type inheritance struct {
	mode, gid uint32
	access    acl.List // nil if the mode expresses it
	defaults  acl.List // only for a directory
}

// inherit works out the mode, group and ACLs of an inode that is created in dir. A default ACL
// replaces the umask.
func (t *tables) inherit(dir uint32, cred *Cred, mode, umask uint32) (l inheritance) {
	var defaults acl.List
	if mode&typeMask != typeLink {
		defaults = t.acl(dir, acl.DefaultXattr)
	}
	if defaults == nil {
		l.mode, l.gid = cred.Inherit(t.perms(dir), mode, umask)
		return l
	}
	if mode&typeMask == typeDir {
		l.defaults = slices.Clone(defaults)
	}
	l.mode, l.gid = cred.Inherit(t.perms(dir), mode, 0)
	l.mode, l.access = posix.InheritACL(l.mode, defaults)
	return l
}

// receive gives a new inode what it inherits.
func (e editor) receive(l inheritance) {
	if l.access != nil {
		e.putXattr([]byte(acl.AccessXattr), l.access.Encode(nil))
	}
	if l.defaults != nil {
		e.putXattr([]byte(acl.DefaultXattr), l.defaults.Encode(nil))
	}
}

// isWhatACLsAre says whether a list in a checkpoint is one that this inode can have.
func (t *tables) isWhatACLsAre(slot uint32, name, value []byte) bool {
	n := t.inodes.get(slot)
	list, kind := acl.Parse(value)
	switch {
	case kind != proto.OK || list == nil || !bytes.Equal(list.Encode(nil), value) || n.kind() == typeLink:
		return false
	case string(name) == acl.DefaultXattr:
		return n.isDir()
	}
	return !list.Minimal() && list.Mode() == uint32(n.mode)&posix.RWXMask
}
