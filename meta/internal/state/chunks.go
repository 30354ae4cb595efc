package state

import (
	"encoding/binary"
	"math"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// chunk is the record of a chunk, or of a reference to one that is shared
// (sharing.go). A free slot keeps the generation that its next chunk will have.
type chunk struct {
	generation uint32
	inode      uint32 // slot; of a shared chunk see there
	version    uint32
	indexLow   uint32
	word       uint16    // the index's bits 32-42, and the flags below
	chain      [3]uint16 // node ids; with chunkLong the ref and arena of a block: length, ids
}

const (
	chunkIndexHigh = 1<<11 - 1
	chunkLive      = 1 << 11
	chunkLength    = 3 << 12 // of the chain, unless it is long; both: sharing.go
	chunkLong      = 1 << 14
	chunkCommitted = 1 << 15
)

func (c *chunk) freeLink() *uint32 { return &c.inode }
func (c *chunk) live() bool        { return c.word&chunkLive != 0 }
func (c *chunk) committed() bool   { return c.word&chunkCommitted != 0 }
func (c *chunk) index() uint64     { return uint64(c.word&chunkIndexHigh)<<32 | uint64(c.indexLow) }
func (c *chunk) long() ref         { return uint32(c.chain[1])<<16 | uint32(c.chain[0]) }

// newChunk makes an assigned chunk of version 1 and attaches it to a file.
func (e editor) newChunk(index uint64, chain []proto.NodeID) uint32 {
	slot := e.t.looseChunk(e.slot, index, chain)
	e.attach(slot, index)
	return slot
}

// looseChunk makes an assigned chunk for a place in a file, and does not attach it.
func (t *tables) looseChunk(inode uint32, index uint64, chain []proto.NodeID) uint32 {
	slot := t.chunks.alloc()
	c := t.chunks.mut(slot)
	*c = chunk{
		generation: max(c.generation, t.restore.Generation), inode: inode, version: 1,
		indexLow: uint32(index), word: uint16(index>>32) | chunkLive,
	}
	t.setChain(slot, chain)
	t.setAssigned(slot, true)
	return slot
}

// freeChunk frees what is detached from its file, a chunk or a reference, and appends
// the chunks that are gone with it to freed.
func (t *tables) freeChunk(slot uint32, freed []Chunk) []Chunk {
	if t.chunks.get(slot).reference() {
		return t.freeReference(slot, freed)
	}
	freed = t.freeShards(slot, append(freed, t.chunkInfo(slot)))
	t.setChain(slot, nil)
	t.tags.drop(slot)
	t.changed.drop(slot)
	if !t.chunks.get(slot).committed() {
		t.setAssigned(slot, false)
	}
	t.releaseChunk(slot)
	return freed
}

// releaseChunk makes a slot free for another chunk.
func (t *tables) releaseChunk(slot uint32) {
	c := t.chunks.mut(slot)
	c.word = 0
	if c.generation++; c.generation == retired {
		t.chunks.retire()
	} else {
		t.chunks.release(slot)
	}
}

// setChain replaces the chain; nil: none.
func (t *tables) setChain(slot uint32, chain []proto.NodeID) {
	c := t.chunks.mut(slot)
	if c.word&chunkLong != 0 {
		t.arenas[c.chain[2]].release(c.long())
	}
	c.word &^= chunkLong | chunkLength
	if len(chain) <= len(c.chain) {
		c.word |= uint16(len(chain)) << 12
		for i, node := range chain {
			c.chain[i] = uint16(node)
		}
		return
	}
	a := slotArena(slot)
	r := t.arenas[a].alloc(2 + 2*len(chain))
	block := t.arenas[a].mut(r)
	binary.LittleEndian.PutUint16(block, uint16(len(chain)))
	for i, node := range chain {
		binary.LittleEndian.PutUint16(block[2+2*i:], uint16(node))
	}
	c.word |= chunkLong
	c.chain = [3]uint16{uint16(r), uint16(r >> 16), uint16(a)}
}

// appendChain appends the chain to dst.
func (t *tables) appendChain(dst []proto.NodeID, c *chunk) []proto.NodeID {
	if c.word&chunkLong == 0 {
		for _, node := range c.chain[:c.word&chunkLength>>12] {
			dst = append(dst, proto.NodeID(node))
		}
		return dst
	}
	block := t.arenas[c.chain[2]].block(c.long())
	for i := range int(binary.LittleEndian.Uint16(block)) {
		dst = append(dst, proto.NodeID(binary.LittleEndian.Uint16(block[2+2*i:])))
	}
	return dst
}

// chunk finds the slot of a live chunk.
func (t *tables) chunk(id proto.ChunkID) (uint32, bool) {
	slot := id.Slot()
	if slot == 0 || slot >= t.chunks.length {
		return 0, false
	}
	c := t.chunks.get(slot)
	return slot, c.live() && !c.reference() && c.generation == id.Generation()
}

// chunkInfo tells of a chunk, or of the one that a reference stands for.
func (t *tables) chunkInfo(slot uint32) (info Chunk) {
	info.Chain = make([]proto.NodeID, 0, len(chunk{}.chain))
	t.describe(slot, &info)
	return info
}

// describe is chunkInfo without an allocation, if the chain has room.
func (t *tables) describe(slot uint32, info *Chunk) {
	place := t.chunks.get(slot)
	c := place
	if place.reference() {
		slot = place.target()
		c = t.chunks.get(slot)
	}
	*info = Chunk{
		ID:      proto.ChunkID(proto.MakeID(slot, c.generation)),
		Version: proto.Version(c.version), Committed: c.committed(), References: c.references(),
		Chain: t.appendChain(info.Chain[:0], c), Policy: t.chunkPolicy(c), Fence: t.fence.Issued,
		Changed: Changes{t}.isChanged(slot, place),
	}
	if c.shard() {
		info.References, info.ShardOf = 0, t.chunkID(c.indexLow)
		return
	}
	if c.shared() {
		info.Coding, info.Sealed = t.coding(slot), c.sealed() && c.references() == 1
	}
	if info.Policy.Tiered() {
		info.Tier = t.tierOf(info)
	}
	if !place.shared() {
		if c.committed() && t.snapshotted(place.inode) {
			info.Snapshotted, info.Sealed = true, false
		}
		info.Index, info.Inode = place.index(), t.inodeID(place.inode)
		info.Immutable = t.inSet(t.flagged.immutable, place.inode)
		info.Reserving = !c.shared() && t.inSet(t.reserving, place.inode)
	}
}

// checkChain says whether chunks may be kept on these nodes: known, distinct, and enough under
// some policy.
func (t *tables) checkChain(chain []proto.NodeID) proto.Kind {
	if len(chain) > MaxChain {
		return proto.Invalid
	}
	for i, node := range chain {
		if node == 0 || uint64(node) >= uint64(t.nodes.length) {
			return proto.Invalid
		}
		for _, other := range chain[:i] {
			if other == node {
				return proto.Invalid
			}
		}
	}
	if len(chain) == 0 || len(chain) < int(t.config.MinReplicas) && t.level < 6 {
		return proto.TooFewReplicas
	}
	return proto.OK
}

// Chunk gives a live chunk.
func (s *State) Chunk(id proto.ChunkID) (Chunk, bool) {
	slot, ok := s.chunk(id)
	if !ok {
		return Chunk{}, false
	}
	return s.chunkInfo(slot), true
}

// ChunkInto is Chunk for those who ask for many: c and its chain are used again.
func (s *State) ChunkInto(id proto.ChunkID, c *Chunk) bool {
	slot, ok := s.chunk(id)
	if ok {
		s.describe(slot, c)
	}
	return ok
}

// Fate says what became of a chunk id.
func (s *State) Fate(id proto.ChunkID) Fate {
	slot := id.Slot()
	if slot == 0 || slot >= s.chunks.length {
		return NeverIssued
	}
	c := s.chunks.get(slot)
	switch generation := id.Generation(); {
	case generation < c.generation:
		return Freed
	case generation > c.generation:
		return NeverIssued
	case c.live() && !c.reference():
		return Live
	default:
		return NeverIssued
	}
}

// EachChunk calls fn for the live chunks in slots >= from, in order, until it answers
// false. A shared chunk comes once.
func (s *State) EachChunk(from uint32, fn func(Chunk) bool) {
	for slot := max(from, 1); slot < s.chunks.length; slot = s.chunks.next(slot) {
		if c := s.chunks.get(slot); c.live() && !c.reference() && !fn(s.chunkInfo(slot)) {
			return
		}
	}
}

// AssignChunks attaches new chunks at the indexes First, First+1, ... of a regular
// file. An index that has a chunk keeps it, so assigning twice is safe. Where a shared
// chunk stands it goes on standing, and the chunk assigned is to become its clone.
// Result.Chunks has one chunk for each chain, in order.
type AssignChunks struct {
	Header
	Inode  proto.InodeID
	First  uint64
	Chains [][]proto.NodeID // 1 to MaxAssign
}

func (*AssignChunks) Op() Op                     { return OpAssignChunks }
func (c *AssignChunks) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *AssignChunks) effects() Effects         { return Effects{AssignsChunks: true} }

