package state

import (
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// Rename moves a name. Exchange swaps two; NoReplace fails when the new one exists.
type Rename struct {
	Header
	Parent              proto.InodeID
	Name                []byte
	NewParent           proto.InodeID
	NewName             []byte
	NoReplace, Exchange bool
	Whiteout            bool // leave a whiteout at Name; not with Exchange
}

func (c *Rename) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *Rename) Op() Op {
	if c.Whiteout {
		return OpRenameWhiteout
	}
	return OpRename
}

func (c *Rename) fields(f codec) codec {
	return f.header(&c.Header).inode(&c.Parent).bytes(&c.Name).inode(&c.NewParent).bytes(&c.NewName).
		flag(&c.NoReplace).flag(&c.Exchange).impliedBy(OpRenameWhiteout, &c.Whiteout)
}

func (c *Rename) effects() Effects {
	return Effects{Entries: [2]EntryName{{c.Parent, c.Name}, {c.NewParent, c.NewName}}}
}

func (c *Rename) costs(t *tables) []Cost {
	if !c.Whiteout {
		return nil
	}
	return t.costOfEntry(c.Parent, &c.Cred)
}

func (c *Rename) apply(s *State) Result {
	if c.Exchange && (c.NoReplace || c.Whiteout) {
		return Result{Kind: proto.Invalid}
	}
	from, kind := s.locate(c.Parent, c.Name, &c.Cred)
	if kind != proto.OK {
		return Result{Kind: kind}
	}
	to, kind := s.locate(c.NewParent, c.NewName, &c.Cred)
	if kind != proto.OK {
		return Result{Kind: kind}
	}
	if from.isDots() || to.isDots() {
		return Result{Kind: proto.Busy}
	}
	if kind := c.check(&s.tables, &from, &to); kind != proto.OK {
		return Result{Kind: kind}
	}
	r := Result{Inode: s.inodeID(from.inode)}
	if from.inode == to.inode { // names of one inode: POSIX wants nothing done
		r.Attr = s.attr(from.inode)
		return r
	}
	moved := s.open(from.inode)
	var other, source, target editor
	if to.inode != 0 {
		other, r.Replaced = s.open(to.inode), s.inodeID(to.inode)
	}
	switch {
	case c.Exchange:
		source, target = s.open(from.dir), s.open(to.dir)
		source.pointEntry(&from, other)
		target.pointEntry(&to, moved)
		other.move(target, source, c.Now)
	case to.inode != 0:
		r.Ended = holdsSettings(s, &to)
		s.trash.keepName(&to, &c.Cred, c.Now, markReplaced)
		target, source = s.open(to.dir), s.open(from.dir)
		target.pointEntry(&to, moved)
		other.dropName(target, c.Now)
		source.removeEntry(from.cookie)
	default:
		target, source = s.open(to.dir), s.open(from.dir)
		target.addEntry(to.name, to.cookie, moved)
		source.removeEntry(from.cookie)
	}
	moved.move(source, target, c.Now)
	if c.Whiteout {
		source.leaveWhiteout(&from, &c.Cred, c.Now)
	}
	if to.inode != 0 {
		r.Nlink = s.nlink(to.inode)
	}
	source.modified(c.Now)
	if to.dir != from.dir {
		target.modified(c.Now)
	}
	r.Attr = s.attr(from.inode)
	return r
}

// check makes the checks in the order that Linux makes them in.
func (c *Rename) check(t *tables, from, to *location) proto.Kind {
	switch {
	case from.entry == 0:
		return proto.NotFound
	case t.volume(from.dir) != t.volume(to.dir):
		return proto.CrossDevice
	case c.NoReplace && to.entry != 0:
		return proto.Exists
	case c.Exchange && to.entry == 0:
		return proto.NotFound
	case t.isBelow(to.dir, from.inode):
		return proto.Invalid
	case to.entry != 0 && t.isBelow(from.dir, to.inode):
		if c.Exchange {
			return proto.Invalid
		}
		return proto.NotEmpty
	case from.inode == to.inode:
		return proto.OK
	}
	fromDir := t.inodes.get(from.inode).isDir()
	if kind := t.mayTake(from, &c.Cred, fromDir); kind != proto.OK {
		return kind
	}
	if kind := c.checkTarget(t, to, fromDir); kind != proto.OK {
		return kind
	}
	return c.checkMove(t, from, to, fromDir)
}

// checkTarget looks at the new name, there or not.
func (c *Rename) checkTarget(t *tables, to *location, fromDir bool) proto.Kind {
	if to.entry == 0 {
		return t.mayAdd(to, &c.Cred)
	}
	wantDir := fromDir
	if c.Exchange {
		wantDir = t.inodes.get(to.inode).isDir()
	}
	if kind := t.mayTake(to, &c.Cred, wantDir); kind != proto.OK {
		return kind
	}
	if !c.Exchange && wantDir && t.directory(to.inode).entries > 0 {
		return proto.NotEmpty
	}
	if !c.Exchange && t.holdsSnapshots(to) {
		return proto.Busy
	}
	return proto.OK
}

// checkMove looks at what changes when a directory gets another parent.
func (c *Rename) checkMove(t *tables, from, to *location, fromDir bool) proto.Kind {
	if from.dir == to.dir {
		return proto.OK
	}
	toDir := to.entry != 0 && t.inodes.get(to.inode).isDir()
	if fromDir && !t.may(from.inode, &c.Cred, posix.Write) {
		return proto.Access // its ".." changes
	}
	if c.Exchange && toDir && !t.may(to.inode, &c.Cred, posix.Write) {
		return proto.Access
	}
	if fromDir && !toDir && t.directory(to.dir).nlink >= maxDirLinks ||
		c.Exchange && toDir && !fromDir && t.directory(from.dir).nlink >= maxDirLinks {
		return proto.TooManyLinks
	}
	return proto.OK
}

// isBelow says whether a directory is another inode or somewhere below it.
func (t *tables) isBelow(dir, top uint32) bool {
	if !t.inodes.get(top).isDir() {
		return false
	}
	for {
		if dir == top {
			return true
		}
		parent := t.directory(dir).parent
		if parent == dir {
			return false
		}
		dir = parent
	}
}

// move accounts for an inode whose name has moved between two directories, or within one.
func (e editor) move(from, to editor, now Time) {
	if from != to && e.isDir() {
		e.directory().parent = to.slot
		from.directory().nlink--
		to.directory().nlink++
	}
	e.changed(now)
}
