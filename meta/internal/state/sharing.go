package state

import (
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// A chunk that stands in several places is shared. Its record then belongs to no file
// (inode: chunkShared and the number of its references; index: its policy), and in each place
// hangs a reference, which is a record of the same table:
//
//	generation  of the slot; no chunk id is made of it
//	inode       slot: whose file
//	version     slot of the shared chunk
//	index       in the file
//	word        chunkLive, chunkCommitted, chunkReference
//	chain       slot of the clone, as the ref of a long chain; 0: none
//
// So chunks that are not shared cost nothing more, and each place of one that is costs
// a record.
//
// A chunk that was reflinked once stays shared, even when one reference is left: what a
// client knows of it from before must never lead a write to it. Who wants to write gets
// a clone: AssignChunks makes it and hangs it on the reference, replicas are made, and
// TakeClone puts it into the place of the reference. A clone that is never taken goes
// with the reference, or with DropAssigned.
const (
	// chunkReference marks a reference: a long chain has no length.
	chunkReference = chunkLong | 1<<12
	// chunkShared marks a shared chunk in chunk.inode, where slots are smaller.
	chunkShared = nodeBit
)

func (c *chunk) reference() bool { return c.word&(chunkLong|chunkLength) == chunkReference }
func (c *chunk) shared() bool    { return c.live() && c.inode&chunkShared != 0 }
func (c *chunk) target() uint32  { return c.version }
func (c *chunk) clone() uint32   { return c.long() }

func (c *chunk) setClone(slot uint32) { c.chain = [3]uint16{uint16(slot), uint16(slot >> 16)} }

// references counts those of a shared chunk.
func (c *chunk) references() uint32 {
	if !c.shared() {
		return 0
	}
	return c.inode &^ chunkShared
}

// newReference has a shared chunk stand in a place that is empty.
func (e editor) newReference(index uint64, shared uint32) {
	slot := e.t.chunks.alloc()
	c := e.t.chunks.mut(slot)
	*c = chunk{
		generation: c.generation, inode: e.slot, version: shared,
		indexLow: uint32(index), word: uint16(index>>32) | chunkLive | chunkCommitted | chunkReference,
	}
	e.t.addClaim(shared, e.t.claimOf(e.slot))
	e.t.chunks.mut(shared).inode++
	e.t.chunks.mut(shared).word &^= chunkSealed
	e.t.counts.references++
	e.attach(slot, index)
}

// freeReference frees a reference that is detached from its file, with its clone, and
// with the chunk if it was the last one.
func (t *tables) freeReference(slot uint32, freed []Chunk) []Chunk {
	shared, clone := t.chunks.get(slot).target(), t.chunks.get(slot).clone()
	file, index := t.chunks.get(slot).inode, t.chunks.get(slot).index()
	t.dropClaim(shared, t.claimOf(file))
	t.releaseChunk(slot)
	t.counts.references--
	t.shrinks++
	if clone != 0 {
		freed = t.freeChunk(clone, freed)
	}
	c := t.chunks.mut(shared)
	if c.inode--; c.inode == chunkShared {
		first := len(freed)
		freed = t.freeChunk(shared, freed)
		freed[first].Inode, freed[first].Index = t.inodeID(file), index // its last place
	}
	return freed
}

// share gives the shared chunk of a place where a committed one stands; fresh: it was
// not shared before.
func (e editor) share(chunk uint32) (shared uint32, fresh bool) {
	if c := e.t.chunks.get(chunk); c.reference() {
		return c.target(), false
	}
	index := e.t.chunks.get(chunk).index()
	small := e.t.level >= 6 && e.t.isSmall(e.t.chunks.get(chunk))
	e.detach(index)
	c := e.t.chunks.mut(chunk)
	c.inode, c.indexLow = chunkShared, 0
	if c.word &^= chunkIndexHigh; small {
		c.word |= chunkSmall
	}
	e.newReference(index, chunk)
	return chunk, true
}

// holds tells whether a chunk is what stands in its place of the file: it is neither
// shared nor a clone that was not taken yet.
func (t *tables) holds(inode, chunk uint32) bool {
	c := t.chunks.get(chunk)
	return c.inode == inode && t.chunkAt(t.inodes.get(inode).content, c.index()) == chunk
}

// cloneOf gives the clone of a reference, which is made if there is none yet.
func (t *tables) cloneOf(reference uint32, chain []proto.NodeID) uint32 {
	c := t.chunks.get(reference)
	if clone := c.clone(); clone != 0 {
		return clone
	}
	original := proto.Version(t.chunks.get(c.target()).version)
	clone := t.looseChunk(c.inode, c.index(), chain)
	if t.level >= 6 { // a client may have yet to learn that the original lost writes
		t.chunks.mut(clone).version = uint32(original.FirstOfAge())
	}
	if t.level >= 12 {
		made := t.chunks.get(clone)
		t.tags.issue(clone, t.inodeID(made.inode), made.index(), t.restore.Epoch)
	}
	t.chunks.mut(reference).setClone(clone)
	return clone
}

// TakeClone puts a clone into the place of the shared chunk that it was made of. The
// clone is what AssignChunks gives for a place of a shared chunk, and its replicas hold
// the same bytes. NotFound: it is not (any more) the clone of what stands there.
type TakeClone struct{ Clone proto.ChunkID }

func (*TakeClone) Op() Op                     { return OpTakeClone }
func (c *TakeClone) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *TakeClone) fields(f codec) codec     { return f.chunk(&c.Clone) }
func (c *TakeClone) effects() Effects         { return Effects{TakesClone: c.Clone} }

