package state

import (
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// Few inodes have flags, so each flag is a set of inodes.
//
// Sections 52 (immutable), 53 (append-only) and 54 (revived) have u32 slots, in order.
const (
	OpSetFlags Op = 115

	sectionImmutable  uint8 = 52
	sectionAppendOnly uint8 = 53
	sectionRevived    uint8 = 54
)

// flagSets are tries of inodes by slot.
type flagSets struct {
	immutable, appendOnly uint32
	revived               uint32 // see Attr.Revived
}

func (t *tables) flags(slot uint32) (flags proto.InodeFlags) {
	if t.inSet(t.flagged.immutable, slot) {
		flags |= proto.Immutable
	}
	if t.inSet(t.flagged.appendOnly, slot) {
		flags |= proto.AppendOnly
	}
	return flags
}

func (e editor) putFlags(flags proto.InodeFlags) {
	e.t.putInSet(&e.t.flagged.immutable, e.slot, flags&proto.Immutable != 0)
	e.t.putInSet(&e.t.flagged.appendOnly, e.slot, flags&proto.AppendOnly != 0)
}

func (e editor) forgetFlags() {
	e.putFlags(0)
	e.t.putInSet(&e.t.flagged.revived, e.slot, false)
}

// Flags returns the flags of an inode, or 0 if it is gone.
func (s *State) Flags(ino proto.InodeID) proto.InodeFlags {
	if s.flagged.immutable|s.flagged.appendOnly == 0 {
		return 0
	}
	slot, ok := s.inode(ino)
	if !ok {
		return 0
	}
	return s.flags(slot)
}

// CheckSetFlags returns the result that the command would have.
func (s *State) CheckSetFlags(c *SetFlags) proto.Kind {
	slot, ok := s.inode(c.Inode)
	switch {
	case !ok:
		return proto.Stale
	case s.level < 10:
		return proto.NotSupported
	case s.nlink(slot) == 0 && c.Flags != 0: // so a reserved or trashed inode has none
		return proto.NotFound
	}
	return c.Cred.CheckSetFlags(s.perms(slot), s.flags(slot), c.Flags)
}

// SetFlags replaces the flags of a regular file or directory, as chattr does.
type SetFlags struct {
	Header
	Inode proto.InodeID
	Flags proto.InodeFlags
}

func (*SetFlags) Op() Op                     { return OpSetFlags }
func (c *SetFlags) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *SetFlags) fields(f codec) codec {
	return f.header(&c.Header).inode(&c.Inode).u32((*uint32)(&c.Flags))
}

func (c *SetFlags) apply(s *State) Result {
	if kind := s.CheckSetFlags(c); kind != proto.OK {
		return Result{Kind: kind}
	}
	if c.Flags != 0 && !s.room(0) {
		return Result{Kind: proto.NoSpace}
	}
	slot := c.Inode.Slot()
	e := s.open(slot)
	e.putFlags(c.Flags)
	e.changed(c.Now)
	return Result{Inode: c.Inode, Attr: s.attr(slot)}
}

// checkFlags is the first check of a SetAttr.
func (c *SetAttr) checkFlags(t *tables, slot uint32) proto.Kind {
	const touch = SetAtimeNow | SetMtimeNow
	switch set := c.Set &^ SetOpened; {
	case set == 0:
		return proto.OK
	case set == touch, set&^(DropSetIDs|DropCapability) == 0: // as an append does
		return posix.CheckFlags(t.flags(slot), posix.Extend)
	}
	return posix.CheckFlags(t.flags(slot), posix.Alter)
}

// writableFile is regularFile for a command that changes the file's data.
func (t *tables) writableFile(id proto.InodeID, change posix.Change) (uint32, proto.Kind) {
	slot, kind := t.regularFile(id)
	if kind == proto.OK {
		kind = posix.CheckFlags(t.flags(slot), change)
	}
	return slot, kind
}

// change returns how the command counts for the file's flags.
func (c *Fallocate) change() posix.Change {
	if c.Length > 0 {
		return posix.Alter
	}
	return posix.Extend
}

func (w *checkpointWriter) flags(t *tables) {
	w.inodeSet(sectionImmutable, t, t.flagged.immutable)
	w.inodeSet(sectionAppendOnly, t, t.flagged.appendOnly)
	w.inodeSet(sectionRevived, t, t.flagged.revived)
}

func (l *loader) loadFlags() {
	load := func(section uint8, set *uint32, files bool) {
		l.each(section, func() {
			slot := l.u32()
			if l.inOrder(slot, false); l.bad || !l.liveInode(slot) {
				return
			}
			n := l.inodes.get(slot)
			l.check(n.isDir() || files && n.kind() == typeFile, "a flag on an inode that cannot have it")
			l.putInSet(set, slot, true)
		})
	}
	load(sectionImmutable, &l.flagged.immutable, true)
	load(sectionAppendOnly, &l.flagged.appendOnly, true)
	load(sectionRevived, &l.flagged.revived, false)
}
