package state

import (
	"bytes"
	"encoding/binary"

	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// The extended attributes of an inode are a list, in order of names, of blocks in its arena:
//
//	next    4 bytes  block of the next attribute; 0: the last
//	value   4 bytes  its blob
//	length  1 byte   of the name
//	name
const xattrHead = 9

// MaxXattrTotal is the most that the values of an inode may take together, in bytes.
const MaxXattrTotal = 1 << 20

func xattrNext(x []byte) ref    { return binary.LittleEndian.Uint32(x) }
func xattrValue(x []byte) ref   { return binary.LittleEndian.Uint32(x[4:]) }
func xattrName(x []byte) []byte { return x[xattrHead : xattrHead+int(x[8])] }

// xattrValue appends the value of an attribute to dst.
func (a *arena) xattrValue(dst []byte, r ref) []byte { return a.blob(dst, xattrValue(a.block(r))) }

// xattrs gives the first block of an inode's list.
func (t *tables) xattrs(slot uint32) ref {
	if n := t.inodes.get(slot); n.cold != 0 {
		return t.colds.get(n.cold).xattrs
	}
	return 0
}

// findXattr finds an attribute and the block before it or, if there is none of
// that name, before where it would stand.
func (t *tables) findXattr(slot uint32, name []byte) (before, found ref) {
	if index := t.xattrIndexes[slot]; index != nil {
		i, ok := index.search(t.arenaOf(slot), name)
		if i > 0 {
			before = index.blocks[i-1]
		}
		if ok {
			found = index.blocks[i]
		}
		return before, found
	}
	for r := t.xattrs(slot); r != 0; {
		x := t.arenaOf(slot).block(r)
		switch order := bytes.Compare(xattrName(x), name); {
		case order == 0:
			return before, r
		case order > 0:
			return before, 0
		}
		before, r = r, xattrNext(x)
	}
	return before, 0
}

// linkXattr makes r follow the block before, or the first.
func (e editor) linkXattr(before, r ref) {
	if before != 0 {
		binary.LittleEndian.PutUint32(e.arena().mut(before), r)
		return
	}
	e.t.colds.mut(e.needCold()).xattrs = r
}

// addXattr adds an attribute behind the block that findXattr gave, and gives its own.
func (e editor) addXattr(before ref, name, value []byte) ref {
	e.meter()
	blob := e.arena().newBlob(value)
	next := e.t.xattrs(e.slot)
	if before != 0 {
		next = xattrNext(e.arena().block(before))
	}
	r := e.arena().alloc(xattrHead + len(name))
	x := e.arena().mut(r)
	binary.LittleEndian.PutUint32(x, next)
	binary.LittleEndian.PutUint32(x[4:], blob)
	x[8] = byte(len(name))
	copy(x[xattrHead:], name)
	e.linkXattr(before, r)
	e.indexXattr(r, name, value)
	return r
}

// putXattr sets an attribute, whether it was there or not.
func (e editor) putXattr(name, value []byte) {
	before, found := e.t.findXattr(e.slot, name)
	if found == 0 {
		e.addXattr(before, name, value)
		return
	}
	e.meter()
	x := e.arena().mut(found)
	if index := e.t.xattrIndexes[e.slot]; index != nil {
		index.values += len(value) - e.arena().blobLen(xattrValue(x))
	}
	e.arena().freeBlob(xattrValue(x))
	binary.LittleEndian.PutUint32(x[4:], e.arena().newBlob(value))
}

// dropXattr takes an attribute away; false: there was none.
func (e editor) dropXattr(name []byte) bool {
	before, found := e.t.findXattr(e.slot, name)
	if found == 0 {
		return false
	}
	e.meter()
	x := e.arena().block(found)
	next, value := xattrNext(x), xattrValue(x)
	e.unindexXattr(name, e.arena().blobLen(value))
	e.linkXattr(before, next)
	e.arena().freeBlob(value)
	e.arena().release(found)
	return true
}

// freeXattrs frees a list.
func (e editor) freeXattrs(r ref) {
	delete(e.t.xattrIndexes, e.slot)
	for r != 0 {
		x := e.arena().block(r)
		next, value := xattrNext(x), xattrValue(x)
		e.arena().freeBlob(value)
		e.arena().release(r)
		r = next
	}
}

// checkXattr decides whether the caller may read or change the named attribute.
func (t *tables) checkXattr(slot uint32, name []byte, cred *Cred, mask uint32) proto.Kind {
	if mask&posix.Write != 0 && posix.CheckFlags(t.flags(slot), posix.Alter) != proto.OK {
		return proto.NotPermitted
	}
	n := t.perms(slot)
	n.ACL = func() acl.List { return t.acl(slot, acl.AccessXattr) }
	return posix.CheckXattr(cred, n, name, mask)
}

// xattrRoom says whether an attribute of these lengths fits beside the others. except is its
// present block, or 0.
func (t *tables) xattrRoom(slot uint32, except ref, name, value int) bool {
	count, names, values := retention{t}.xattrTotals(slot)
	if a := t.arenaOf(slot); except != 0 {
		values -= a.blobLen(xattrValue(a.block(except)))
	} else {
		count, names = count+1, names+name
	}
	return names+count <= MaxXattrList && values+value <= MaxXattrTotal // each name ends in a NUL
}

// SetXattr sets an extended attribute.
type SetXattr struct {
	Header
	Inode       proto.InodeID
	Name, Value []byte
	Create      bool // fail with Exists if it is there
	Replace     bool // fail with NoAttr if it is not
}

func (*SetXattr) Op() Op                     { return OpSetXattr }
func (c *SetXattr) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *SetXattr) fields(f codec) codec {
	return f.header(&c.Header).inode(&c.Inode).bytes(&c.Name).bytes(&c.Value).flag(&c.Create).flag(&c.Replace)
}

