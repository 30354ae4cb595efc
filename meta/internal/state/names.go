package state

import (
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// location is where a name is, or would be: a directory and what its trie says.
type location struct {
	dir    uint32 // slot
	name   []byte
	entry  ref    // 0: no such name
	cookie uint64 // of the entry, or that it would get; 0: no room for one
	inode  uint32 // slot that the entry names; 0: none
}

// locate finds a name in a directory that the caller may search.
func (t *tables) locate(parent proto.InodeID, name []byte, cred *Cred) (location, proto.Kind) {
	dir, kind := t.dirSlot(parent, cred)
	if kind != proto.OK {
		return location{}, kind
	}
	if kind := posix.CheckName(name); kind != proto.OK {
		return location{}, kind
	}
	l := location{dir: dir, name: name}
	if isDot(name) || isDotDot(name) {
		return l, proto.OK
	}
	if l.entry, l.cookie = t.findEntry(dir, name); l.entry != 0 {
		l.inode = entryInode(t.arenaOf(dir).block(l.entry))
	}
	return l, proto.OK
}

// isDots says that the name is "." or "..", which no command makes or takes away.
func (l *location) isDots() bool { return isDot(l.name) || isDotDot(l.name) }

// mayAdd checks that the caller may add a name that is not there.
func (t *tables) mayAdd(l *location, cred *Cred) proto.Kind {
	switch {
	case t.directory(l.dir).nlink == 0: // the directory was removed
		return proto.NotFound
	case posix.CheckFlags(t.flags(l.dir), posix.Extend) != proto.OK:
		return proto.NotPermitted
	case !t.may(l.dir, cred, posix.Write|posix.Exec):
		return proto.Access
	case l.cookie == 0:
		return proto.NoSpace
	}
	return proto.OK
}

// mayTake checks that the caller may take a name that is there away, and that it is,
// or is not, a directory's.
func (t *tables) mayTake(l *location, cred *Cred, wantDir bool) proto.Kind {
	switch n := t.inodes.get(l.inode); {
	case posix.CheckFlags(t.flags(l.dir), posix.Extend) != proto.OK:
		return proto.NotPermitted
	case !t.may(l.dir, cred, posix.Write|posix.Exec):
		return proto.Access
	case !cred.StickyAllows(t.perms(l.dir), t.perms(l.inode)),
		posix.CheckFlags(t.flags(l.dir)|t.flags(l.inode), posix.Alter) != proto.OK:
		return proto.NotPermitted
	case wantDir && !n.isDir():
		return proto.NotDir
	case !wantDir && n.isDir():
		return proto.IsDir
	}
	return proto.OK
}

// check looks at all of a Make that does not depend on its parent.
func (c *Make) check(t *tables, mode uint32) proto.Kind {
	if kind := posix.CheckCreate(&c.Cred, mode, c.Target); kind != proto.OK && !t.isFreeWhiteout(mode, c.Rdev) {
		return kind
	}
	if len(c.Chain) > 0 {
		if mode&typeMask != typeFile {
			return proto.Invalid
		}
		return t.checkChain(c.Chain)
	}
	return proto.OK
}

// Make creates a file, directory, symlink, device, FIFO or socket.
type Make struct {
	Header
	Parent proto.InodeID
	Name   []byte
	Mode   uint32         // type and permission bits; no type: a regular file
	Umask  uint32         // taken off the mode, unless the parent has a default ACL
	Rdev   uint32         // of devices
	Target []byte         // of symlinks
	Chain  []proto.NodeID // not empty: assign chunk 0 of a regular file
}

func (c *Make) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *Make) costs(t *tables) []Cost   { return t.costOfEntry(c.Parent, &c.Cred) }

func (c *Make) Op() Op {
	if c.Umask != 0 {
		return OpMakeMasked
	}
	return OpMake
}

func (c *Make) fields(f codec) codec {
	f = f.header(&c.Header).inode(&c.Parent).bytes(&c.Name).u32(&c.Mode).u32(&c.Rdev).
		bytes(&c.Target).chain(&c.Chain)
	if f.op != OpMake {
		f = f.u32(&c.Umask)
	}
	return f
}

func (c *Make) effects() Effects {
	return Effects{Entries: [2]EntryName{{c.Parent, c.Name}}, CreatesInodes: true, AssignsChunks: true}
}

func (c *Make) apply(s *State) Result { return s.makeOf(c, 0) }

