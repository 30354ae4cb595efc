package state

import (
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// A shared chunk does not know its files. A scan of the references finds them, in as many steps as
// it likes, and UseOf then checks at one moment that none is missing.

// Place is where a chunk stands in a file, a frozen copy or a file that the trash keeps.
type Place uint32

// PlaceOf returns the only place of a chunk without References.
func PlaceOf(id proto.ChunkID) Place { return Place(id.Slot()) }

// EachReference calls fn for the places of shared chunks among count records from a slot on. It
// returns the slot to continue at, or 0.
func (s *State) EachReference(from, count uint32, fn func(proto.ChunkID, Place)) (next uint32) {
	for slot := max(from, 1); slot < s.chunks.length && s.counts.references > 0; slot = s.chunks.next(slot) {
		if slot-from >= count {
			return slot
		}
		if c := s.chunks.get(slot); c.reference() {
			fn(s.chunkID(c.target()), Place(slot))
		}
	}
	return 0
}

// LengthAt returns how much of its chunk a place needs: up to the end of the file or of what that
// has reserved, in whole blocks and at least one.
func (s *State) LengthAt(p Place) uint64 {
	c := s.chunks.get(uint32(p))
	size, in := s.size(s.inodes.get(c.inode)), s.config.ChunkBlocks(c.index())
	end := min(max(chunksOf(size, proto.BlockSize), in.Start+1), in.End)
	if end < in.End && s.findBlockMap(c.inode) != 0 {
		end = max(end, s.blocksWithin(c.inode, in).Hull().End)
	}
	return (end - in.Start) * proto.BlockSize
}

// Use sums up all places of a committed chunk.
type Use struct {
	Length uint64          // the greatest LengthAt
	Files  []proto.InodeID // in order; without those that only a snapshot or the trash keeps
	// Changing says that a file is under construction, or has a clone of the chunk in the making.
	Changing bool
	Modified int64 // when the data of a file last changed at the latest, in seconds since 1970
}

// UseOf returns false unless the chunk is committed and the places are all that it has. They must
// be distinct, and are ignored if it is not shared.
func (s *State) UseOf(id proto.ChunkID, places []Place) (u Use, ok bool) {
	slot, kind := s.codable(id)
	if kind != proto.OK {
		return u, false
	}
	if c := s.chunks.get(slot); !c.shared() {
		places = []Place{Place(slot)}
	} else if len(places) != int(c.references()) {
		return u, false
	}
	for _, p := range places {
		c := s.chunks.get(uint32(p))
		if uint32(p) != slot && (!c.reference() || c.target() != slot) {
			return Use{}, false
		}
		if _, live := s.inode(s.inodeID(c.inode)); live {
			u.Files = append(u.Files, s.inodeID(c.inode))
		}
		times := s.times(c.inode)
		u.Length, u.Modified = max(u.Length, s.LengthAt(p)), max(u.Modified, min(times.mtime.Sec, times.ctime.Sec))
		u.Changing = u.Changing || s.isGrowing(c.inode) || c.reference() && c.clone() != 0
	}
	slices.Sort(u.Files)
	u.Files = slices.Compact(u.Files)
	return u, true
}

// Shrinks counts the changes that may have left a chunk longer than its places need. It is only a
// hint that a scan is worthwhile, and starts again at each load.
func (s *State) Shrinks() uint64 { return s.shrinks }

// TrashedChunks calls fn for the committed chunks of a file that has lost its last name to the trash.
func (s *State) TrashedChunks(ino proto.InodeID, fn func(Chunk)) {
	slot, kind := s.asRegularFile(s.trash.inodeOrKept(ino))
	if kind != proto.OK || s.nlink(slot) > 0 {
		return
	}
	for chunk, at := s.committedFrom(slot, 0); chunk != 0; chunk, at = s.committedFrom(slot, at+1) {
		c := s.chunkInfo(chunk)
		c.Inode, c.Index = ino, at
		fn(c)
	}
}