func (c *SetXattr) costs(t *tables) []Cost {
	slot, ok := t.inode(c.Inode)
	if !ok {
		return nil
	}
	growth := len(c.Name) + len(c.Value)
	if _, found := t.findXattr(slot, c.Name); found != 0 {
		growth = len(c.Value) - t.arenaOf(slot).blobLen(xattrValue(t.arenaOf(slot).block(found)))
	}
	if growth <= 0 {
		return nil
	}
	return []Cost{{Payer: t.chargeOf(slot).Payer, Retains: uint64(growth)}}
}

func (c *SetXattr) apply(s *State) Result {
	slot, ok := s.inode(c.Inode)
	if !ok {
		return Result{Kind: proto.Stale}
	}
	if kind := s.checkXattr(slot, c.Name, &c.Cred, posix.Write); kind != proto.OK {
		return Result{Kind: kind}
	}
	_, found := s.findXattr(slot, c.Name)
	switch {
	case len(c.Value) > MaxXattrValue:
		return Result{Kind: proto.TooBig}
	case c.Create && found != 0:
		return Result{Kind: proto.Exists}
	case c.Replace && found == 0:
		return Result{Kind: proto.NoAttr}
	case !s.xattrRoom(slot, found, len(c.Name), len(c.Value)):
		return Result{Kind: proto.NoSpace}
	}
	var e editor
	if isACL(c.Name) {
		list, kind := c.parseACL(s.inodes.get(slot).isDir())
		if kind != proto.OK {
			return Result{Kind: kind}
		}
		e = s.open(slot)
		e.setACL(c, list)
	} else {
		e = s.open(slot)
		e.putXattr(c.Name, c.Value)
	}
	e.changed(c.Now)
	return Result{Inode: c.Inode, Attr: s.attr(slot)}
}

// RemoveXattr removes an extended attribute.
type RemoveXattr struct {
	Header
	Inode proto.InodeID
	Name  []byte
}

func (*RemoveXattr) Op() Op                     { return OpRemoveXattr }
func (c *RemoveXattr) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *RemoveXattr) fields(f codec) codec {
	return f.header(&c.Header).inode(&c.Inode).bytes(&c.Name)
}

func (c *RemoveXattr) apply(s *State) Result {
	slot, ok := s.inode(c.Inode)
	if !ok {
		return Result{Kind: proto.Stale}
	}
	if kind := s.checkXattr(slot, c.Name, &c.Cred, posix.Write); kind != proto.OK {
		return Result{Kind: kind}
	}
	if _, found := s.findXattr(slot, c.Name); found == 0 {
		return Result{Kind: proto.NoAttr}
	}
	e := s.open(slot)
	e.dropXattr(c.Name)
	e.changed(c.Now)
	return Result{Inode: c.Inode, Attr: s.attr(slot)}
}

// GetXattr gives the value of an extended attribute. Stale, NoAttr, Access,
// NotSupported (namespace), Range (length of the name).
func (s *State) GetXattr(ino proto.InodeID, name []byte, cred Cred) ([]byte, proto.Kind) {
	if s.snapshots.isDir(ino) {
		return nil, proto.NoAttr
	}
	slot, ok := s.readable(ino)
	if !ok {
		return nil, proto.Stale
	}
	if s.isClosedTo(ino, &cred) && !bytes.Equal(name, []byte(acl.AccessXattr)) { // the kernel's checks read that
		return nil, proto.Access
	}
	if bytes.HasPrefix(name, []byte("user.")) && s.isWithdrawnInode(ino, &cred, posix.Read) { // others need no permission
		return nil, proto.Access
	}
	if kind := s.checkXattr(slot, name, &cred, posix.Read); kind != proto.OK {
		return nil, kind
	}
	_, found := s.findXattr(slot, name)
	if found == 0 {
		return nil, proto.NoAttr
	}
	return s.arenaOf(slot).xattrValue([]byte{}, found), proto.OK
}

// ListXattr gives the names of the extended attributes that cred may know of, sorted.
// Stale.
func (s *State) ListXattr(ino proto.InodeID, cred Cred) ([][]byte, proto.Kind) {
	if s.snapshots.isDir(ino) {
		return nil, proto.OK
	}
	slot, ok := s.readable(ino)
	if !ok {
		return nil, proto.Stale
	}
	var names [][]byte
	for r := s.xattrs(slot); r != 0; {
		x := s.arenaOf(slot).block(r)
		if name := xattrName(x); posix.ListsXattr(&cred, name) {
			names = append(names, bytes.Clone(name))
		}
		r = xattrNext(x)
	}
	return names, proto.OK
}