// makeOf applies a Make. reserved is the slot of the inode to use, or 0 for a new one.
func (s *State) makeOf(c *Make, reserved uint32) Result {
	l, kind := s.locate(c.Parent, c.Name, &c.Cred)
	if kind != proto.OK {
		return Result{Kind: kind}
	}
	if l.entry != 0 || l.isDots() {
		return Result{Kind: proto.Exists}
	}
	mode := c.Mode & (typeMask | posix.PermMask)
	if mode&typeMask == 0 {
		mode |= typeFile
	}
	if kind := s.mayAdd(&l, &c.Cred); kind != proto.OK {
		return Result{Kind: kind}
	}
	if kind := c.check(&s.tables, mode); kind != proto.OK {
		return Result{Kind: kind}
	}
	if reserved != 0 && !s.mayName(reserved, l.dir) {
		return Result{Kind: proto.CrossDevice}
	}
	isDir := mode&typeMask == typeDir
	if isDir && s.directory(l.dir).nlink >= maxDirLinks {
		return Result{Kind: proto.TooManyLinks}
	}

	dir, inherited := s.open(l.dir), s.inherit(l.dir, &c.Cred, mode, c.Umask)
	owner := ownerKey{c.Cred.UID, inherited.gid, s.volume(l.dir), s.inheritedPolicy(l.dir, mode)}
	var e editor
	if reserved == 0 {
		e = s.newInode(inherited.mode, owner, c.Now)
	} else {
		e = s.open(reserved)
		e.becomes(inherited.mode, owner, c.Now)
	}
	switch mode & typeMask {
	case typeDir:
		e.makeDirectory()
	case typeLink:
		e.record().content = e.arena().newBlob(c.Target)
		e.putSize(uint64(len(c.Target)))
	case typeChar, typeBlock:
		e.record().content = c.Rdev
	}
	e.receive(inherited)
	e.addName(l.dir)
	dir.addChild(&l, e)
	dir.modified(c.Now)

	r := Result{Inode: s.inodeID(e.slot)}
	if len(c.Chain) > 0 {
		r.Chunks = e.assignFirst(c.Chain)
	}
	r.Attr = s.attr(e.slot)
	return r
}

// maxDirLinks is the largest nlink of a directory.
const maxDirLinks = 1<<31 - 1

// makeDirectory gives a new directory its record. It has no name yet.
func (e editor) makeDirectory() {
	n := e.record()
	n.content = e.t.dirs.alloc()
	*e.directory() = directory{parent: e.slot}
}

// addName counts a name that the inode is about to get in a directory. The inode must already be in
// its volume.
func (e editor) addName(parent uint32) {
	if e.t.nlink(e.slot) == 0 {
		e.preserveAbsence()
	}
	if !e.isDir() {
		e.record().nlink++
		return
	}
	e.meter()
	d := e.directory()
	d.nlink, d.parent = 2, parent
}

// addChild gives a directory the entry for a name that addName has counted.
func (e editor) addChild(l *location, child editor) {
	if child.isDir() {
		e.directory().nlink++
	}
	e.addEntry(l.name, l.cookie, child)
}

// Link gives an inode that is no directory another name.
type Link struct {
	Header
	Inode, Parent proto.InodeID
	Name          []byte
}

func (*Link) Op() Op                     { return OpLink }
func (c *Link) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *Link) effects() Effects         { return Effects{Entries: [2]EntryName{{c.Parent, c.Name}}} }

func (c *Link) fields(f codec) codec {
	return f.header(&c.Header).inode(&c.Inode).inode(&c.Parent).bytes(&c.Name)
}

// costs are those of a first name, with which a file may also move to an inner volume.
func (c *Link) costs(t *tables) []Cost {
	slot, ok := t.inode(c.Inode)
	dir, dirOK := t.inode(c.Parent)
	if !ok || !dirOK || t.inodes.get(slot).nlink != unnamed {
		return nil
	}
	now := t.chargeOf(slot)
	to := Payer{t.volume(dir), now.UID, now.GID}
	return []Cost{{Payer: to, Usage: Usage{Inodes: 1}}, {Payer: to, Usage: now.Usage, From: &now.Payer}}
}

