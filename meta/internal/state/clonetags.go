package state

import (
	"encoding/binary"
	"math"

	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/proto"
)

// From feature level 12, each clone gets a tag when it is assigned, and keeps it until it is freed.
// A tag is a block of the arena, in one trie by the chunk's slot and one by serial number:
//
//	u32 slot of the chunk, u64 inode, u64 index, u64 serial
//
// Section 63 of a checkpoint has one record, u64 last and u64 restored of cloneTags, unless both are
// 0. Section 64 has the blocks, in order of slots.
const (
	OpAdoptClone Op = 144

	sectionCloneSerials uint8 = 63
	sectionCloneTags    uint8 = 64

	tagBlock = 4 + 3*8
)

// cloneTags owns the tags.
type cloneTags struct {
	arena *arena

	bySlot, bySerial uint32
	last             uint64 // the last serial number that was issued
	restored         uint64 // what last was in the backup of the latest restore
}

// firstSerialAfter lies above the serial numbers of all histories that a restore has given up. Its
// epoch counts milliseconds, and no cluster makes 2^18 clones in each.
func firstSerialAfter(restore proto.Epoch) uint64 { return restore.Start()<<18 + 1 }

// maxSerial leaves room to count on within the 63 bits of a trie's key.
const maxSerial = 3 << 61

func (f codec) cloneTag(v *clonetag.Tag) codec {
	return f.inode(&v.Inode).u64(&v.Index).u64(&v.Serial)
}

// AdoptClone repeats, for a restore, a cloning that took place after the backup. It puts a new chunk
// with the tag in the place that the tag names. Snapshots and other files keep the replaced one.
// Invalid: see State.ReplacedBy, which must return Replaces.
type AdoptClone struct {
	Tag      clonetag.Tag
	Replaces proto.ChunkID
	Version  proto.Version
	Chain    []proto.NodeID
}

func (*AdoptClone) Op() Op                     { return OpAdoptClone }
func (c *AdoptClone) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *AdoptClone) fields(f codec) codec {
	return f.cloneTag(&c.Tag).chunk(&c.Replaces).version(&c.Version).chain(&c.Chain)
}

func (c *AdoptClone) apply(s *State) Result {
	switch old, ok := s.ReplacedBy(c.Tag); {
	case !ok || old.ID != c.Replaces:
		return Result{Kind: proto.Invalid}
	case c.Version == 0 || c.Version.OfShard() || s.checkChain(c.Chain) != proto.OK:
		return Result{Kind: proto.Invalid}
	case !s.room(0):
		return Result{Kind: proto.NoSpace}
	}
	file := c.Tag.Inode.Slot()
	e := s.open(file)
	place := s.chunkAt(s.inodes.get(file).content, c.Tag.Index)
	e.detach(c.Tag.Index)
	freed := s.freeChunk(place, nil) // with an unfinished clone, which may have the same tag
	slot := e.newChunk(c.Tag.Index, c.Chain)
	s.chunks.mut(slot).version = uint32(c.Version)
	e.setCommitted(slot)
	s.tags.put(slot, c.Tag)
	return Result{Inode: c.Tag.Inode, Chunks: []Chunk{s.chunkInfo(slot)}, Freed: freed}
}

// ReplacedBy returns the committed chunk in the place that a tag names. ok is false unless the tag is
// that of a clone which took the place after the backup of the latest restore, and which is newer
// than that chunk.
func (s *State) ReplacedBy(tag clonetag.Tag) (old Chunk, ok bool) {
	file, kind := s.regularFile(tag.Inode)
	if kind != proto.OK || tag.Index > s.config.LastChunk() || tag.Serial >= firstSerialAfter(s.restore.Epoch) {
		return Chunk{}, false
	}
	place := s.chunkAt(s.inodes.get(file).content, tag.Index)
	if place == 0 || !s.chunks.get(place).committed() {
		return Chunk{}, false
	}
	old = s.chunkInfo(place)
	if known := s.tags.slotOf(tag.Serial); known != 0 { // it must have been unfinished in the backup
		return old, s.chunks.get(place).reference() && s.chunks.get(place).clone() == known
	}
	return old, tag.Serial > max(s.tags.restored, s.tags.of(old.ID.Slot()).Serial)
}

// Reflinked reports whether a chunk has stood in other places than one of a file and its snapshots.
func (s *State) Reflinked(id proto.ChunkID) bool {
	slot, live := s.chunk(id)
	return live && s.chunks.get(slot).shared() && !s.chunks.get(slot).sealed()
}

// TagOf returns the tag of a live chunk, or of the chunk that a shard belongs to.
func (s *State) TagOf(id proto.ChunkID) clonetag.Tag {
	slot, live := s.chunk(id)
	if !live {
		return clonetag.Tag{}
	}
	if c := s.chunks.get(slot); c.shard() {
		slot = c.indexLow
	}
	return s.tags.of(slot)
}

// Tagged returns the committed chunk that has a tag, or 0.
func (s *State) Tagged(tag clonetag.Tag) proto.ChunkID {
	if slot := s.tags.slotOf(tag.Serial); slot != 0 && s.chunks.get(slot).committed() && s.tags.of(slot) == tag {
		return s.chunkID(slot)
	}
	return 0
}

