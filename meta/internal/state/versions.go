package state

import (
	"math"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// A snapshot covers the inodes of its volume and of those nested in it. Before the first change of
// an inode after the newest snapshot that covers it, preserve records a version under that
// snapshot's id. A snapshot sees the first version whose id is not below its own, and the live inode
// if there is none.
//
// A version says that the inode had no name, or it has a frozen copy: a nameless inode that no id
// leads to and that shares the file's committed chunks. The copy of a directory has no entries.
// Its version holds the old state of those that changed before the next version was made.
//
// The slot of an inode is not used again while it has versions, so it identifies the file in all
// snapshots.
type version struct {
	slot     uint32
	snapshot proto.SnapshotID
	volume   uint32 // of the inode, when the version was made
	copy     uint32 // slot of the frozen copy, or 0
	nlink    uint32 // 0: the inode had no name

	entries, parent uint32 // of a directory
	cookie          uint64 // likewise
	changed         uint32 // trie of entries as in directories.go; inode 0: there was none

	partial bool   // these three are derived; see retention.heldBy
	held    uint64 // what the counters have of it
	pinned  uint64 // likewise
}

func (v *version) freeLink() *uint32 { return &v.slot }

// frozenCopy stands in inode.nlink of a frozen copy of any type.
const frozenCopy = unnamed - 1

func (n *inode) frozen() bool { return n.nlink == frozenCopy }

func inodeKey(slot uint32, id proto.SnapshotID) uint64    { return uint64(slot)<<32 | uint64(id) }
func snapshotKey(id proto.SnapshotID, slot uint32) uint64 { return uint64(id)<<31 | uint64(slot) }

type (
	versionInodeKeys    snapshotTable
	versionSnapshotKeys snapshotTable
)

func (k *versionInodeKeys) key(i uint32) uint64 {
	v := k.versions.get(i)
	return inodeKey(v.slot, v.snapshot)
}

func (k *versionSnapshotKeys) key(i uint32) uint64 {
	v := k.versions.get(i)
	return snapshotKey(v.snapshot, v.slot)
}

func (t *snapshotTable) versionsByInode() trie {
	return trie{&t.arenas[versionArena], (*versionInodeKeys)(t)}
}

func (t *snapshotTable) versionsBySnapshot() trie {
	return trie{&t.arenas[listingArena], (*versionSnapshotKeys)(t)}
}

func (t *snapshotTable) version(i uint32) *version { return t.versions.get(i) }

// versionFrom returns an inode's first version whose snapshot is not below id, or 0.
func (t *snapshotTable) versionFrom(slot uint32, id proto.SnapshotID) uint32 {
	if i, key := t.versionsByInode().ceil(t.byInode, inodeKey(slot, id)); key>>32 == uint64(slot) {
		return i
	}
	return 0
}

func (t *snapshotTable) hasVersions() bool { return t.byInode != 0 }

// versionAtKey returns the first version whose inodeKey is not below key, or 0.
func (t *snapshotTable) versionAtKey(key uint64) (i uint32, found uint64) {
	return t.versionsByInode().ceil(t.byInode, key)
}

func (t *snapshotTable) allVersions(fn func(i uint32, v *version)) {
	t.versionsByInode().walk(t.byInode, 0, func(i uint32) bool {
		fn(i, t.version(i))
		return true
	})
}

// setHeld returns by how much a version's count has changed, which may wrap around.
func (t *snapshotTable) setHeld(i uint32, held Retained, partial bool) (change Retained) {
	v := t.versions.mut(i)
	change = Retained{Snapshots: held.Snapshots - v.held, Pinned: held.Pinned - v.pinned}
	v.held, v.pinned, v.partial = held.Snapshots, held.Pinned, partial
	return change
}

// needed returns a test for whether a snapshot that is not deleted sees a version. It also works in
// a frozen copy.
func (t *snapshotTable) needed() func(i uint32) bool {
	visible := *t
	visible.preserving = map[uint32][]proto.SnapshotID{}
	for _, info := range t.list {
		if info.Phase <= SnapshotReady {
			visible.preserving[info.Volume] = append(visible.preserving[info.Volume], info.ID)
		}
	}
	return func(i uint32) bool {
		v := t.version(i)
		id := visible.newestCovering(v.volume, v.snapshot)
		return id != 0 && t.versionFrom(v.slot, id) == i
	}
}

// eachVersion calls fn for an inode's versions from a snapshot on, until it returns false.
func (t *snapshotTable) eachVersion(slot uint32, from proto.SnapshotID, fn func(i uint32, v *version) bool) {
	t.versionsByInode().walk(t.byInode, inodeKey(slot, from), func(i uint32) bool {
		v := t.version(i)
		return v.slot == slot && fn(i, v)
	})
}

// lastVersion returns an inode's last version with from <= snapshot <= to, or 0.
func (t *snapshotTable) lastVersion(slot uint32, from, to proto.SnapshotID) uint32 {
	if i := t.versionsByInode().floor(t.byInode, inodeKey(slot, to)); i != 0 && t.version(i).slot == slot && t.version(i).snapshot >= from {
		return i
	}
	return 0
}

// listedFrom returns the version with the lowest slot from slot on under a snapshot's id, or 0.
func (t *snapshotTable) listedFrom(id proto.SnapshotID, slot uint32) uint32 {
	if i, key := t.versionsBySnapshot().ceil(t.bySnapshot, snapshotKey(id, slot)); key>>31 == uint64(id) {
		return i
	}
	return 0
}

func (t *snapshotTable) addVersion(v version) uint32 {
	i := t.versions.alloc()
	*t.versions.mut(i) = v
	t.linkVersion(i)
	return i
}

func (t *snapshotTable) linkVersion(i uint32) {
	v := t.version(i)
	t.byInode = t.versionsByInode().insert(t.byInode, inodeKey(v.slot, v.snapshot), i)
	t.bySnapshot = t.versionsBySnapshot().insert(t.bySnapshot, snapshotKey(v.snapshot, v.slot), i)
}

func (t *snapshotTable) unlinkVersion(i uint32) {
	v := t.version(i)
	t.byInode, _ = t.versionsByInode().remove(t.byInode, inodeKey(v.slot, v.snapshot))
	t.bySnapshot, _ = t.versionsBySnapshot().remove(t.bySnapshot, snapshotKey(v.snapshot, v.slot))
}

// newestCovering returns the newest snapshot up to an id that covers a volume, or 0.
func (t *snapshotTable) newestCovering(volume uint32, upTo proto.SnapshotID) (newest proto.SnapshotID) {
	for ; ; volume = t.volumes.get(volume).parent {
		ids := t.preserving[volume]
		if i, found := slices.BinarySearch(ids, upTo); found {
			return upTo
		} else if i > 0 {
			newest = max(newest, ids[i-1])
		}
		if volume == 0 {
			return newest
		}
	}
}

// unpreserved returns the newest snapshot that covers an inode if that has no version for it, or 0.
func (t *snapshotTable) unpreserved(slot, volume uint32) proto.SnapshotID {
	id := t.newestCovering(volume, math.MaxUint32)
	if id != 0 && t.versionFrom(slot, id) != 0 {
		return 0
	}
	return id
}

// snapshotted reports whether a snapshot sees the live inode itself.
func (t *tables) snapshotted(slot uint32) bool {
	return t.snapshots.preserves() && t.nlink(slot) > 0 && t.snapshots.unpreserved(slot, t.volume(slot)) != 0
}

// preserve records a version, unless the newest snapshot that covers the inode has one.
func (e editor) preserve() {
	if e.t.snapshots.preserves() && e.t.nlink(e.slot) > 0 {
		if id := e.t.snapshots.unpreserved(e.slot, e.t.volume(e.slot)); id != 0 {
			e.addFrozenVersion(id, e.t.nlink(e.slot))
		}
	}
}

// preserveAbsence records that the inode has had no name so far.
func (e editor) preserveAbsence() {
	if !e.t.snapshots.preserves() {
		return
	}
	switch id := e.t.snapshots.unpreserved(e.slot, e.t.volume(e.slot)); {
	case id == 0:
	case e.t.inodes.get(e.slot).isDir() && e.t.snapshots.versionFrom(e.slot, 0) != 0:
		e.addFrozenVersion(id, 0) // earlier versions need to know which entries are new
	default:
		e.t.snapshots.addVersion(version{slot: e.slot, snapshot: id, volume: e.t.volume(e.slot)})
	}
}

func (e editor) addFrozenVersion(id proto.SnapshotID, nlink uint32) {
	v := version{slot: e.slot, snapshot: id, volume: e.t.volume(e.slot), copy: e.newFrozenCopy(), nlink: nlink}
	if e.t.inodes.get(e.slot).isDir() {
		d := e.t.directory(e.slot)
		if v.entries, v.parent = d.entries, d.parent; nlink > 0 {
			v.cookie = d.cookie
		}
	}
	retention{e.t}.recount(e.t.snapshots.addVersion(v))
}

// newFrozenCopy copies the inode without its entries, and returns the slot of the copy.
func (e editor) newFrozenCopy() uint32 {
	t := e.t
	source, frozen := *t.inodes.get(e.slot), t.open(t.inodes.alloc())
	n := frozen.record()
	*n = inode{generation: n.generation, mode: source.mode, nlink: frozenCopy, change: 1}
	t.snapshots.copies++
	w := t.times(e.slot)
	w.atime = w.btime // which saves a cold record
	frozen.putTimes(w)
	frozen.putOwner(t.owner(&source))
	frozen.putSize(t.size(&source))
	if t.level >= 11 {
		frozen.putFlags(t.flags(e.slot))
	}
	for r, last := t.xattrs(e.slot), ref(0); r != 0; r = xattrNext(e.arena().block(r)) {
		last = frozen.addXattr(last, xattrName(e.arena().block(r)), e.arena().xattrValue(nil, r))
	}
	switch source.kind() {
	case typeFile:
		e.shareWithCopy(frozen)
	case typeDir:
		frozen.makeDirectory()
	case typeLink:
		n.content = frozen.arena().newBlob(e.arena().blob(nil, source.content))
	default:
		n.content = source.content
	}
	return frozen.slot
}

// shareWithCopy gives a frozen copy the committed chunks and the block map of its file. No other file
// gets to see them, so they count as sealed unless they were reflinked before.
func (e editor) shareWithCopy(frozen editor) {
	t, file := e.t, e.slot
	for index := uint64(0); index <= t.config.LastChunk(); index++ {
		place := t.chunkFrom(t.inodes.get(file).content, index)
		if place == 0 {
			break
		}
		if index = t.chunks.get(place).index(); !t.chunks.get(place).committed() {
			continue
		}
		shared, fresh := e.share(place)
		sealed := fresh || t.chunks.get(shared).sealed()
		if frozen.newReference(index, shared); sealed {
			t.chunks.mut(shared).word |= chunkSealed
		}
	}
	if leaf := t.findBlockMap(file); leaf != 0 {
		frozen.addBlockMap(t.arenas[blockMapArena].blob(nil, t.blockMapBlob(leaf)), t.usedBlocks(file))
	}
}

// preserveEntry must precede a change of the entry with a cookie. name is that of a new entry, and
// nil for a removal.
func (e editor) preserveEntry(cookie uint64, name []byte) {
	if !e.t.snapshots.preserves() {
		return
	}
	id := e.t.snapshots.newestCovering(e.t.volume(e.slot), math.MaxUint32)
	if id == 0 {
		return
	}
	// Versions of snapshots that are being freed may follow that of the newest.
	i := e.t.snapshots.lastVersion(e.slot, id, math.MaxUint32)
	if e.t.snapshots.version(i).copy == 0 {
		return
	}
	v, tr := e.t.snapshots.versions.mut(i), e.t.entryTrie(e.slot)
	if kept, key := tr.ceil(v.changed, cookie); key == cookie {
		if name == nil && entryInode(tr.block(kept)) == 0 { // a temporary name leaves no trace
			v.changed, _ = tr.remove(v.changed, cookie)
			tr.release(kept)
		}
		return
	}
	var old ref
	if live, key := tr.ceil(e.t.directory(e.slot).root, cookie); key == cookie {
		entry := tr.block(live)
		old = e.t.newEntry(e.slot, entryName(entry), cookie, entryInode(entry), uint16(entry[5])<<12)
	} else {
		old = e.t.newEntry(e.slot, name, cookie, 0, 0)
	}
	v.changed = tr.insert(v.changed, cookie, old)
}

// trimVersions drops the last versions of a freed inode while they say only that it had no name. It
// reports whether any is left.
func (t *snapshotTable) trimVersions(slot uint32) (left bool) {
	for t.byInode != 0 {
		i := t.lastVersion(slot, 0, math.MaxUint32)
		if i == 0 || t.version(i).copy != 0 {
			return i != 0
		}
		t.unlinkVersion(i)
		t.versions.release(i)
	}
	return false
}
