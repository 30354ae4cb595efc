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
//	volume        4 bytes  of the inode at the time; selects the queue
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
	MaxTrashEntries = 10_000_000 // in the cluster; beyond that, the oldest expire early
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

type trashTables struct {
	last     uint64                  // the highest sequence issued
	settings map[uint32]TrashSetting // by volume; replaced on change, so a frozen copy shares it
	queues   map[uint32]trashQueue   // by volume, except empty ones
	byInode  uint32                  // trie of all entries, see trashKey
	kept     uint32                  // trie of inodes by slot
	gaps     uint32                  // trie of summaries by slot, see trashgaps.go

	children map[proto.InodeID]uint32 // counts the entries by directory; not in a frozen copy
}

func (tt trashTables) freeze() trashTables {
	tt.queues, tt.children = maps.Clone(tt.queues), nil
	return tt
}

func (tt *trashTables) putQueue(volume uint32, q trashQueue) {
	switch {
	case q == trashQueue{}:
		delete(tt.queues, volume)
	case tt.queues == nil:
		tt.queues = map[uint32]trashQueue{volume: q}
	default:
		tt.queues[volume] = q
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

func (t *tables) trashRecord(entry ref) trashRecord {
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
	trashSequences tables
	trashInodes    tables
)

func (k *trashSequences) key(entry uint32) uint64 {
	return binary.LittleEndian.Uint64(k.arena.block(entry))
}

func (k *trashInodes) key(entry uint32) uint64 {
	b := k.arena.block(entry)
	return trashKey(binary.LittleEndian.Uint32(b[32:]), binary.LittleEndian.Uint64(b))
}

func (t *tables) trashQueueTrie() trie { return trie{&t.arena, (*trashSequences)(t)} }
func (t *tables) trashInodeTrie() trie { return trie{&t.arena, (*trashInodes)(t)} }

// anyTrashEntry returns an entry of an inode, or 0. A directory has at most one.
func (t *tables) anyTrashEntry(slot uint32) ref {
	entry, key := t.trashInodeTrie().ceil(t.trash.byInode, trashKey(slot, 0))
	if key>>32 != uint64(slot) {
		return 0
	}
	return entry
}

func (t *tables) hasTrashKey(slot uint32, sequence uint64) bool {
	entry, key := t.trashInodeTrie().ceil(t.trash.byInode, trashKey(slot, sequence))
	return entry != 0 && key == trashKey(slot, sequence)
}

// findTrashEntry returns 0 if the entry is gone.
func (t *tables) findTrashEntry(id TrashID) ref {
	slot, ok := t.inodeOrKept(id.Inode)
	if !ok {
		return 0
	}
	entry, _ := t.trashInodeTrie().ceil(t.trash.byInode, trashKey(slot, id.Sequence))
	if entry == 0 {
		return 0
	}
	if r := t.trashRecord(entry); r.slot != slot || r.sequence != id.Sequence {
		return 0
	}
	return entry
}

func (t *tables) isKept(slot uint32) bool {
	return t.trash.kept != 0 && t.nlink(slot) == 0 && t.inSet(t.trash.kept, slot)
}

// inodeOrKept is inode for the trash, which also finds kept inodes.
func (t *tables) inodeOrKept(id proto.InodeID) (uint32, bool) {
	slot, ok := t.inode(id)
	if ok || id.Slot() == 0 || !t.inSet(t.trash.kept, id.Slot()) {
		return slot, ok
	}
	return id.Slot(), t.inodeID(id.Slot()) == id
}

// trashSetting returns the setting that applies to a volume, and the volume that has it.
func (t *tables) trashSetting(volume uint32) (setting TrashSetting, of uint32) {
	for id := range t.volumeAndOuter(volume) {
		if setting, ok := t.trash.settings[id]; ok {
			return setting, id
		}
	}
	return TrashSetting{}, 0
}

// keepName records a name that is about to be removed. Removing must work when the tables are full,
// so the name is then lost.
func (t *tables) keepName(l *location, by *Cred, now Time, marks uint8) {
	if len(t.trash.settings) == 0 || now.far() {
		return
	}
	r := trashRecord{
		parent: t.inodeID(l.dir), at: stampOf(now), parentMtime: stampOf(now),
		slot: l.inode, uid: by.UID, volume: t.volume(l.inode), marks: marks, name: l.name,
	}
	if setting, _ := t.trashSetting(r.volume); setting.Keep == 0 && !t.anchorsTrash(l.inode) || !t.room(0) {
		t.noteLoss(&r)
		return
	}
	if r.volume != t.volume(l.dir) {
		r.marks |= markVolumeRoot
	}
	if mtime := t.times(l.dir).mtime; !mtime.far() {
		r.parentMtime = stampOf(mtime)
	}
	for t.trash.last++; t.hasTrashKey(l.inode, t.trash.last); {
		t.trash.last++
	}
	r.sequence = t.trash.last
	t.addTrashEntry(&r)
}

// anchorsTrash reports whether an inode must have an entry because other entries were in it.
func (t *tables) anchorsTrash(slot uint32) bool {
	return t.level >= proto.FeatureLevel12 && t.trash.children[t.inodeID(slot)] > 0
}

// isStranded reports whether an entry's directory is neither in the tree nor in the trash.
func (t *tables) isStranded(r *trashRecord) bool {
	dir, ok := t.inodeOrKept(r.parent)
	return !ok || t.nlink(dir) == 0 && t.anyTrashEntry(dir) == 0
}

// liveVolume returns a volume, or if that has been removed the innermost live one around it.
func (t *tables) liveVolume(id uint32) uint32 {
	for !t.isLiveVolume(id) {
		id = t.volumeInfo(id).Parent
	}
	return id
}

func (t *tables) addTrashEntry(r *trashRecord) {
	entry := t.arena.alloc(trashHead + len(r.name))
	r.appendTo(t.arena.mut(entry)[:0])
	t.trash.byInode = t.trashInodeTrie().insert(t.trash.byInode, trashKey(r.slot, r.sequence), entry)
	q := t.trash.queues[r.volume]
	q.root = t.trashQueueTrie().insert(q.root, r.sequence, entry)
	q.entries++
	t.trash.putQueue(r.volume, q)
	if t.trash.children == nil {
		t.trash.children = map[proto.InodeID]uint32{}
	}
	t.trash.children[r.parent]++
}

// loseTrashEntry removes an entry that has not been restored.
func (t *tables) loseTrashEntry(entry ref) {
	r := t.trashRecord(entry)
	t.noteLoss(&r)
	t.removeTrashEntry(entry)
}

func (t *tables) removeTrashEntry(entry ref) {
	r := t.trashRecord(entry)
	t.trash.byInode, _ = t.trashInodeTrie().remove(t.trash.byInode, trashKey(r.slot, r.sequence))
	q := t.trash.queues[r.volume]
	q.root, _ = t.trashQueueTrie().remove(q.root, r.sequence)
	q.entries--
	t.trash.putQueue(r.volume, q)
	if t.trash.children[r.parent]--; t.trash.children[r.parent] == 0 {
		delete(t.trash.children, r.parent)
	}
	t.arena.release(entry)
}

// keptUsage returns what an inode occupies, as a quota counts it.
func (t *tables) keptUsage(slot uint32) Usage {
	return Usage{Inodes: 1, Bytes: t.chargedBytes(slot)}
}

// setKept moves an inode without a name between the orphans and the kept inodes. Stats count both
// as orphans.
func (t *tables) setKept(slot uint32, kept bool) {
	t.meter(slot)
	t.putInSet(&t.trash.kept, slot, kept)
	t.putInSet(&t.orphans, slot, !kept)
	volume, u := t.volume(slot), t.keptUsage(slot)
	if !kept {
		u = Usage{-u.Inodes, -u.Bytes}
	}
	q := t.trash.queues[volume]
	q.kept = q.kept.plus(u)
	t.trash.putQueue(volume, q)
}

// exceedsTrash reports whether a file alone is over a Max. It would push out all older ones, and then
// have to go too.
func (t *tables) exceedsTrash(slot uint32) bool {
	for id := range t.volumeAndOuter(t.volume(slot)) {
		if limit := t.trash.settings[id].Max; limit > 0 && t.chargedBytes(slot) > limit {
			return true
		}
	}
	return false
}

// reapOrphan frees an orphan, or keeps its committed data for the trash.
func (s *State) reapOrphan(slot uint32, freed []Chunk) []Chunk {
	for entry := s.anyTrashEntry(slot); entry != 0 && s.exceedsTrash(slot); entry = s.anyTrashEntry(slot) {
		s.loseTrashEntry(entry)
	}
	if s.anyTrashEntry(slot) == 0 {
		return s.freeInode(slot, freed)
	}
	if n := s.inodes.get(slot); n.kind() == typeFile && s.counts.assigned > 0 {
		drop := &DropAssigned{Inode: s.inodeID(slot)}
		for at := s.chunkFrom(n.content, 0); at != 0; at = s.chunkFrom(n.content, s.chunks.get(at).index()+1) {
			if c := s.chunks.get(at); c.reference() && c.clone() != 0 {
				drop.Chunks = append(drop.Chunks, s.chunkID(c.clone()))
			} else if !c.committed() {
				drop.Chunks = append(drop.Chunks, s.chunkID(at))
			}
		}
		freed = append(freed, drop.apply(s).Freed...)
	}
	s.setKept(slot, true)
	return freed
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

// trashEntries yields the entries of the selected volumes that follow a sequence, oldest first.
func (t *tables) trashEntries(after uint64, selects func(volume uint32) bool) iter.Seq[ref] {
	return func(yield func(ref) bool) {
		var heads trashHeads
		tr := t.trashQueueTrie()
		for volume, q := range t.trash.queues {
			if entry, sequence := tr.ceil(q.root, min(after, t.trash.last)+1); entry != 0 && selects(volume) {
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
	return s.trashSetting(volume)
}

// TrashUsage counts the trash of a volume and of those nested in it: its entries, and the inodes
// that only the trash keeps.
func (s *State) TrashUsage(volume uint32) (entries uint64, kept Usage) {
	for id, q := range s.trash.queues {
		if s.encloses(volume, id) {
			entries, kept = entries+q.entries, kept.plus(q.kept)
		}
	}
	return entries, kept
}

// FileSize returns the size of a file, also if only the trash keeps it, and 0 if it is gone.
func (s *State) FileSize(ino proto.InodeID) uint64 {
	slot, ok := s.inodeOrKept(ino)
	if !ok {
		return 0
	}
	return s.size(s.inodes.get(slot))
}