func (c *TakeClone) apply(s *State) Result {
	clone, ok := s.chunk(c.Clone)
	if !ok || s.chunks.get(clone).shared() {
		return Result{Kind: proto.NotFound}
	}
	inode, index := s.chunks.get(clone).inode, s.chunks.get(clone).index()
	place := s.chunkAt(s.inodes.get(inode).content, index)
	if place == clone || place == 0 || !s.chunks.get(place).reference() || s.chunks.get(place).clone() != clone {
		return Result{Kind: proto.NotFound}
	}
	e := s.open(inode) // the clone may not be durable yet
	original := s.chunkID(s.chunks.get(place).target())
	s.divergences = s.divergences.withClone(original, c.Clone)
	s.noteCloning(s.inodeID(inode), original, c.Clone)
	UnsyncedOf(s).cloned(s.inodeID(inode), index, original, c.Clone)
	s.chunks.mut(place).setClone(0)
	e.detach(index)
	freed := s.freeReference(place, nil)
	e.attach(clone, index)
	e.setCommitted(clone)
	return Result{Inode: s.inodeID(inode), Chunks: []Chunk{s.chunkInfo(clone)}, Freed: freed}
}

// CopyChunks makes chunks of one file stand in another, or elsewhere in the same, too:
// whole ones, without a byte being copied. From then on they are shared and nobody
// writes to them. What stood in those places of To is freed, holes are copied as holes,
// and the size of To grows to at least Size. The caller has made sure that nobody
// writes to the chunks of From any more, nor will without asking where to, and has made
// zero what a greater size brings to light.
//
// Bytes that From has not are never brought to light: the last chunk may be one that
// From ends in only if To ends there as well, or before. Busy: that is not so (any
// more), or From has changed. Invalid: no chunks, too many, or overlapping ranges of one
// file.
type CopyChunks struct {
	Header
	From, To           proto.InodeID
	FromIndex, ToIndex uint64
	Count              uint64 // indexes, 1 to MaxAssign
	Size               uint64 // bytes
	FromChange         uint64 // Attr.Change that From must have
}

func (*CopyChunks) Op() Op                     { return OpCopyChunks }
func (c *CopyChunks) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *CopyChunks) fields(f codec) codec {
	return f.header(&c.Header).inode(&c.From).inode(&c.To).u64(&c.FromIndex).u64(&c.ToIndex).
		u64(&c.Count).u64(&c.Size).u64(&c.FromChange)
}

func (c *CopyChunks) costs(t *tables) []Cost {
	from, fromKind := t.readableFile(c.From)
	to, kind := t.regularFile(c.To)
	if kind != proto.OK || fromKind != proto.OK || c.check(t, from, to) != proto.OK {
		return nil
	}
	replaced := c.copiedBlocks(t) // except for those that stay reserved beyond the end
	end := blockset.Beyond(max(c.Size, t.size(t.inodes.get(to)))).Start
	replaced.End = max(replaced.Start, min(replaced.End, end))
	costs := t.costOfBlocks(to, c.reflinkedBlocks(t, from), replaced)
	if now := t.chargeOf(to); costs == nil && now.Bytes == 0 { // any chunk makes a file count a block
		costs = []Cost{{Payer: now.Payer, Usage: Usage{Bytes: proto.BlockSize}}}
	}
	return costs
}