func (c *AssignChunks) fields(f codec) codec {
	return f.header(&c.Header).inode(&c.Inode).u64(&c.First).chains(&c.Chains)
}

func (c *AssignChunks) apply(s *State) Result {
	slot, kind := s.writableFile(c.Inode, posix.Extend)
	if kind != proto.OK {
		return Result{Kind: kind}
	}
	n := len(c.Chains)
	if n == 0 || n > MaxAssign {
		return Result{Kind: proto.Invalid}
	}
	if last := s.config.LastChunk(); c.First > last || uint64(n)-1 > last-c.First {
		return Result{Kind: proto.FileTooBig}
	}
	for i, chain := range c.Chains {
		if kind := s.checkChain(chain); kind != proto.OK {
			return Result{Kind: kind}
		}
		found := s.chunkAt(s.inodes.get(slot).content, c.First+uint64(i))
		isNew := found == 0 || s.chunks.get(found).reference() || s.chunks.get(found).committed() && s.snapshotted(slot)
		if isNew && !s.suits(chain, s.policyNumber(slot)) {
			return Result{Kind: proto.TooFewReplicas}
		}
	}
	e := s.open(slot)
	r := Result{Inode: c.Inode, Chunks: make([]Chunk, 0, n)}
	for i, chain := range c.Chains {
		index := c.First + uint64(i)
		found := s.chunkAt(s.inodes.get(slot).content, index)
		switch {
		case found == 0:
			found = e.newChunk(index, chain)
			s.unsynced.setWriter(c.Inode, c.Origin.Session)
		case s.chunks.get(found).reference():
			found = s.cloneOf(found, chain)
		}
		r.Chunks = append(r.Chunks, s.chunkInfo(found))
	}
	r.Attr = s.attr(slot)
	return r
}

