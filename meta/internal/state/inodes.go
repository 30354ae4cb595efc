package state

import (
	"math"

	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// The bits of a mode, as in stat(2).
const (
	typeMask   = posix.TypeMask
	typeFIFO   = posix.TypeFIFO
	typeChar   = posix.TypeChar
	typeDir    = posix.TypeDir
	typeBlock  = posix.TypeBlock
	typeFile   = posix.TypeRegular
	typeLink   = posix.TypeSymlink
	typeSocket = posix.TypeSocket
)

// inode is the record of an inode, 40 bytes. Of the numbers that are seldom large it has
// the low bits; the others are in its cold record. A free slot has mode 0 and keeps the
// generation that its next inode will have.
type inode struct {
	generation uint32
	mode       uint16
	nlink      uint16 // names, unnamed or frozenCopy; of a directory see there
	owner      uint16 // low bits of the number of user and group
	change     uint16 // low bits
	content    uint32 // by type: file map, directory, target's blob, rdev
	cold       uint32 // what few inodes have; 0: none
	size       uint32 // bytes, low bits
	btime      stamp  // also atime, unless that is cold
	mtime      stamp  // also ctime, unless that is cold
}

func (n *inode) freeLink() *uint32 { return &n.content }
func (n *inode) kind() uint32      { return uint32(n.mode) & typeMask }
func (n *inode) isDir() bool       { return n.kind() == typeDir }

// unnamed stands in inode.nlink for 0 names of an orphan that may get one still.
const unnamed = math.MaxUint16

// retired is the generation of slots, of inodes and of chunks, that are never used again.
const retired = math.MaxUint32

// directory is what a directory has in addition.
type directory struct {
	parent  uint32 // slot; itself for the root and for a removed directory
	nlink   uint32 // 2 and one for each subdirectory; 0: removed
	entries uint32
	root    uint32 // of the trie of entries
	cookie  uint64 // of its entry in parent, so that its name is found without a search
}

func (d *directory) freeLink() *uint32 { return &d.parent }

// inode finds the slot of an id; false: there is no such inode (any more).
func (t *tables) inode(id proto.InodeID) (uint32, bool) {
	slot := id.Slot()
	if slot == 0 || slot >= t.inodes.length {
		return 0, false
	}
	n := t.inodes.get(slot)
	return slot, n.mode != 0 && n.generation == id.Generation() && !n.frozen() && !t.trash.isKept(slot)
}

func (t *tables) inodeID(slot uint32) proto.InodeID {
	return proto.InodeID(proto.MakeID(slot, t.inodes.get(slot).generation))
}

// newInode makes an inode without a name whose times are all now.
func (t *tables) newInode(mode uint32, owner ownerKey, now Time) editor {
	e := t.open(t.inodes.alloc())
	n := e.record()
	*n = inode{generation: max(n.generation, t.restore.Generation), mode: uint16(mode), change: 1}
	e.putTimes(times{atime: now, mtime: now, ctime: now, btime: now})
	e.putOwner(owner)
	t.counts.add(n.kind(), 1)
	return e
}

// freeInode frees an orphan and all it has, and appends its chunks to freed.
func (e editor) freeInode(freed []Chunk) []Chunk {
	e.t.setOrphan(e.slot, false)
	n := e.t.inodes.get(e.slot)
	if n.kind() == typeFile {
		e.t.counts.bytes -= e.t.size(n)
	}
	if n.isDir() {
		e.t.trash.forgetGap(e.slot)
	}
	e.t.counts.countOrphan(n.kind(), -1)
	e.t.counts.add(n.kind(), -1)
	freed = e.releaseContent(freed)
	e.releaseSlot()
	return freed
}

// releaseContent frees all that an inode has, and leaves its slot empty.
func (e editor) releaseContent(freed []Chunk) []Chunk {
	freed = rewriter{e.t}.endRewrite(e.t.inodeID(e.slot), freed)
	n := e.record()
	switch n.kind() {
	case typeFile:
		e.t.setGrowing(e.slot, false)
		e.t.unsynced.put(e.t.inodeID(e.slot), UnsyncedFile{})
		e.t.putInSet(&e.t.recovered, e.slot, false)
		e.t.putInSet(&e.t.unannounced, e.slot, false)
		e.t.putInSet(&e.t.reserving, e.slot, false)
		e.dropBlockMap()
		freed = e.truncateChunks(0, freed)
	case typeDir:
		e.t.dirs.release(n.content)
	case typeLink:
		e.arena().freeBlob(n.content)
	}
	e.forgetFlags()
	e.t.owners.drop(e.t.ownerNumber(n))
	if n.cold != 0 {
		c := e.t.colds.get(n.cold)
		e.freeXattrs(c.xattrs)
		e.t.freeFar(c.atime)
		e.t.colds.release(n.cold)
	}
	n.mode, n.nlink, n.cold = 0, 0, 0
	n.generation++
	return freed
}

// releaseSlot lets an empty slot be used again, unless it is worn out or a snapshot still names it.
func (e editor) releaseSlot() {
	if e.t.snapshots.trimVersions(e.slot) || e.t.inodes.get(e.slot).generation == retired {
		e.t.inodes.retire()
	} else {
		e.t.inodes.release(e.slot)
	}
}

// directory gives the directory part of a directory's inode, to read.
func (t *tables) directory(slot uint32) *directory {
	return t.dirs.get(t.inodes.get(slot).content)
}

func (t *tables) nlink(slot uint32) uint32 {
	n := t.inodes.get(slot)
	if n.isDir() {
		return t.dirs.get(n.content).nlink
	}
	if n.nlink >= frozenCopy { // or unnamed
		return 0
	}
	return uint32(n.nlink)
}

// Changes of an inode are counted in 48 bits, 16 of them in its own record: a million a
// second for nine years.
const (
	changeLowBits = 16
	maxChange     = 1<<48 - 1
)

func (t *tables) change(slot uint32) uint64 {
	n := t.inodes.get(slot)
	change := uint64(n.change)
	if n.cold != 0 {
		change |= uint64(t.colds.get(n.cold).changeHigh) << changeLowBits
	}
	return change
}

func (e editor) putChange(change uint64) {
	n := e.t.inodes.mut(e.slot)
	n.change = uint16(change)
	if high := uint32(change >> changeLowBits); high != 0 || n.cold != 0 {
		e.t.colds.mut(e.needCold()).changeHigh = high
	}
}

// countChange raises the change counter.
func (e editor) countChange() {
	e.putChange(e.t.change(e.slot) + 1)
	e.t.putInSet(&e.t.recovered, e.slot, false)
}

// inSet reports whether a trie of inodes has a slot.
func (t *tables) inSet(root, slot uint32) bool {
	if root == 0 {
		return false
	}
	leaf, _ := t.inodeTrie().ceil(root, uint64(slot))
	return leaf == slot
}

// putInSet adds a slot to a trie of inodes, or removes it.
func (t *tables) putInSet(root *uint32, slot uint32, member bool) {
	switch {
	case member == t.inSet(*root, slot):
	case member:
		*root = t.inodeTrie().insert(*root, uint64(slot), slot)
	default:
		*root, _ = t.inodeTrie().remove(*root, uint64(slot))
	}
}

// size is in bytes. A file of 4 GiB has so many chunks that its cold record is nothing.
func (t *tables) size(n *inode) uint64 {
	size := uint64(n.size)
	if n.cold != 0 {
		size |= uint64(t.colds.get(n.cold).sizeHigh) << 32
	}
	return size
}

func (e editor) putSize(size uint64) {
	n := e.record()
	n.size = uint32(size)
	if high := uint32(size >> 32); high != 0 || n.cold != 0 {
		e.t.colds.mut(e.needCold()).sizeHigh = high
	}
}

// attr gives the attributes of a live inode.
func (t *tables) attr(slot uint32) Attr {
	n := t.inodes.get(slot)
	w, owner := t.times(slot), t.owner(n)
	a := Attr{
		Inode: t.inodeID(slot), Mode: uint32(n.mode), Nlink: t.nlink(slot), UID: owner.uid, GID: owner.gid,
		Size:  t.size(n),
		Atime: w.atime, Mtime: w.mtime, Ctime: w.ctime, Btime: w.btime,
		Change: t.change(slot), Plain: t.xattrs(slot) == 0, Volume: owner.volume, Flags: t.flags(slot),
	}
	switch n.kind() {
	case typeFile:
		a.Blocks, a.UsedBlocks = t.fileBlocks(n), t.usedBlocks(slot)
	case typeDir:
		a.Size, a.Policy = uint64(t.directory(slot).entries), t.orDefault(owner.policy)
		a.Revived = t.inSet(t.flagged.revived, slot)
	case typeChar, typeBlock:
		a.Rdev = n.content
	}
	return a
}

// perms returns the mode and ownership of an inode, for rules that do not depend on its ACL.
func (t *tables) perms(slot uint32) posix.Inode {
	n := t.inodes.get(slot)
	owner := t.owner(n)
	return posix.Inode{Mode: uint32(n.mode), UID: owner.uid, GID: owner.gid}
}

// may checks the permission bits or the access ACL.
func (t *tables) may(slot uint32, cred *Cred, mask uint32) bool {
	n := t.perms(slot)
	n.ACL = func() acl.List { return t.acl(slot, acl.AccessXattr) }
	return cred.May(n, mask)
}

// putMode stores a mode. It leaves an unchanged record shared with any checkpoint in progress.
func (e editor) putMode(mode uint32) {
	if e.t.inodes.get(e.slot).mode != uint16(mode) {
		e.t.inodes.mut(e.slot).mode = uint16(mode)
	}
}
