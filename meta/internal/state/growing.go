package state

import "github.com/distrifs/distrifs/proto"

// Growing files. A client that has a file to itself appends to it and syncs that again and again. It
// tells the master so once (Commit.Growing) instead of each new size: from then on the file ends
// where the replicas of its last chunk do, until the next Commit says where. The size that
// is known here is what the file has at least.
//
// From feature level 16, an empty file may be marked too, while its first chunk is uncommitted. The
// client announces that chunk while the data is in flight, so that close waits for one round trip.

func (t *tables) setGrowing(slot uint32, growing bool) {
	if !growing && t.isGrowing(slot) {
		Writes{t}.note(slot)
	}
	t.putInSet(&t.growing, slot, growing)
}

func (t *tables) isGrowing(slot uint32) bool { return t.inSet(t.growing, slot) }

// Growing tells whether a file may be longer than is known here. Then end is the chunk it ends in.
func (s *State) Growing(ino proto.InodeID) (end Chunk, growing bool) {
	if s.growing == 0 {
		return Chunk{}, false
	}
	slot, ok := s.inode(ino)
	if !ok || !s.isGrowing(slot) {
		return Chunk{}, false
	}
	n := s.inodes.get(slot)
	return s.chunkInfo(s.chunkAt(n.content, s.lastIndex(n))), true
}

// GrowingFrom returns how many bytes of a chunk are known to belong to the file under construction
// that ends in it, or 0 if there is no such file.
func GrowingFrom(s *State, c Chunk) (length uint64) {
	endsElsewhere := func(slot uint32) bool {
		n := s.inodes.get(slot)
		if s.chunkInfo(s.chunkAt(n.content, s.lastIndex(n))).ID != c.ID {
			return true
		}
		length = s.size(n) - s.lastIndex(n)*s.config.ChunkSize
		return false
	}
	if c.Shared() { // it does not know its files
		s.inodeTrie().walk(s.growing, 0, endsElsewhere)
	} else if slot, ok := s.trash.inodeOrKept(c.Inode); ok && s.isGrowing(slot) {
		endsElsewhere(slot)
	}
	return length
}

// Announced lists the files under construction whose first chunk is not committed yet.
func (v Transients) Announced() (files []proto.InodeID) {
	t := v.t
	t.inodeTrie().walk(t.growing, 0, func(slot uint32) bool {
		if t.size(t.inodes.get(slot)) == 0 {
			files = append(files, t.inodeID(slot))
		}
		return true
	})
	return files
}

// lastIndex is that of the chunk that a file ends in, or 0 for an empty file.
func (t *tables) lastIndex(n *inode) uint64 { return (max(t.size(n), 1) - 1) / t.config.ChunkSize }

// mayGrow tells whether a file ends in a chunk that replicas may tell the end of.
func (t *tables) mayGrow(slot uint32) bool {
	if n := t.inodes.get(slot); t.size(n) == 0 {
		first := t.chunkAt(n.content, 0)
		return t.level >= 16 && first != 0 && !t.chunks.get(first).committed()
	}
	chunk := t.lastCommitted(slot)
	return chunk != 0 && !t.chunks.get(chunk).reference()
}

// lastCommitted returns the committed chunk or the reference that a file ends in, or 0.
func (t *tables) lastCommitted(slot uint32) uint32 {
	n := t.inodes.get(slot)
	if t.size(n) == 0 {
		return 0
	}
	if chunk := t.chunkAt(n.content, t.lastIndex(n)); chunk != 0 && t.chunks.get(chunk).committed() {
		return chunk
	}
	return 0
}