func (c *CopyChunks) apply(s *State) Result { return c.reflink(s, false) }

func (c *CopyChunks) reflink(s *State, deferred bool) Result {
	from, kind := s.readableFile(c.From)
	if kind != proto.OK {
		return Result{Kind: kind}
	}
	to, kind := s.writableFile(c.To, posix.Alter)
	if kind != proto.OK {
		return Result{Kind: kind}
	}
	if kind := c.check(&s.tables, from, to); kind != proto.OK {
		return Result{Kind: kind}
	}
	e := s.open(to)
	if c.From.InSnapshot() {
		from, _ = s.readable(c.From) // it may be the copy that was just made
	}
	source, synced := s.openUnseen(from), syncedSize(&s.tables, to)
	blocks, added := e.beginBlockChange(true, c.copiedBlocks(&s.tables)), c.reflinkedBlocks(&s.tables, from)
	if !c.From.InSnapshot() { // else the live file may be longer than the snapshot; see unfenced.go
		s.setGrowing(from, false)
	}
	s.setGrowing(to, false)
	WritesOf(s).note(to) // the source may be removed
	r := Result{Inode: c.To}
	fresh := false
	for i := range c.Count {
		var more bool
		r.Freed, more = e.copyChunk(source, c.FromIndex+i, c.ToIndex+i, r.Freed)
		fresh = fresh || more
	}
	switch {
	case !fresh || from == to || c.From.InSnapshot():
	case deferred:
		s.putInSet(&s.unannounced, from, true)
	default: // the higher change counter makes clients drop locations that they could write to
		source.setTimes(s.times(from))
	}
	if c.Size > s.size(s.inodes.get(to)) {
		e.setSize(c.Size)
	}
	blocks.reflinked(c, added)
	e.dropXattr(capabilityName)
	e.written(&c.Cred)
	e.modified(c.Now)
	s.unsynced.setWriter(c.To, 0)
	UnsyncedOf(s).reflinked(c, to, synced)
	r.Attr = s.attr(to)
	return r
}

func (c *CopyChunks) check(t *tables, from, to uint32) proto.Kind {
	last := t.config.LastChunk()
	switch {
	case c.Count == 0 || c.Count > MaxAssign:
		return proto.Invalid
	case max(c.FromIndex, c.ToIndex) > last || c.Count-1 > last-max(c.FromIndex, c.ToIndex) || c.Size > MaxFileSize:
		return proto.FileTooBig
	case c.From == c.To && c.FromIndex < c.ToIndex+c.Count && c.ToIndex < c.FromIndex+c.Count:
		return proto.Invalid
	}
	if !c.From.InSnapshot() && t.change(from) != c.FromChange {
		return proto.Busy
	}
	chunk, size := t.config.ChunkSize, t.size(t.inodes.get(from))
	if size < (c.FromIndex+c.Count)*chunk {
		good := c.ToIndex*chunk + max(size, c.FromIndex*chunk) - c.FromIndex*chunk
		if max(c.Size, t.size(t.inodes.get(to))) > good {
			return proto.Busy
		}
	}
	return proto.OK
}

// copyChunk has one place look like another; fresh: a chunk was not shared before. What
// is assigned holds nothing for readers, and counts as a hole where it is copied from.
func (e editor) copyChunk(from editor, index, toIndex uint64, freed []Chunk) (_ []Chunk, fresh bool) {
	t, shared := e.t, uint32(0)
	if chunk := t.chunkAt(t.inodes.get(from.slot).content, index); chunk != 0 && t.chunks.get(chunk).committed() {
		shared, fresh = from.share(chunk)
	}
	if old := t.chunkAt(t.inodes.get(e.slot).content, toIndex); old != 0 && (shared != 0 || t.chunks.get(old).committed()) {
		e.detach(toIndex)
		freed = t.freeChunk(old, freed)
	}
	if shared != 0 {
		e.newReference(toIndex, shared)
	}
	return freed, fresh
}
