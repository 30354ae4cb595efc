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
}

func (v *version) freeLink() *uint32 { return &v.slot }

// frozenCopy stands in inode.nlink of a frozen copy of any type.
const frozenCopy = unnamed - 1

func (n *inode) frozen() bool { return n.nlink == frozenCopy }

func inodeKey(slot uint32, id proto.SnapshotID) uint64    { return uint64(slot)<<32 | uint64(id) }
func snapshotKey(id proto.SnapshotID, slot uint32) uint64 { return uint64(id)<<31 | uint64(slot) }

type (
	versionInodeKeys    tables
	versionSnapshotKeys tables
)

func (k *versionInodeKeys) key(i uint32) uint64 {
	v := k.snapshots.versions.get(i)
	return inodeKey(v.slot, v.snapshot)
}

func (k *versionSnapshotKeys) key(i uint32) uint64 {
	v := k.snapshots.versions.get(i)
	return snapshotKey(v.snapshot, v.slot)
}

func (t *tables) versionsByInode() trie    { return trie{&t.arena, (*versionInodeKeys)(t)} }
func (t *tables) versionsBySnapshot() trie { return trie{&t.arena, (*versionSnapshotKeys)(t)} }

func (t *tables) version(i uint32) *version { return t.snapshots.versions.get(i) }

// versionFrom returns an inode's first version whose snapshot is not below id, or 0.
func (t *tables) versionFrom(slot uint32, id proto.SnapshotID) uint32 {
	if i, key := t.versionsByInode().ceil(t.snapshots.byInode, inodeKey(slot, id)); key>>32 == uint64(slot) {
		return i
	}
	return 0
}

// eachVersion calls fn for an inode's versions from a snapshot on, until it returns false.
func (t *tables) eachVersion(slot uint32, from proto.SnapshotID, fn func(i uint32, v *version) bool) {
	t.versionsByInode().walk(t.snapshots.byInode, inodeKey(slot, from), func(i uint32) bool {
		v := t.version(i)
		return v.slot == slot && fn(i, v)
	})
}

// lastVersion returns an inode's last version with from <= snapshot <= to, or 0.
func (t *tables) lastVersion(slot uint32, from, to proto.SnapshotID) (last uint32) {
	t.eachVersion(slot, from, func(i uint32, v *version) bool {
		if v.snapshot <= to {
			last = i
		}
		return last == i
	})
	return last
}

// listedFrom returns the version with the lowest slot from slot on under a snapshot's id, or 0.
func (t *tables) listedFrom(id proto.SnapshotID, slot uint32) uint32 {
	if i, key := t.versionsBySnapshot().ceil(t.snapshots.bySnapshot, snapshotKey(id, slot)); key>>31 == uint64(id) {
		return i
	}
	return 0
}

func (t *tables) addVersion(v version) uint32 {
	i := t.snapshots.versions.alloc()
	*t.snapshots.versions.mut(i) = v
	t.linkVersion(i)
	return i
}

func (t *tables) linkVersion(i uint32) {
	v, s := t.version(i), &t.snapshots
	s.byInode = t.versionsByInode().insert(s.byInode, inodeKey(v.slot, v.snapshot), i)
	s.bySnapshot = t.versionsBySnapshot().insert(s.bySnapshot, snapshotKey(v.snapshot, v.slot), i)
}

func (t *tables) unlinkVersion(i uint32) {
	v, s := t.version(i), &t.snapshots
	s.byInode, _ = t.versionsByInode().remove(s.byInode, inodeKey(v.slot, v.snapshot))
	s.bySnapshot, _ = t.versionsBySnapshot().remove(s.bySnapshot, snapshotKey(v.snapshot, v.slot))
}

