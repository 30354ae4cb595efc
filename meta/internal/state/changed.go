package state

import (
	"encoding/binary"

	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/proto"
)

// A backup has the sizes and chunks of its time, and the chunkservers have later bytes. From feature
// level 17, a restore marks the chunks in which that could show, and they are withheld from clients
// until an operator accepts them. Package meta/internal/reconcile decides which.
//
// A mark is a block of the arena, in a trie by the chunk's slot:
//
//	u32 slot of the chunk, u32 bytes at its start that are unchanged
//
// Section 114 of a checkpoint has one record unless it is all zeros: u64 stamp of the backup that
// the checkpoint is part of, and u64 Since, Index, Oldest and Previous of the Cutoff. Section 115 has
// the marks, in order of slots.
const (
	OpMarkChanged   Op = 244
	OpAcceptChanged Op = 245

	sectionCutoff  uint8 = 114
	sectionChanged uint8 = 115

	ChangesLevel = proto.FeatureLevel17

	changedBlock = 8
)

// Cutoff separates the writes that the backup of the latest restore knows from later ones. It is zero
// if that backup is from before ChangesLevel, so that every stamp is later.
type Cutoff struct {
	Since changes.Stamp // the first that is later
	// Index is the last log index of a master's directory, and 0 for a backup. Writes with its stamp
	// were still to be committed, so they are later too if the log went on.
	Index uint64
	// Oldest is the lowest Since of the restores up to the one of the epoch Previous, if there was one.
	Oldest   changes.Stamp
	Previous proto.Epoch
}

// changedChunks owns the marks.
type changedChunks struct {
	arena *arena

	root   uint32
	cutoff Cutoff
	backup changes.Stamp // 0 except in a backup; see Snapshot.MarkAsBackup
}

// Changes is the view of what has changed since a backup. It is valid as long as the state is locked.
type Changes struct{ t *tables }

// ChangesOf returns that view.
func ChangesOf(s *State) Changes { return Changes{&s.tables} }

// Stamp returns the time that chunkservers give to writes now, or 0 below ChangesLevel.
func (v Changes) Stamp() changes.Stamp {
	t := v.t
	if t.level < ChangesLevel {
		return 0
	}
	return changes.StampAt(t.restore.Epoch, t.applied)
}

// MarkAsBackup has a restore of the snapshot count the writes from a stamp on as later than it. 0
// stands for the snapshot's own.
func (sn *Snapshot) MarkAsBackup(since changes.Stamp) {
	if sn.changed.backup = since; since == 0 {
		sn.changed.backup = Changes{&sn.tables}.Stamp()
	}
}

// Cutoff returns that of the latest restore.
func (v Changes) Cutoff() Cutoff { return v.t.changed.cutoff }

// setCutoff runs once for each restore, before that is recorded.
func (v Changes) setCutoff() {
	t := v.t
	c, last := Cutoff{Since: t.changed.backup}, t.changed.cutoff
	if t.changed.backup = 0; t.level < ChangesLevel || t.restore.Pending { // then no write has followed
		return
	}
	if c.Since == 0 {
		c.Since, c.Index = v.Stamp()+1, t.applied
	}
	if c.Previous, c.Oldest = t.restore.Epoch, last.Since; last.Previous != 0 {
		c.Oldest = min(last.Oldest, last.Since)
	}
	t.changed.cutoff = c
}

// ChangedChunk is the mark of a chunk.
type ChangedChunk struct {
	Chunk proto.ChunkID
	// Intact is how many bytes at its start are unchanged. It is not 0 only for a shared chunk, whose
	// shorter files stay readable.
	Intact uint32
}

func (f codec) changedChunk(v *ChangedChunk) codec { return f.chunk(&v.Chunk).u32(&v.Intact) }

// MarkChanged marks committed chunks, and passes over others. A mark never comes to cover less.
type MarkChanged struct{ Chunks []ChangedChunk }

func (*MarkChanged) Op() Op                     { return OpMarkChanged }
func (c *MarkChanged) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *MarkChanged) fields(f codec) codec     { return listOf(f, &c.Chunks, 8+4, codec.changedChunk) }

func (c *MarkChanged) apply(s *State) Result {
	if !s.room(0) {
		return Result{Kind: proto.NoSpace}
	}
	for _, mark := range c.Chunks {
		slot, live := s.chunk(mark.Chunk)
		if !live || !s.chunks.get(slot).committed() || s.chunks.get(slot).shard() {
			continue
		}
		if !s.chunks.get(slot).shared() {
			mark.Intact = 0
		}
		if intact, marked := s.changed.of(slot); marked {
			mark.Intact = min(mark.Intact, intact)
			s.changed.drop(slot)
		}
		s.changed.put(slot, mark.Intact)
		s.chunks.touch(slot)
	}
	return Result{}
}

// AcceptChanged removes the marks of chunks.
type AcceptChanged struct{ Chunks []proto.ChunkID }

func (*AcceptChanged) Op() Op                     { return OpAcceptChanged }
func (c *AcceptChanged) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *AcceptChanged) fields(f codec) codec     { return f.chunks(&c.Chunks) }

func (c *AcceptChanged) apply(s *State) Result {
	for _, id := range c.Chunks {
		if slot, live := s.chunk(id); live {
			s.changed.drop(slot)
			s.chunks.touch(slot)
		}
	}
	return Result{}
}

