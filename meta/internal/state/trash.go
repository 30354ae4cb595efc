package state

import (
	"container/heap"
	"encoding/binary"
	"iter"
	"maps"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// Where the trash is on, each name that an unlink, rmdir or rename removes becomes a trash entry,
// also if its inode has other names. An inode without a name is an ordinary orphan at first, so
// open files, leases and quotas behave as they do without the trash. If it has entries, Reap then
// keeps it instead of freeing it. No id finds a kept inode, so nothing opens or changes it. It is
// freed with its last entry, unless a restore gives it a name before.
//
// The path of an entry leads through its directory. So a directory that has entries gets an entry
// itself when it is removed, even where the trash is off, and keeps it as long as it has them.
// Before feature level 12 that was not so, and an entry may be stranded: its directory is gone.
//
// An entry is a block of the arena:
//
//	sequence      8 bytes  grows with each entry
//	parent        8 bytes  id of the directory, which may be gone
//	time          8 bytes  stamp of the removal
//	parent mtime  8 bytes  stamp, from before the removal
//	inode         4 bytes  slot
//	uid           4 bytes  of the caller
//	volume        4 bytes  selects the queue: that of the inode at the time, or see adopt
//	marks         1 byte
//	length        1 byte   of the name
//	name
const trashHead = 46

const (
	markReplaced   = 1 << iota // by a rename
	markVolumeRoot             // the inode was the root of its volume
	markEnd
)

// Limits of the trash.
const (
	MaxTrashKeep    = 3650 * 24 * time.Hour
	MaxTrashBatch   = 512        // entries in one command
	MaxTrashEntries = 10_000_000 // in the cluster; beyond that, some go early
)

// TrashSetting applies to a volume, and to those nested in it that have none. It outlives the
// volume, whose root may be in the trash.
type TrashSetting struct {
	Keep time.Duration // 0: the trash is off
	Max  uint64        // bytes, including nested volumes; 0: no limit
}

// TrashID names a trash entry.
type TrashID struct {
	Inode    proto.InodeID
	Sequence uint64
}

// trashQueue holds the entries of one volume, and counts its kept inodes.
type trashQueue struct {
	root    uint32 // trie of entries by sequence
	entries uint64
	kept    Usage
}

// trashHost is what the trash needs to know of the other tables. It changes only their counters.
type trashHost interface {
	inode(proto.InodeID) (slot uint32, ok bool)
	inodeID(slot uint32) proto.InodeID
	nlink(slot uint32) uint32
	volume(slot uint32) uint32
	times(slot uint32) times
	chargedBytes(slot uint32) uint64

	atLevel(proto.FeatureLevel) bool
	room(spare int) bool
	hasSparePages() bool
	countCharge(charge)
}

// trashTable owns the entries, the kept inodes and the gaps.
type trashTable struct {
	arena   *arena
	volumes *volumeTree
	host    trashHost

	last     uint64                  // the highest sequence issued
	settings map[uint32]TrashSetting // by volume; replaced on change, so a frozen copy shares it
	queues   map[uint32]trashQueue   // by volume, except empty ones
	byInode  uint32                  // trie of all entries, see trashKey
	kept     uint32                  // trie of inodes by slot
	gaps     uint32                  // trie of summaries by slot, see trashgaps.go

	children map[proto.InodeID]uint32 // counts the entries by directory; not in a frozen copy
}

func (t *trashTable) freeze() trashTable {
	frozen := *t
	frozen.queues, frozen.children = maps.Clone(t.queues), nil
	return frozen
}

func (t *trashTable) lastSequence() (last uint64, inUse bool) { return t.last, len(t.queues) > 0 }

func (t *trashTable) putQueue(volume uint32, q trashQueue) {
	switch {
	case q == trashQueue{}:
		delete(t.queues, volume)
	case t.queues == nil:
		t.queues = map[uint32]trashQueue{volume: q}
	default:
		t.queues[volume] = q
	}
}

// trashRecord is a decoded entry. name points into the arena.
type trashRecord struct {
	sequence          uint64
	parent            proto.InodeID
	at, parentMtime   stamp
	slot, uid, volume uint32
	marks             uint8
	name              []byte
}

func (t *trashTable) record(entry ref) trashRecord {
	b, le := t.arena.block(entry), binary.LittleEndian
	return trashRecord{
		sequence: le.Uint64(b), parent: proto.InodeID(le.Uint64(b[8:])),
		at: stamp(le.Uint64(b[16:])), parentMtime: stamp(le.Uint64(b[24:])),
		slot: le.Uint32(b[32:]), uid: le.Uint32(b[36:]), volume: le.Uint32(b[40:]),
		marks: b[44], name: b[trashHead : trashHead+int(b[45])],
	}
}

// appendTo appends the entry's block, which is also its record in a checkpoint.
func (r *trashRecord) appendTo(dst []byte) []byte {
	p := put(dst)
	for _, v := range [...]uint64{r.sequence, uint64(r.parent), uint64(r.at), uint64(r.parentMtime)} {
		p.u64(v)
	}
	p.u32(r.slot)
	p.u32(r.uid)
	p.u32(r.volume)
	p.u8(r.marks)
	p.u8(uint8(len(r.name)))
	return append(p, r.name...)
}

// trashKey makes the entries of an inode neighbors. keepName skips a sequence whose key is taken.
func trashKey(slot uint32, sequence uint64) uint64 { return uint64(slot)<<32 | sequence&(1<<32-1) }

type (
	trashSequences trashTable
	trashInodes    trashTable
)

func (k *trashSequences) key(entry uint32) uint64 {
	return binary.LittleEndian.Uint64(k.arena.block(entry))
}

func (k *trashInodes) key(entry uint32) uint64 {
	b := k.arena.block(entry)
	return trashKey(binary.LittleEndian.Uint32(b[32:]), binary.LittleEndian.Uint64(b))
}

func (t *trashTable) queueTrie() trie { return trie{t.arena, (*trashSequences)(t)} }
func (t *trashTable) inodeTrie() trie { return trie{t.arena, (*trashInodes)(t)} }

// entryOf returns an entry of an inode, or 0. A directory has at most one.
func (t *trashTable) entryOf(slot uint32) ref {
	entry, key := t.inodeTrie().ceil(t.byInode, trashKey(slot, 0))
	if key>>32 != uint64(slot) {
		return 0
	}
	return entry
}

func (t *trashTable) hasKey(slot uint32, sequence uint64) bool {
	entry, key := t.inodeTrie().ceil(t.byInode, trashKey(slot, sequence))
	return entry != 0 && key == trashKey(slot, sequence)
}

// find returns 0 if the entry is gone.
func (t *trashTable) find(id TrashID) ref {
	slot, ok := t.inodeOrKept(id.Inode)
	if !ok {
		return 0
	}
	entry, _ := t.inodeTrie().ceil(t.byInode, trashKey(slot, id.Sequence))
	if entry == 0 {
		return 0
	}
	if r := t.record(entry); r.slot != slot || r.sequence != id.Sequence {
		return 0
	}
	return entry
}

func (t *trashTable) keptTrie() trie { return trie{t.arena, inodeSlots{}} }

func (t *trashTable) keptSet() (root uint32) { return t.kept }

func (t *trashTable) inKept(slot uint32) bool {
	leaf, _ := t.keptTrie().ceil(t.kept, uint64(slot))
	return leaf == slot
}

func (t *trashTable) isKept(slot uint32) bool {
	return t.kept != 0 && t.host.nlink(slot) == 0 && t.inKept(slot)
}

// inodeOrKept is inode for the trash, which also finds kept inodes.
func (t *trashTable) inodeOrKept(id proto.InodeID) (uint32, bool) {
	slot, ok := t.host.inode(id)
	if ok || id.Slot() == 0 || !t.inKept(id.Slot()) {
		return slot, ok
	}
	return id.Slot(), t.host.inodeID(id.Slot()) == id
}

// setting returns the setting that applies to a volume, and the volume that has it.
func (t *trashTable) setting(volume uint32) (setting TrashSetting, of uint32) {
	for id := range t.volumes.outward(volume) {
		if setting, ok := t.settings[id]; ok {
			return setting, id
		}
	}
	return TrashSetting{}, 0
}

// keepName records a name that is about to be removed. Removing must work when the tables are full,
// so the name is then lost.
func (t *trashTable) keepName(l *location, by *Cred, now Time, marks uint8) {
	if len(t.settings) == 0 || now.far() {
		return
	}
	r := trashRecord{
		parent: t.host.inodeID(l.dir), at: stampOf(now), parentMtime: stampOf(now),
		slot: l.inode, uid: by.UID, volume: t.host.volume(l.inode), marks: marks, name: l.name,
	}
	if setting, _ := t.setting(r.volume); setting.Keep == 0 && !t.anchors(l.inode) || !t.host.room(0) {
		t.noteLoss(&r)
		return
	}
	if r.volume != t.host.volume(l.dir) {
		r.marks |= markVolumeRoot
	}
	if mtime := t.host.times(l.dir).mtime; !mtime.far() {
		r.parentMtime = stampOf(mtime)
	}
	for t.last++; t.hasKey(l.inode, t.last); {
		t.last++
	}
	r.sequence = t.last
	t.add(&r)
}

// anchors reports whether an inode must have an entry because other entries were in it.
func (t *trashTable) anchors(slot uint32) bool {
	return t.host.atLevel(12) && t.children[t.host.inodeID(slot)] > 0
}

// isStranded reports whether an entry's directory is neither in the tree nor in the trash.
func (t *trashTable) isStranded(r *trashRecord) bool {
	dir, ok := t.inodeOrKept(r.parent)
	return !ok || t.host.nlink(dir) == 0 && t.entryOf(dir) == 0
}

func (t *trashTable) add(r *trashRecord) {
	entry := t.arena.alloc(trashHead + len(r.name))
	r.appendTo(t.arena.mut(entry)[:0])
	t.byInode = t.inodeTrie().insert(t.byInode, trashKey(r.slot, r.sequence), entry)
	q := t.queues[r.volume]
	q.root = t.queueTrie().insert(q.root, r.sequence, entry)
	q.entries++
	t.putQueue(r.volume, q)
	if t.children == nil {
		t.children = map[proto.InodeID]uint32{}
	}
	t.children[r.parent]++
	t.host.countCharge(r.charge(1))
}

// lose removes an entry that has not been restored.
func (t *trashTable) lose(entry ref) {
	r := t.record(entry)
	t.noteLoss(&r)
	t.remove(entry)
}

func (t *trashTable) remove(entry ref) {
	r := t.record(entry)
	t.byInode, _ = t.inodeTrie().remove(t.byInode, trashKey(r.slot, r.sequence))
	q := t.queues[r.volume]
	q.root, _ = t.queueTrie().remove(q.root, r.sequence)
	q.entries--
	t.putQueue(r.volume, q)
	if t.children[r.parent]--; t.children[r.parent] == 0 {
		delete(t.children, r.parent)
	}
	t.host.countCharge(r.charge(-1))
	t.arena.release(entry)
}

// keptUsage returns what an inode occupies, as a quota counts it.
func (t *trashTable) keptUsage(slot uint32) Usage {
	return Usage{Inodes: 1, Bytes: t.host.chargedBytes(slot)}
}

// setKept adds an inode to the kept ones, or removes it.
func (t *trashTable) setKept(slot uint32, kept bool) {
	volume, u := t.host.volume(slot), t.keptUsage(slot)
	if kept {
		t.kept = t.keptTrie().insert(t.kept, uint64(slot), slot)
	} else {
		t.kept, _ = t.keptTrie().remove(t.kept, uint64(slot))
		u = Usage{-u.Inodes, -u.Bytes}
	}
	q := t.queues[volume]
	q.kept = q.kept.plus(u)
	t.putQueue(volume, q)
}

// exceeds reports whether a file alone is over a Max. It would push out all older ones, and then
// have to go too.
func (t *trashTable) exceeds(slot uint32) bool {
	for id := range t.volumes.outward(t.host.volume(slot)) {
		if limit := t.settings[id].Max; limit > 0 && t.host.chargedBytes(slot) > limit {
			return true
		}
	}
	return false
}

// admit reports whether the trash will keep an orphan. It drops the entries of one that is too large.
func (t *trashTable) admit(slot uint32) bool {
	for entry := t.entryOf(slot); entry != 0 && t.exceeds(slot); entry = t.entryOf(slot) {
		t.lose(entry)
	}
	return t.entryOf(slot) != 0
}

// trashHeads is a heap of the next entries of several queues.
type trashHeads []trashHeadEntry

type trashHeadEntry struct {
	sequence uint64
	entry    ref
	root     uint32
}

func (h trashHeads) Len() int           { return len(h) }
func (h trashHeads) Less(i, j int) bool { return h[i].sequence < h[j].sequence }
func (h trashHeads) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *trashHeads) Push(x any)        { *h = append(*h, x.(trashHeadEntry)) }
func (h *trashHeads) Pop() any          { *h = (*h)[:len(*h)-1]; return nil }

