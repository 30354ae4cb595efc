package state

import (
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

// What space files take: holes, and how much is held.

// Fallocate changes what space a regular file has, as fallocate(2) does: committed
// chunks that lie wholly within a range are taken from the file, which reads zero
// there from then on, and the size grows. The caller has made the parts of chunks at
// both ends of the range zero, and what a greater size brings to light.
type Fallocate struct {
	Header
	Inode          proto.InodeID
	Offset, Length uint64 // bytes of the hole; Length 0: none
	Tail           bool   // the chunk that the file ends in may go if the hole reaches from its start to the end of the file
	Size           uint64 // bytes; the size grows to at least this, and never shrinks

	Allocated blockset.Run // counts in st_blocks afterwards; needs feature level 6 unless zero
}

func (c *Fallocate) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *Fallocate) Op() Op {
	if c.Allocated != (blockset.Run{}) {
		return OpFallocateCounted
	}
	return OpFallocate
}

func (c *Fallocate) fields(f codec) codec {
	f = f.header(&c.Header).inode(&c.Inode).u64(&c.Offset).u64(&c.Length).flag(&c.Tail).u64(&c.Size)
	if f.op == OpFallocate {
		return f
	}
	f = f.u64(&c.Allocated.Start).u64(&c.Allocated.End)
	return f.require(c.Allocated.Start < c.Allocated.End && c.Allocated.End <= blockset.Limit)
}

func (c *Fallocate) costs(t *tables) []Cost {
	slot, kind := t.regularFile(c.Inode)
	if kind != proto.OK {
		return nil
	}
	return t.costOfBlocks(slot, blockset.Of(c.Allocated), c.Allocated)
}

func (c *Fallocate) apply(s *State) Result {
	slot, kind := s.writableFile(c.Inode, c.change())
	switch {
	case kind != proto.OK:
		return Result{Kind: kind}
	case c.Offset > MaxFileSize || c.Length > MaxFileSize-c.Offset || c.Size > MaxFileSize:
		return Result{Kind: proto.FileTooBig}
	case c.Op() == OpFallocateCounted && s.level < 6:
		return Result{Kind: proto.Invalid}
	}
	e := s.open(slot)
	r, blocks := Result{Inode: c.Inode}, e.beginBlockChange(true, c.Blocks())
	s.setGrowing(slot, false)
	if c.Length > 0 && s.inSet(s.reserving, slot) {
		s.shrinks++
	}
	first, end := c.holeChunks(&s.tables, slot)
	r.Freed = e.freeUnreserved(c, e.punchChunks(first, end))
	if c.Size > s.size(s.inodes.get(slot)) {
		e.setSize(c.Size)
	}
	blocks.fallocated(c, first, end)
	e.dropXattr(capabilityName)
	e.written(&c.Cred)
	e.modified(c.Now)
	r.Attr = s.attr(slot)
	return r
}

// holeChunks says which indexes the hole covers wholly: first <= index < end.
func (c *Fallocate) holeChunks(t *tables, slot uint32) (first, end uint64) {
	size, chunk := t.size(t.inodes.get(slot)), t.config.ChunkSize
	first, end = chunksOf(c.Offset, chunk), (c.Offset+c.Length)/chunk
	if c.Tail && size > 0 && c.Length > 0 && c.Offset+c.Length >= size && !t.keepsReservation(slot, (size-1)/chunk, c) {
		end = max(end, chunksOf(size, chunk))
	}
	return first, end
}

// chunksOf is how many chunks hold so many bytes.
func chunksOf(bytes, chunk uint64) uint64 { return (bytes + chunk - 1) / chunk }

// punchChunks frees the committed chunks at first <= index < end. Those that are
// assigned hold nothing for readers, and somebody may be writing to them.
func (e editor) punchChunks(first, end uint64) (freed []Chunk) {
	for index := first; index < end; index++ {
		chunk := e.t.chunkFrom(e.t.inodes.get(e.slot).content, index)
		if chunk == 0 {
			break
		}
		if index = e.t.chunks.get(chunk).index(); index >= end {
			break
		}
		if e.t.chunks.get(chunk).committed() {
			e.detach(index)
			freed = e.t.freeChunk(chunk, freed)
		}
	}
	return freed
}

// fileBlocks is st_blocks of a file without a block map: each committed chunk counts whole, the
// one that the file ends in to the end of the file, in whole blocks. With chunks reserved beyond
// the end, it is an upper bound for those within the file.
func (t *tables) fileBlocks(n *inode) uint64 {
	chunk, size := t.config.ChunkSize, t.size(n)
	held := uint64(t.committedCount(n.content))
	if held == 0 || size == 0 {
		return 0
	}
	last := (size - 1) / chunk
	bytes := min(held, last+1) * chunk
	if slot := t.chunkAt(n.content, last); slot != 0 && t.chunks.get(slot).committed() {
		bytes -= chunk - 1 - (size-1)%chunk
	}
	return (bytes + proto.BlockSize - 1) / proto.BlockSize * (proto.BlockSize / 512)
}