// Commit makes written data part of the file: its chunks become committed and its
// size grows to at least Size. It fails with NotFound, and changes nothing, when one of
// the chunks is not (any more) the file's: a truncation came between. From feature level 6, a chunk
// that has become shared since it was written still counts as the file's.
type Commit struct {
	Header
	Inode   proto.InodeID
	Size    uint64 // bytes; a commit never shrinks a file
	Chunks  []proto.ChunkID
	Mtime   Time // of the last write
	Growing bool // from now on the file ends where the replicas of its last chunk do (growing.go)

	// With Exact, which needs feature level 6, only the blocks in Written are added to st_blocks.
	// Otherwise the chunks count whole.
	Exact   bool
	Written blockset.Set

	Sync CommitSync // needs feature level 16 if it is tracked
	// WrittenAt is empty, or pb.CommitSync.WrittenAt for each of Chunks. It needs feature level 17.
	WrittenAt []uint32
}

func (c *Commit) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *Commit) effects() Effects         { return Effects{Commit: c} }

func (c *Commit) Op() Op {
	if c.Sync.Tracked {
		return OpCommitTracked
	}
	if c.Exact {
		return OpCommitBlocks
	}
	if c.Growing {
		return OpCommitGrowing
	}
	return OpCommit
}

func (c *Commit) fields(f codec) codec {
	f = f.header(&c.Header).inode(&c.Inode).u64(&c.Size).chunks(&c.Chunks).time(&c.Mtime)
	if sync := &c.Sync; f.op == OpCommitTracked {
		versioned := len(c.WrittenAt) > 0
		f = f.impliedBy(OpCommitTracked, &sync.Tracked).flags(&c.Growing, &c.Exact, &sync.Unsynced, &sync.FollowsSync, &versioned)
		if versioned {
			f = listOf(f, &c.WrittenAt, 4, codec.u32)
			f = f.require(len(c.WrittenAt) > 0 && len(c.WrittenAt) == len(c.Chunks))
		}
		if f = f.u64(&sync.Size).u64(&sync.Change); c.Exact {
			f = f.blockSet(&c.Written)
		}
		return f
	}
	if f.op == OpCommitBlocks {
		return f.impliedBy(OpCommitBlocks, &c.Exact).flag(&c.Growing).blockSet(&c.Written)
	}
	return f.impliedBy(OpCommitGrowing, &c.Growing)
}

func (c *Commit) apply(s *State) Result {
	slot, kind := s.writableFile(c.Inode, posix.Extend)
	switch {
	case kind != proto.OK:
		return Result{Kind: kind}
	case c.Size > MaxFileSize:
		return Result{Kind: proto.FileTooBig}
	case c.Exact && s.level < 6:
		return Result{Kind: proto.Invalid}
	case !s.mayHaveOpened(slot, &c.Cred):
		return Result{Kind: proto.Access}
	}
	if !s.Contains(c.Inode, c.Chunks) {
		return Result{Kind: proto.NotFound}
	}
	e := s.open(slot)
	blocks, unsynced := e.beginCommitBlocks(c), UnsyncedOf(s).beginCommit(slot, c)
	for _, id := range c.Chunks {
		if !s.chunks.get(id.Slot()).committed() {
			e.setCommitted(id.Slot())
		}
	}
	if c.Size > s.size(s.inodes.get(slot)) {
		e.setSize(c.Size)
	}
	blocks.committed(c, s.isGrowing(slot))
	s.setGrowing(slot, c.Growing && s.mayGrow(slot))
	WritesOf(s).note(slot)
	e.written(&c.Cred)
	e.setTimes(s.times(slot).committed(c.Mtime, c.Now))
	freed := UnsyncedOf(s).endCommit(unsynced, c)
	return Result{Inode: c.Inode, Attr: s.attr(slot), Freed: freed}
}