// entries yields the entries of the selected volumes that follow a sequence, oldest first.
func (t *trashTable) entries(after uint64, selects func(volume uint32) bool) iter.Seq[ref] {
	return func(yield func(ref) bool) {
		var heads trashHeads
		tr := t.queueTrie()
		for volume, q := range t.queues {
			if entry, sequence := tr.ceil(q.root, min(after, t.last)+1); entry != 0 && selects(volume) {
				heads = append(heads, trashHeadEntry{sequence, entry, q.root})
			}
		}
		for heap.Init(&heads); len(heads) > 0 && yield(heads[0].entry); {
			next := &heads[0]
			if next.entry, next.sequence = tr.ceil(next.root, next.sequence+1); next.entry != 0 {
				heap.Fix(&heads, 0)
			} else {
				heap.Pop(&heads)
			}
		}
	}
}

// TrashSetting returns the setting that applies to a volume, and the volume that has it.
func (s *State) TrashSetting(volume uint32) (setting TrashSetting, of uint32) {
	return s.trash.setting(volume)
}

// TrashUsage counts the trash of a volume and of those nested in it: its entries, and the inodes
// that only the trash keeps.
func (s *State) TrashUsage(volume uint32) (entries uint64, kept Usage) {
	return s.trash.usage(volume)
}

func (t *trashTable) usage(volume uint32) (entries uint64, kept Usage) {
	for id, q := range t.queues {
		if t.volumes.encloses(volume, id) {
			entries, kept = entries+q.entries, kept.plus(q.kept)
		}
	}
	return entries, kept
}

// FileSize returns the size of a file, also if only the trash keeps it, and 0 if it is gone.
func (s *State) FileSize(ino proto.InodeID) uint64 {
	slot, ok := s.trash.inodeOrKept(ino)
	if !ok {
		return 0
	}
	return s.size(s.inodes.get(slot))
}