// newestCovering returns the newest snapshot up to an id that covers a volume, or 0.
func (t *tables) newestCovering(volume uint32, upTo proto.SnapshotID) (newest proto.SnapshotID) {
	for ; ; volume = t.volumes.get(volume).parent {
		ids := t.snapshots.preserving[volume]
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
func (t *tables) unpreserved(slot uint32) proto.SnapshotID {
	id := t.newestCovering(t.volume(slot), math.MaxUint32)
	if id != 0 && t.versionFrom(slot, id) != 0 {
		return 0
	}
	return id
}

// snapshotted reports whether a snapshot sees the live inode itself.
func (t *tables) snapshotted(slot uint32) bool {
	return len(t.snapshots.preserving) > 0 && t.nlink(slot) > 0 && t.unpreserved(slot) != 0
}

// preserve must precede any change of an inode that a snapshot would show. Access times, change
// counters, policies and volume ids are not among those.
func (t *tables) preserve(slot uint32) {
	if len(t.snapshots.preserving) > 0 && t.nlink(slot) > 0 {
		if id := t.unpreserved(slot); id != 0 {
			t.addFrozenVersion(slot, id, t.nlink(slot))
		}
	}
}

// preserveAbsence must be called when an inode that has no name gets one, once it is in its volume
// and before it has entries.
func (t *tables) preserveAbsence(slot uint32) {
	if len(t.snapshots.preserving) == 0 {
		return
	}
	switch id := t.unpreserved(slot); {
	case id == 0:
	case t.inodes.get(slot).isDir() && t.versionFrom(slot, 0) != 0:
		t.addFrozenVersion(slot, id, 0) // earlier versions need to know which entries are new
	default:
		t.addVersion(version{slot: slot, snapshot: id, volume: t.volume(slot)})
	}
}

func (t *tables) addFrozenVersion(slot uint32, id proto.SnapshotID, nlink uint32) {
	v := version{slot: slot, snapshot: id, volume: t.volume(slot), copy: t.newFrozenCopy(slot), nlink: nlink}
	if t.inodes.get(slot).isDir() {
		d := t.directory(slot)
		if v.entries, v.parent = d.entries, d.parent; nlink > 0 {
			v.cookie = d.cookie
		}
	}
	t.addVersion(v)
}

// newFrozenCopy copies an inode without its entries.
func (t *tables) newFrozenCopy(of uint32) uint32 {
	if metered := t.usage.metered; metered != 0 { // the caller may be about to change it
		defer t.meter(metered)
	}
	source, slot := *t.inodes.get(of), t.inodes.alloc()
	t.meter(slot)
	n := t.inodes.mut(slot)
	*n = inode{generation: n.generation, mode: source.mode, nlink: frozenCopy, change: 1}
	t.snapshots.copies++
	w := t.times(of)
	w.atime = w.btime // which saves a cold record
	t.putTimes(slot, w)
	t.putOwner(slot, t.owner(&source))
	t.putSize(slot, t.size(&source))
	if t.level >= proto.FeatureLevel11 {
		t.putFlags(slot, t.flags(of))
	}
	for r, last := t.xattrs(of), ref(0); r != 0; r = xattrNext(t.arena.block(r)) {
		x := t.arena.block(r)
		last = t.addXattr(slot, last, xattrName(x), t.arena.blob(nil, xattrValue(x)))
	}
	switch source.kind() {
	case typeFile:
		t.shareWithCopy(of, slot)
	case typeDir:
		n.content = t.newDirectory(slot)
		t.mutDirectory(slot).nlink = 0
	case typeLink:
		n.content = t.arena.newBlob(t.arena.blob(nil, source.content))
	default:
		n.content = source.content
	}
	return slot
}

// shareWithCopy gives a frozen copy the committed chunks and the block map of its file. No other file
// gets to see them, so they count as sealed unless they were reflinked before.
func (t *tables) shareWithCopy(file, frozen uint32) {
	for index := uint64(0); index <= t.config.LastChunk(); index++ {
		place := t.chunkFrom(t.inodes.get(file).content, index)
		if place == 0 {
			break
		}
		if index = t.chunks.get(place).index(); !t.chunks.get(place).committed() {
			continue
		}
		shared, fresh := t.share(file, place)
		sealed := fresh || t.chunks.get(shared).sealed()
		if t.newReference(frozen, index, shared); sealed {
			t.chunks.mut(shared).word |= chunkSealed
		}
	}
	if leaf := t.findBlockMap(file); leaf != 0 {
		t.addBlockMap(frozen, t.arena.blob(nil, t.blockMapBlob(leaf)), t.usedBlocks(file))
	}
}

// preserveEntry must precede a change of the entry with a cookie. name is that of a new entry, and
// nil for a removal.
func (t *tables) preserveEntry(dir uint32, cookie uint64, name []byte) {
	if len(t.snapshots.preserving) == 0 {
		return
	}
	id := t.newestCovering(t.volume(dir), math.MaxUint32)
	if id == 0 {
		return
	}
	t.preserve(dir)
	// Versions of snapshots that are being freed may follow that of the newest.
	i := t.lastVersion(dir, id, math.MaxUint32)
	if t.version(i).copy == 0 {
		return
	}
	v, tr := t.snapshots.versions.mut(i), t.entryTrie()
	if kept, key := tr.ceil(v.changed, cookie); key == cookie {
		if name == nil && entryInode(t.arena.block(kept)) == 0 { // a temporary name leaves no trace
			v.changed, _ = tr.remove(v.changed, cookie)
			t.arena.release(kept)
		}
		return
	}
	var old ref
	if live, key := tr.ceil(t.directory(dir).root, cookie); key == cookie {
		e := t.arena.block(live)
		old = t.newEntry(entryName(e), cookie, entryInode(e), uint16(e[5])<<12)
	} else {
		old = t.newEntry(name, cookie, 0, 0)
	}
	v.changed = tr.insert(v.changed, cookie, old)
}

// trimVersions drops the last versions of a freed inode while they say only that it had no name. It
// reports whether any is left.
func (t *tables) trimVersions(slot uint32) (left bool) {
	for t.snapshots.byInode != 0 {
		i := t.lastVersion(slot, 0, math.MaxUint32)
		if i == 0 || t.version(i).copy != 0 {
			return i != 0
		}
		t.unlinkVersion(i)
		t.snapshots.versions.release(i)
	}
	return false
}
