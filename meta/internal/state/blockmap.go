package state

import (
	"encoding/binary"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

// From feature level 6, a sparse or preallocated file has a block map, which determines its
// st_blocks; see package blockset. A file without one counts its committed chunks whole, so a dense
// file costs nothing. Maps are leaves of a trie that is ordered by inode slot:
//
//	u32 inode slot, u32 blob of the encoded set, u64 st_blocks
//
// Their checkpoint section has, in order of slots: u32 inode slot, bytes set.
const (
	OpCommitBlocks     Op = 60 // a Commit with Exact set
	OpFallocateCounted Op = 61 // a Fallocate with Allocated set
)

const blockMapBytes = 16

type blockMapKeys tables

func (k *blockMapKeys) key(leaf uint32) uint64 {
	return uint64(binary.LittleEndian.Uint32(k.arenas[blockMapArena].block(leaf)))
}

func (t *tables) blockMapTrie() trie { return trie{&t.arenas[blockMapArena], (*blockMapKeys)(t)} }

// findBlockMap returns the leaf of a file's map, or 0.
func (t *tables) findBlockMap(slot uint32) ref {
	if t.blockMaps == 0 {
		return 0
	}
	maps := t.blockMapTrie()
	if leaf, _ := maps.ceil(t.blockMaps, uint64(slot)); leaf != 0 && maps.key(leaf) == uint64(slot) {
		return leaf
	}
	return 0
}

func (t *tables) blockMapBlob(leaf ref) ref {
	return binary.LittleEndian.Uint32(t.arenas[blockMapArena].block(leaf)[4:])
}

// usedBlocks returns st_blocks of a file with a map, and 0 for any other.
func (t *tables) usedBlocks(slot uint32) uint64 {
	if leaf := t.findBlockMap(slot); leaf != 0 {
		return binary.LittleEndian.Uint64(t.arenas[blockMapArena].block(leaf)[8:])
	}
	return 0
}

// BlockMap returns a file's encoded block map, or nil if it has none.
func (s *State) BlockMap(ino proto.InodeID) []byte {
	if slot, ok := s.readable(ino); ok {
		if leaf := s.findBlockMap(slot); leaf != 0 {
			return s.arenas[blockMapArena].blob(nil, s.blockMapBlob(leaf))
		}
	}
	return nil
}

// BlocksWithin returns the blocks within a run that count for a regular file.
func (s *State) BlocksWithin(ino proto.InodeID, r blockset.Run) blockset.Set {
	slot, kind := s.readableFile(ino)
	if kind != proto.OK {
		return nil
	}
	return s.blocksWithin(slot, r)
}

// mapBuffers hold encoded maps. Allocating one costs more than all else in a small change.
var mapBuffers = sync.Pool{New: func() any { return new([]byte) }}

func (t *tables) blocksWithin(slot uint32, r blockset.Run) blockset.Set {
	buffer := mapBuffers.Get().(*[]byte)
	defer mapBuffers.Put(buffer)
	return t.blocksNear(buffer, slot, r).Runs.Inside(r)
}

// blocksNear is countedBlocks that may leave out the runs that do not touch r. The result refers to
// buffer.
func (t *tables) blocksNear(buffer *[]byte, slot uint32, r blockset.Run) blockset.Excerpt {
	leaf := t.findBlockMap(slot)
	if leaf == 0 {
		return blockset.Excerpt{Runs: t.countedBlocks(slot)}
	}
	*buffer = t.arenas[blockMapArena].blob((*buffer)[:0], t.blockMapBlob(leaf))
	return blockset.Cut(*buffer, r)
}

// countedBlocks returns the blocks that count for a file, whether or not it has a map.
func (t *tables) countedBlocks(slot uint32) blockset.Set {
	if leaf := t.findBlockMap(slot); leaf != 0 {
		set, _ := blockset.Decode(t.arenas[blockMapArena].blob(nil, t.blockMapBlob(leaf))) // it was validated
		return set
	}
	n := t.inodes.get(slot)
	if r, ok := blockset.Implied(t.size(n), t.fileBlocks(n)); ok {
		return blockset.Of(r)
	}
	return t.blocksOfChunks(n, 0, t.config.LastChunk()+1)
}

// blocksOfChunks returns the blocks of a file's committed chunks at first <= index < end.
func (t *tables) blocksOfChunks(n *inode, first, end uint64) (set blockset.Set) {
	for index := first; index < end; index++ {
		slot := t.chunkFrom(n.content, index)
		if slot == 0 {
			break
		}
		c := t.chunks.get(slot)
		if index = c.index(); index < end && c.committed() {
			set = set.Add(t.chunkRun(n, index, index+1))
		}
	}
	return set
}

// chunkRun returns the blocks of a file at the chunk indexes first <= index < end.
func (t *tables) chunkRun(n *inode, first, end uint64) blockset.Run {
	return blockset.Covering(first*t.config.ChunkSize, min(end*t.config.ChunkSize, t.size(n)))
}

// setCountedBlocks records which blocks count, after a file's size and chunks have changed. Commits
// must not fail for lack of memory, so without any the file counts whole chunks again.
func (e editor) setCountedBlocks(set blockset.Set) {
	e.dropBlockMap()
	n, set := e.t.inodes.get(e.slot), set.Bounded()
	if used := set.Used(e.t.size(n), e.t.fileBlocks(n)); used != 0 && e.t.room(sparePages/2) {
		e.addBlockMap(set.Encode(nil), used)
	}
}

func (e editor) addBlockMap(encoded []byte, used uint64) {
	e.meter()
	a := &e.t.arenas[blockMapArena]
	blob, leaf := a.newBlob(encoded), a.alloc(blockMapBytes)
	b := a.mut(leaf)
	binary.LittleEndian.PutUint32(b, e.slot)
	binary.LittleEndian.PutUint32(b[4:], blob)
	binary.LittleEndian.PutUint64(b[8:], used)
	e.t.blockMaps = e.t.blockMapTrie().insert(e.t.blockMaps, uint64(e.slot), leaf)
}

func (e editor) dropBlockMap() {
	e.meter()
	if leaf := e.t.findBlockMap(e.slot); leaf != 0 {
		e.t.blockMaps, _ = e.t.blockMapTrie().remove(e.t.blockMaps, uint64(e.slot))
		e.t.arenas[blockMapArena].freeBlob(e.t.blockMapBlob(leaf))
		e.t.arenas[blockMapArena].release(leaf)
	}
}

// blockChange is a file's counted blocks before a command. The zero value leaves the map alone.
type blockChange struct {
	editor
	size   uint64
	set    blockset.Set     // those that the command may change, and perhaps others
	from   blockset.Excerpt // the map that they were cut from
	buffer *[]byte          // that it lies in
	rest   uint64           // number of blocks that count and are not in set
}

// finish records what has become of b.set.
func (b blockChange) finish(set blockset.Set) {
	defer mapBuffers.Put(b.buffer)
	runs := b.from.Others + len(set)
	if b.from.Others == 0 || runs < 2 || runs > blockset.MaxRuns { // it may be implied, or too large
		b.setCountedBlocks(b.from.Whole(set))
		return
	}
	if b.dropBlockMap(); b.t.room(sparePages / 2) {
		old := len(*b.buffer)
		*b.buffer = b.from.Paste(*b.buffer, set)
		b.addBlockMap((*b.buffer)[old:], (b.rest+set.Count())*blockset.Units)
	}
}

// beginBlockChange precedes a command's changes to a file. Unless the file has a map, it is counted
// only if the command may leave blocks unused inside a chunk, or used outside one. The command must
// change no block outside affected.
func (e editor) beginBlockChange(mayNeedMap bool, affected blockset.Run) blockChange {
	if e.t.level < 6 || !mayNeedMap && e.t.findBlockMap(e.slot) == 0 {
		return blockChange{}
	}
	buffer := mapBuffers.Get().(*[]byte)
	x := e.t.blocksNear(buffer, e.slot, affected)
	b := blockChange{editor: e, size: e.t.size(e.t.inodes.get(e.slot)), set: slices.Clone(x.Runs), from: x, buffer: buffer}
	if x.Others > 0 {
		b.rest = e.t.usedBlocks(e.slot)/blockset.Units - x.Runs.Count()
	}
	return b
}

// Blocks returns a run outside which the command leaves the block map alone.
func (c *Commit) Blocks() blockset.Run {
	if !c.Exact {
		return blockset.All
	}
	return c.Written.Hull()
}

// Blocks returns a run outside which the command leaves the block map alone.
func (c *Fallocate) Blocks() blockset.Run {
	return blockset.Of(blockset.Covering(c.Offset, c.Offset+c.Length)).Add(c.Allocated).Hull()
}

// Blocks returns a run outside which the command leaves the block map alone.
func (c *SetAttr) Blocks() blockset.Run {
	if c.Set&SetSize == 0 {
		return blockset.Run{}
	}
	return blockset.Beyond(c.Size)
}

// beginCommitBlocks is beginBlockChange for a commit. An overwrite, which adds neither blocks nor
// chunks nor size, does not pay for decoding the map.
func (e editor) beginCommitBlocks(c *Commit) blockChange {
	unchanged := c.Exact && len(c.Written) == 0 && c.Size <= e.t.size(e.t.inodes.get(e.slot))
	for _, id := range c.Chunks {
		unchanged = unchanged && e.t.chunks.get(id.Slot()).committed()
	}
	if unchanged {
		return blockChange{}
	}
	return e.beginBlockChange(c.Exact, c.Blocks())
}

// committed follows a commit. One that names no blocks counts its chunks whole, and what a file
// under construction has grown by.
func (b blockChange) committed(c *Commit, wasGrowing bool) {
	if b.t == nil {
		return
	}
	n := b.t.inodes.get(b.slot)
	if !c.Exact {
		for _, id := range c.Chunks {
			index := b.t.chunks.get(id.Slot()).index()
			b.set = b.set.Add(b.t.chunkRun(n, index, index+1))
		}
		if wasGrowing {
			b.set = b.set.Add(blockset.Covering(b.size, b.t.size(n)))
		}
	}
	b.finish(b.set.Union(c.Written))
}

// truncated follows a change of size. Space allocated beyond the end stays only if the file grew.
func (b blockChange) truncated(size uint64) {
	if b.t == nil {
		return
	}
	if size <= b.size {
		b.set = b.set.Without(blockset.Beyond(size))
	}
	b.finish(b.set)
}

// fallocated follows a Fallocate that removed the chunks at first <= index < end.
func (b blockChange) fallocated(c *Fallocate, first, end uint64) {
	if b.t == nil {
		return
	}
	chunk := b.t.config.ChunkSize
	hole := blockset.Of(blockset.Within(c.Offset, c.Offset+c.Length)).Add(blockset.Covering(first*chunk, min(end*chunk, b.size)))
	b.finish(b.set.Minus(hole).Add(c.Allocated))
}

// reflinkedBlocks returns what a CopyChunks adds to the destination: the blocks that count in the
// source's chunks, at their new positions. Counted blocks without a chunk are left out.
func (c *CopyChunks) reflinkedBlocks(t *tables, from uint32) blockset.Set {
	if t.level < 6 {
		return nil
	}
	n := t.inodes.get(from)
	inChunks := t.blocksOfChunks(n, c.FromIndex, c.FromIndex+c.Count)
	if t.findBlockMap(from) != 0 {
		inChunks = inChunks.Minus(inChunks.Minus(t.blocksWithin(from, inChunks.Hull())))
	}
	return inChunks.Moved(t.chunkRun(n, c.FromIndex, c.FromIndex+c.Count), c.ToIndex*(t.config.ChunkSize/proto.BlockSize))
}

// copiedBlocks returns the blocks of the destination that a CopyChunks replaces.
func (c *CopyChunks) copiedBlocks(t *tables) blockset.Run {
	return blockset.Covering(c.ToIndex*t.config.ChunkSize, (c.ToIndex+c.Count)*t.config.ChunkSize)
}

// reflinked follows a CopyChunks at its destination.
func (b blockChange) reflinked(c *CopyChunks, added blockset.Set) {
	if b.t == nil {
		return
	}
	n := b.t.inodes.get(b.slot)
	kept := b.set.Without(b.t.chunkRun(n, c.ToIndex, c.ToIndex+c.Count))
	b.finish(kept.Union(added.Without(blockset.Beyond(b.t.size(n)))))
}

func (f codec) blockSet(v *blockset.Set) codec {
	if !f.reading {
		encoded := v.Encode(nil)
		return f.bytes(&encoded)
	}
	f, encoded := f.view()
	set, ok := blockset.Decode(encoded)
	*v = set
	return f.require(ok)
}

func (w *checkpointWriter) blockMaps(t *tables) {
	w.begin(sectionSpace)
	maps := t.blockMapTrie()
	maps.walk(t.blockMaps, 0, func(leaf uint32) bool {
		w.u32(uint32(maps.key(leaf)))
		w.blob(&t.arenas[blockMapArena], t.blockMapBlob(leaf))
		w.next()
		return true
	})
}

func (l *loader) loadBlockMap() {
	slot, encoded := l.u32(), l.view()
	l.inOrder(slot, false)
	if l.bad || !l.liveInode(slot) {
		return
	}
	set, ok := blockset.Decode(encoded)
	l.check(ok && l.inodes.get(slot).kind() == typeFile && l.level >= 6, "a block map out of range")
	if l.err == nil {
		l.open(slot).addBlockMap(encoded, set.Blocks())
	}
}