func (c *Link) apply(s *State) Result {
	slot, ok := s.inode(c.Inode)
	if !ok {
		return Result{Kind: proto.Stale}
	}
	l, kind := s.locate(c.Parent, c.Name, &c.Cred)
	if kind != proto.OK {
		return Result{Kind: kind}
	}
	if l.entry != 0 || l.isDots() {
		return Result{Kind: proto.Exists}
	}
	if kind := s.mayAdd(&l, &c.Cred); kind != proto.OK {
		return Result{Kind: kind}
	}
	switch n := s.inodes.get(slot); {
	case n.isDir(), posix.CheckFlags(s.flags(slot), posix.Alter) != proto.OK:
		return Result{Kind: proto.NotPermitted}
	case n.nlink == 0:
		return Result{Kind: proto.NotFound}
	case !s.mayName(slot, l.dir):
		return Result{Kind: proto.CrossDevice}
	case n.nlink >= MaxLinks && n.nlink != unnamed:
		return Result{Kind: proto.TooManyLinks}
	}

	e, dir := s.open(slot), s.open(l.dir)
	if s.inodes.get(slot).nlink == unnamed {
		e.adopt()
		e.putVolume(s.volume(l.dir))
	}
	e.addName(l.dir)
	e.changed(c.Now)
	dir.addChild(&l, e)
	dir.modified(c.Now)
	return Result{Inode: c.Inode, Attr: s.attr(slot)}
}

// Unlink takes a name away; the inode that loses its last one becomes an orphan.
type Unlink struct {
	Header
	Parent proto.InodeID
	Name   []byte
	Dir    bool // rmdir
}

func (*Unlink) Op() Op                     { return OpUnlink }
func (c *Unlink) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *Unlink) effects() Effects         { return Effects{Entries: [2]EntryName{{c.Parent, c.Name}}} }

func (c *Unlink) fields(f codec) codec {
	return f.header(&c.Header).inode(&c.Parent).bytes(&c.Name).flag(&c.Dir)
}

func (c *Unlink) apply(s *State) Result {
	l, kind := s.locate(c.Parent, c.Name, &c.Cred)
	if kind != proto.OK {
		return Result{Kind: kind}
	}
	if l.isDots() {
		return Result{Kind: unlinkDots(l.name, c.Dir)}
	}
	if l.entry == 0 {
		return Result{Kind: proto.NotFound}
	}
	if kind := s.mayTake(&l, &c.Cred, c.Dir); kind != proto.OK {
		return Result{Kind: kind}
	}
	if c.Dir && s.directory(l.inode).entries > 0 {
		return Result{Kind: proto.NotEmpty}
	}
	if s.holdsSnapshots(&l) {
		return Result{Kind: proto.Busy}
	}
	now := c.Now
	id, ended := s.inodeID(l.inode), holdsSettings(s, &l)
	s.trash.keepName(&l, &c.Cred, now, 0)
	dir := s.open(l.dir)
	dir.removeEntry(l.cookie)
	s.open(l.inode).dropName(dir, now)
	dir.modified(now)
	return Result{Inode: id, Nlink: s.nlink(l.inode), Ended: ended}
}

// unlinkDots is what unlink and rmdir say to "." and "..".
func unlinkDots(name []byte, rmdir bool) proto.Kind {
	switch {
	case !rmdir:
		return proto.IsDir
	case isDot(name):
		return proto.Invalid
	default:
		return proto.NotEmpty
	}
}

// dropName counts a name that the inode has lost in a directory. The last one makes it an orphan.
func (e editor) dropName(dir editor, now Time) {
	if e.isDir() {
		if id := e.t.volume(e.slot); id != e.t.volume(dir.slot) {
			e.t.removeVolume(id)
		}
		e.meter()
		d := e.directory()
		d.nlink, d.parent = 0, e.slot
		dir.directory().nlink--
	} else {
		e.record().nlink--
	}
	e.changed(now)
	if e.t.nlink(e.slot) == 0 {
		e.t.addOrphan(e.slot)
	}
}

// inodeSlots are the keys of sets of inodes: their slots.
type inodeSlots struct{}

func (inodeSlots) key(slot uint32) uint64 { return uint64(slot) }

func (t *tables) inodeTrie() trie { return trie{t.arena, inodeSlots{}} }

func (t *tables) addOrphan(slot uint32) {
	t.setOrphan(slot, true)
	t.counts.countOrphan(t.inodes.get(slot).kind(), 1)
}

// EachOrphan calls fn for the orphans in order of slots until it answers false.
func (s *State) EachOrphan(fn func(proto.InodeID) bool) {
	s.inodeTrie().walk(s.orphans, 0, func(slot uint32) bool { return fn(s.inodeID(slot)) })
}

// ReadLink gives a symlink's target. Stale, Invalid (no symlink).
func (s *State) ReadLink(ino proto.InodeID) ([]byte, proto.Kind) {
	slot, ok := s.readable(ino)
	if !ok {
		return nil, proto.Stale
	}
	n := s.inodes.get(slot)
	if n.kind() != typeLink {
		return nil, proto.Invalid
	}
	return s.arenaOf(slot).blob(nil, n.content), proto.OK
}
