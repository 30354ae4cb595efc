package state

import (
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

// From feature level 9, fallocate reserves space in the replicas, which record their reserved
// blocks themselves. The log knows only which files may have any, so that the others cost nothing.
// Such a file may have committed chunks beyond its end; they then have blocks in its block map.
//
// The section of a checkpoint has, in order: u32 slot of such a file.
const OpMarkReserving Op = 73

// MarkReserving precedes the first reservation in a regular file. The mark lasts until the file is
// truncated to nothing.
type MarkReserving struct{ Inode proto.InodeID }

func (*MarkReserving) Op() Op                     { return OpMarkReserving }
func (c *MarkReserving) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *MarkReserving) fields(f codec) codec     { return f.inode(&c.Inode) }

func (c *MarkReserving) apply(s *State) Result {
	slot, kind := s.regularFile(c.Inode)
	if kind == proto.OK && s.level < 9 {
		kind = proto.Invalid
	}
	if kind == proto.OK {
		s.putInSet(&s.reserving, slot, true)
	}
	return Result{Kind: kind}
}

// Reserving reports whether the replicas of a file may have reserved blocks.
func (s *State) Reserving(ino proto.InodeID) bool {
	slot, ok := s.inode(ino)
	return ok && s.inSet(s.reserving, slot)
}

// ChunkBlocks returns the blocks of a file that lie in the chunk at an index.
func (c Config) ChunkBlocks(index uint64) blockset.Run {
	n := c.ChunkSize / proto.BlockSize
	return blockset.Run{Start: index * n, End: (index + 1) * n}
}

// keepsReservation reports whether a hole leaves reserved blocks beyond the end of a file in the
// chunk at an index.
func (t *tables) keepsReservation(slot uint32, index uint64, hole *Fallocate) bool {
	if !t.inSet(t.reserving, slot) {
		return false
	}
	r := t.config.ChunkBlocks(index)
	r.Start = max(r.Start, blockset.Beyond(t.size(t.inodes.get(slot))).Start)
	return len(t.blocksWithin(slot, r).Without(blockset.Within(hole.Offset, hole.Offset+hole.Length))) > 0
}

// freeUnreserved frees the chunks at both ends of a hole that lie beyond the end of the file and
// have no reserved block left. It precedes the change of the block map.
func (e editor) freeUnreserved(hole *Fallocate, freed []Chunk) []Chunk {
	if !hole.Tail || hole.Length == 0 || !e.t.inSet(e.t.reserving, e.slot) {
		return freed
	}
	size, chunk := e.t.size(e.t.inodes.get(e.slot)), e.t.config.ChunkSize
	for _, index := range []uint64{hole.Offset / chunk, (hole.Offset + hole.Length - 1) / chunk} {
		if index*chunk >= size && !e.t.keepsReservation(e.slot, index, hole) {
			freed = append(freed, e.punchChunks(index, index+1)...)
		}
	}
	return freed
}

func (l *loader) loadReserving() {
	slot := l.u32()
	ok := slot > l.last && slot < l.inodes.length && l.inodes.get(slot).kind() == typeFile
	l.check(ok && l.level >= 9, "a reserving file out of order or range")
	if l.last = slot; l.err == nil {
		l.putInSet(&l.reserving, slot, true)
	}
}