// isChanged reports whether a mark covers bytes of a place. A shared chunk stands for all its places.
func (v Changes) isChanged(slot uint32, place *chunk) bool {
	intact, marked := v.t.changed.of(slot)
	return marked && (intact == 0 || place.shared() || v.bytesAt(place) > uint64(intact))
}

// bytesAt returns how much of a place lies within its file.
func (v Changes) bytesAt(place *chunk) uint64 {
	t := v.t
	size := t.size(t.inodes.get(place.inode))
	return min(size-min(size, place.index()*t.config.ChunkSize), t.config.ChunkSize)
}

// PartlyChanged lists the marks that may spare some files of their chunks.
func (v Changes) PartlyChanged() (marks []ChangedChunk) {
	s := v.t
	s.changed.trie().walk(s.changed.root, 0, func(r ref) bool {
		if slot, intact := s.changed.read(r); intact > 0 {
			marks = append(marks, ChangedChunk{s.chunkID(slot), intact})
		}
		return true
	})
	return marks
}

// Need is what a file expects of the replicas in one of its places.
type Need struct {
	Bytes uint64 // within the file
	// Written is a length that replicas have unless they lost data. It is known only to the block.
	Written uint64
	Sparse  bool // the replicas may have ended before the last block of Bytes
	Growing bool // the file ends where they do
}

// NeedAt returns the need of a place.
func (v Changes) NeedAt(p Place) Need {
	s := v.t
	c := s.chunks.get(uint32(p))
	n := Need{Bytes: v.bytesAt(c), Growing: s.isGrowing(c.inode) && c.index() == s.lastIndex(s.inodes.get(c.inode))}
	in := s.config.ChunkBlocks(c.index())
	in.End = in.Start + chunksOf(n.Bytes, proto.BlockSize)
	end := in.End
	if s.inSet(s.reserving, c.inode) { // reserved blocks count, but lengthen no replica
		end = in.Start
	} else if s.findBlockMap(c.inode) != 0 {
		end = max(in.Start, s.blocksWithin(c.inode, in).Hull().End)
	}
	if n.Sparse = end < in.End; end > in.Start {
		n.Written = (end-in.Start-1)*proto.BlockSize + 1
	}
	return n
}

type changedKeys changedChunks

func (k *changedKeys) key(r ref) uint64 {
	return uint64(binary.LittleEndian.Uint32(k.arena.block(r))) << indexShift
}

func (t *changedChunks) trie() trie { return trie{t.arena, (*changedKeys)(t)} }

func (t *changedChunks) read(r ref) (slot, intact uint32) {
	b := t.arena.block(r)
	return binary.LittleEndian.Uint32(b), binary.LittleEndian.Uint32(b[4:])
}

func (t *changedChunks) of(slot uint32) (intact uint32, marked bool) {
	if t.root == 0 {
		return 0, false
	}
	r, key := t.trie().ceil(t.root, uint64(slot)<<indexShift)
	if r == 0 || key != uint64(slot)<<indexShift {
		return 0, false
	}
	_, intact = t.read(r)
	return intact, true
}

func (t *changedChunks) put(slot, intact uint32) {
	r := t.arena.alloc(changedBlock)
	writing(t.arena.mut(r)[:0]).u32(&slot).u32(&intact)
	t.root = t.trie().insert(t.root, uint64(slot)<<indexShift, r)
}

func (t *changedChunks) drop(slot uint32) {
	if _, marked := t.of(slot); marked {
		var r ref
		t.root, r = t.trie().remove(t.root, uint64(slot)<<indexShift)
		t.arena.release(r)
	}
}

func (w *checkpointWriter) changed(t *changedChunks) {
	w.begin(sectionCutoff)
	if c := t.cutoff; t.backup != 0 || c != (Cutoff{}) {
		for _, word := range []uint64{uint64(t.backup), uint64(c.Since), c.Index, uint64(c.Oldest), uint64(c.Previous)} {
			w.u64(word)
		}
	}
	w.begin(sectionChanged)
	t.trie().walk(t.root, 0, func(r ref) bool {
		w.put = append(w.put, t.arena.block(r)[:changedBlock]...)
		w.next()
		return true
	})
}

func (l *loader) loadChanged() {
	t := &l.changed
	t.cutoff = Cutoff{} // loadRestore has derived one
	l.each(sectionCutoff, func() {
		first := t.backup == 0 && t.cutoff == Cutoff{}
		t.backup = changes.Stamp(l.u64())
		t.cutoff = Cutoff{changes.Stamp(l.u64()), l.u64(), changes.Stamp(l.u64()), proto.Epoch(l.u64())}
		l.check(first && (t.backup != 0 || t.cutoff != Cutoff{}), "a restore's cutoff out of range")
	})
	previous := uint32(0)
	l.each(sectionChanged, func() {
		slot, intact := l.u32(), l.u32()
		l.check(slot > previous && slot < l.chunks.length, "a changed chunk out of order or range")
		if previous = slot; l.err != nil {
			return
		}
		c := l.chunks.get(slot)
		if l.check(c.live() && c.committed() && !c.reference() && !c.shard(), "a mark without a chunk"); l.err == nil {
			t.put(slot, intact)
		}
	})
}