// UnfinishedClones lists the tagged chunks that have not taken their place.
func (s *State) UnfinishedClones() (clones []Chunk) {
	s.tags.slotTrie().walk(s.tags.bySlot, 0, func(r ref) bool {
		if slot, _ := s.tags.read(r); !s.chunks.get(slot).committed() {
			clones = append(clones, s.chunkInfo(slot))
		}
		return true
	})
	return clones
}

type (
	tagSlotKeys   cloneTags
	tagSerialKeys cloneTags
)

func (k *tagSlotKeys) key(r ref) uint64 {
	return uint64(binary.LittleEndian.Uint32(k.arena.block(r))) << indexShift
}

func (k *tagSerialKeys) key(r ref) uint64 { return binary.LittleEndian.Uint64(k.arena.block(r)[20:]) }

func (t *cloneTags) slotTrie() trie   { return trie{t.arena, (*tagSlotKeys)(t)} }
func (t *cloneTags) serialTrie() trie { return trie{t.arena, (*tagSerialKeys)(t)} }

func (t *cloneTags) read(r ref) (slot uint32, tag clonetag.Tag) {
	b, le := t.arena.block(r), binary.LittleEndian
	return le.Uint32(b), clonetag.Tag{Inode: proto.InodeID(le.Uint64(b[4:])), Index: le.Uint64(b[12:]), Serial: le.Uint64(b[20:])}
}

func (t *cloneTags) of(slot uint32) (tag clonetag.Tag) {
	if r, key := t.slotTrie().ceil(t.bySlot, uint64(slot)<<indexShift); r != 0 && key == uint64(slot)<<indexShift {
		_, tag = t.read(r)
	}
	return tag
}

// slotOf returns 0 if no chunk has the serial number.
func (t *cloneTags) slotOf(serial uint64) (slot uint32) {
	if r, key := t.serialTrie().ceil(t.bySerial, min(serial, math.MaxInt64)); r != 0 && key == serial {
		slot, _ = t.read(r)
	}
	return slot
}

func (t *cloneTags) put(slot uint32, tag clonetag.Tag) {
	r := t.arena.alloc(tagBlock)
	writing(t.arena.mut(r)[:0]).u32(&slot).cloneTag(&tag)
	t.bySlot = t.slotTrie().insert(t.bySlot, uint64(slot)<<indexShift, r)
	t.bySerial = t.serialTrie().insert(t.bySerial, tag.Serial, r)
}

// issue gives a new clone the next serial number. restore is the epoch of the latest one.
func (t *cloneTags) issue(slot uint32, file proto.InodeID, index uint64, restore proto.Epoch) {
	t.last = max(t.last+1, firstSerialAfter(restore))
	t.put(slot, clonetag.Tag{Inode: file, Index: index, Serial: t.last})
}

func (t *cloneTags) drop(slot uint32) {
	if tag := t.of(slot); !tag.IsZero() {
		var r ref
		t.bySlot, r = t.slotTrie().remove(t.bySlot, uint64(slot)<<indexShift)
		t.bySerial, _ = t.serialTrie().remove(t.bySerial, tag.Serial)
		t.arena.release(r)
	}
}

// noteRestore runs once for each restore from feature level 12 on, with the record of the previous
// one. Clones of a history that an earlier restore has given up are older than this backup, even if
// it has issued no number since.
func (t *cloneTags) noteRestore(previous Restore) {
	if t.restored = t.last; !previous.Pending {
		t.restored = max(t.last, firstSerialAfter(previous.Epoch)-1)
	}
}

func (w *checkpointWriter) cloneTags(t *tables) {
	w.begin(sectionCloneSerials)
	if t.tags.last|t.tags.restored != 0 {
		w.u64(t.tags.last)
		w.u64(t.tags.restored)
	}
	w.begin(sectionCloneTags)
	t.tags.slotTrie().walk(t.tags.bySlot, 0, func(r ref) bool {
		w.put = append(w.put, t.tags.arena.block(r)[:tagBlock]...)
		w.next()
		return true
	})
}

func (l *loader) loadCloneTags() {
	l.each(sectionCloneSerials, func() {
		last, restored := l.u64(), l.u64()
		l.check(l.tags.last|l.tags.restored == 0 && last|restored != 0 && max(last, restored) <= maxSerial, "serial numbers of clones out of range")
		l.tags.last, l.tags.restored = last, restored
	})
	previous := uint32(0)
	l.each(sectionCloneTags, func() {
		slot, tag := l.u32(), loadValue(l, codec.cloneTag)
		issued := tag.Serial <= l.tags.last || tag.Serial < firstSerialAfter(l.restore.Epoch)
		l.check(slot > previous && slot < l.chunks.length && !tag.IsZero() && issued && l.tags.slotOf(tag.Serial) == 0, "a clone's tag out of order or range")
		if previous = slot; l.err != nil {
			return
		}
		c := l.chunks.get(slot)
		if l.check(c.live() && !c.reference() && !c.shard(), "a clone's tag without a chunk"); l.err == nil {
			l.tags.put(slot, tag)
		}
	})
}