// SetChain is a compare-and-set of a chunk's version and chain (L3). It fails with
// WrongVersion, and Result.Chunks says what stands, unless the version is From.
type SetChain struct {
	Chunk    proto.ChunkID
	From, To proto.Version  // From < To < 2^32
	Chain    []proto.NodeID // at least the policy's min-replicas (L4), or no shorter than before
}

func (*SetChain) Op() Op                     { return OpSetChain }
func (c *SetChain) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *SetChain) effects() Effects         { return Effects{Rechains: c.Chunk} }

func (c *SetChain) fields(f codec) codec {
	return f.chunk(&c.Chunk).version(&c.From).version(&c.To).chain(&c.Chain)
}

func (c *SetChain) apply(s *State) Result {
	slot, ok := s.chunk(c.Chunk)
	if !ok {
		return Result{Kind: proto.NotFound}
	}
	if proto.Version(s.chunks.get(slot).version) != c.From {
		return Result{Kind: proto.WrongVersion, Chunks: []Chunk{s.chunkInfo(slot)}}
	}
	if c.To <= c.From || c.To > math.MaxUint32 { // L3: versions only grow
		return Result{Kind: proto.Invalid}
	}
	if s.chunks.get(slot).shard() {
		return c.moveShard(&s.tables, slot)
	}
	if kind := s.checkChain(c.Chain); kind != proto.OK {
		return Result{Kind: kind}
	}
	// A chain may be short already, because its policy has changed.
	if old := s.chunkInfo(slot); len(c.Chain) < min(int(old.Policy.MinReplicas), len(old.Chain)) {
		return Result{Kind: proto.TooFewReplicas}
	}
	var freed []Chunk
	if s.chunks.get(slot).chainless() {
		freed = s.freeShards(slot, nil)
	}
	s.chunks.mut(slot).version = uint32(c.To)
	s.setChain(slot, c.Chain)
	info := s.chunkInfo(slot)
	return Result{Inode: info.Inode, Chunks: []Chunk{info}, Freed: freed}
}

// Reap frees orphans and their chunks, or leaves them to the trash. Inodes that are no orphans are
// passed over.
type Reap struct{ Inodes []proto.InodeID }

func (*Reap) Op() Op                     { return OpReap }
func (c *Reap) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *Reap) fields(f codec) codec     { return f.inodes(&c.Inodes) }
func (c *Reap) effects() Effects         { return Effects{Reaps: c.Inodes} }

func (c *Reap) apply(s *State) Result {
	var r Result
	for _, id := range c.Inodes {
		if slot, ok := s.inode(id); ok && s.nlink(slot) == 0 {
			r.Freed = s.reapOrphan(slot, r.Freed)
		}
	}
	return r
}

// DropAssigned frees chunks of a file that were assigned and never committed. Others
// are passed over.
type DropAssigned struct {
	Inode  proto.InodeID
	Chunks []proto.ChunkID
}

func (*DropAssigned) Op() Op                     { return OpDropAssigned }
func (c *DropAssigned) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *DropAssigned) fields(f codec) codec     { return f.inode(&c.Inode).chunks(&c.Chunks) }

func (c *DropAssigned) apply(s *State) Result {
	slot, kind := s.regularFile(c.Inode)
	if kind != proto.OK {
		return Result{Kind: kind}
	}
	r := Result{Inode: c.Inode}
	for _, id := range c.Chunks {
		chunk, ok := s.chunk(id)
		if !ok || s.chunks.get(chunk).inode != slot || s.chunks.get(chunk).committed() {
			continue
		}
		index := s.chunks.get(chunk).index()
		if place := s.chunkAt(s.inodes.get(slot).content, index); place == chunk {
			s.openUnseen(slot).detach(index)
		} else {
			s.chunks.mut(place).setClone(0)
		}
		r.Freed = s.freeChunk(chunk, r.Freed)
	}
	return r
}

// regularFile finds a file that can have chunks.
func (t *tables) regularFile(id proto.InodeID) (uint32, proto.Kind) {
	return t.asRegularFile(t.inode(id))
}

func (t *tables) asRegularFile(slot uint32, exists bool) (uint32, proto.Kind) {
	if !exists {
		return 0, proto.Stale
	}
	switch t.inodes.get(slot).kind() {
	case typeFile:
		return slot, proto.OK
	case typeDir:
		return 0, proto.IsDir
	default:
		return 0, proto.Invalid
	}
}
