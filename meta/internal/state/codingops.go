package state

import (
	"math"

	"github.com/distrifs/distrifs/proto"
)

// The commands of erasure coding. SetChain moves a shard. It also converts a coded chunk back: it
// frees the shards.
const (
	OpSeal Op = 50 + iota
	OpAssignShards
	OpCommitShards
	OpDropShards
	OpAdoptShards
	OpUnseal
)

func (f codec) layout(v *Layout) codec {
	return f.u8(&v.Data).u8(&v.Parity).u8(&v.Matrix).u32(&v.Cell)
}

// codable finds a committed chunk that is not a shard.
func (t *tables) codable(id proto.ChunkID) (uint32, proto.Kind) {
	slot, live := t.chunk(id)
	switch {
	case !live:
		return 0, proto.NotFound
	case !t.chunks.get(slot).committed() || t.chunks.get(slot).shard():
		return 0, proto.Invalid
	}
	return slot, proto.OK
}

// endsGrowingFile reports whether the replicas of an unshared chunk say where its file ends.
func (t *tables) endsGrowingFile(c *chunk) bool {
	return t.isGrowing(c.inode) && t.lastIndex(t.inodes.get(c.inode)) == c.index()
}

// Seal makes a committed chunk shared, with its file as the only reference. It changes no attribute
// of the file. WrongVersion: the chunk is not at Version. Busy: it is the end of a file under
// construction. To seal a shared chunk does nothing.
type Seal struct {
	Chunk   proto.ChunkID
	Version proto.Version
}

func (*Seal) Op() Op                     { return OpSeal }
func (c *Seal) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *Seal) fields(f codec) codec     { return f.chunk(&c.Chunk).version(&c.Version) }

func (c *Seal) apply(s *State) Result {
	slot, kind := s.codable(c.Chunk)
	if kind != proto.OK {
		return Result{Kind: kind}
	}
	switch record := s.chunks.get(slot); {
	case proto.Version(record.version) != c.Version:
		return Result{Kind: proto.WrongVersion}
	case record.shared():
	case s.endsGrowingFile(record):
		return Result{Kind: proto.Busy}
	default:
		s.sealChunk(slot)
	}
	return Result{Chunks: []Chunk{s.chunkInfo(slot)}}
}

func (t *tables) sealChunk(slot uint32) {
	t.openUnseen(t.chunks.get(slot).inode).share(slot)
	t.chunks.mut(slot).word |= chunkSealed
}

// Unseal gives a sealed chunk back to its file, with a new version and chain, and frees its shards.
// NotFound: the chunk is not at that index, or is not Chunk.Sealed. Otherwise it fails as SetChain.
type Unseal struct {
	Inode proto.InodeID
	Index uint64
	SetChain
}

func (*Unseal) Op() Op                     { return OpUnseal }
func (c *Unseal) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *Unseal) fields(f codec) codec     { return c.SetChain.fields(f.inode(&c.Inode).u64(&c.Index)) }
func (c *Unseal) effects() Effects         { return Effects{Rechains: c.Chunk} }

func (c *Unseal) apply(s *State) Result {
	file, kind := s.regularFile(c.Inode)
	slot, live := s.chunk(c.Chunk)
	if kind != proto.OK || !live || !s.chunks.get(slot).sealed() || c.Index > s.config.LastChunk() {
		return Result{Kind: proto.NotFound}
	}
	place := s.chunkAt(s.inodes.get(file).content, c.Index)
	if place == 0 || !s.chunks.get(place).reference() || s.chunks.get(place).target() != slot || !s.chunkInfo(place).Sealed {
		return Result{Kind: proto.NotFound}
	}
	r := c.SetChain.apply(s)
	if r.Kind != proto.OK {
		return r
	}
	if !ChangesOf(s).isChanged(slot, s.chunks.get(place)) { // the file may now grow over the changed part
		s.changed.drop(slot)
	}
	freed := s.freeShards(slot, r.Freed)
	e := s.openUnseen(file)
	e.detach(c.Index)
	s.chunks.mut(slot).inode++ // so that the chunk outlives its reference
	freed = s.freeReference(place, freed)
	record := s.chunks.mut(slot)
	record.inode, record.indexLow = file, uint32(c.Index)
	record.word = record.word&^chunkIndexHigh | uint16(c.Index>>32)
	e.attach(slot, c.Index)
	return Result{Inode: c.Inode, Chunks: []Chunk{s.chunkInfo(slot)}, Freed: freed}
}

func (c *AssignShards) check(t *tables) (uint32, proto.Kind) {
	if !c.Layout.valid() || len(c.Nodes) != c.Shards() || !t.knownNodes(c.Nodes...) || c.Version >= math.MaxUint32 {
		return 0, proto.Invalid
	}
	return t.codable(c.Chunk)
}

// AssignShards begins to encode a shared chunk at Version. It frees the shards of an earlier
// attempt. Result.Chunks is the chunk with its new shards.
type AssignShards struct {
	Chunk   proto.ChunkID
	Version proto.Version
	Layout
	Nodes []proto.NodeID // one for each shard
}

func (*AssignShards) Op() Op                     { return OpAssignShards }
func (c *AssignShards) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *AssignShards) fields(f codec) codec {
	return f.chunk(&c.Chunk).version(&c.Version).layout(&c.Layout).chain(&c.Nodes)
}

func (c *AssignShards) apply(s *State) Result {
	slot, kind := c.check(&s.tables)
	if kind != proto.OK {
		return Result{Kind: kind}
	}
	switch record := s.chunks.get(slot); {
	case proto.Version(record.version) != c.Version:
		return Result{Kind: proto.WrongVersion}
	case !record.shared() || record.chainless():
		return Result{Kind: proto.Invalid}
	}
	freed := s.freeShards(slot, nil)
	s.newShards(slot, c.Layout, c.Nodes)
	return Result{Chunks: []Chunk{s.chunkInfo(slot)}, Freed: freed}
}

// CommitShards replaces a chunk's chain by its shards and raises its version. NotFound: the shards
// have been freed. WrongVersion: the chunk's version has changed since they were assigned.
type CommitShards struct {
	First     proto.ChunkID // shard 0, which identifies the attempt
	Length    uint64
	Checksums []uint64
}

func (*CommitShards) Op() Op                     { return OpCommitShards }
func (c *CommitShards) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *CommitShards) effects() Effects         { return Effects{Rechains: c.First, ByShard: true} }

func (c *CommitShards) fields(f codec) codec {
	return listOf(f.chunk(&c.First).u64(&c.Length), &c.Checksums, 8, codec.u64)
}

func (c *CommitShards) apply(s *State) Result {
	first, live := s.chunk(c.First)
	if !live || !s.chunks.get(first).shard() {
		return Result{Kind: proto.NotFound}
	}
	slot := s.chunks.get(first).indexLow
	coding := s.coding(slot)
	switch {
	case coding.Version != proto.Version(s.chunks.get(slot).version):
		return Result{Kind: proto.WrongVersion}
	case coding.Shards[0].ID != c.First || len(c.Checksums) != len(coding.Shards) || c.Length > s.config.ChunkSize:
		return Result{Kind: proto.Invalid}
	}
	s.commitShards(slot, coding, c.Length, c.Checksums)
	return Result{Chunks: []Chunk{s.chunkInfo(slot)}}
}

// DropShards frees the uncommitted shards of a chunk, if it has any.
type DropShards struct{ Chunk proto.ChunkID }

func (*DropShards) Op() Op                     { return OpDropShards }
func (c *DropShards) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *DropShards) fields(f codec) codec     { return f.chunk(&c.Chunk) }

func (c *DropShards) apply(s *State) Result {
	slot, kind := s.codable(c.Chunk)
	if kind != proto.OK || s.chunks.get(slot).chainless() {
		return Result{Kind: kind}
	}
	return Result{Freed: s.freeShards(slot, nil)}
}

// AdoptShards repeats, during a restore, an encoding that took place after the backup. It seals the
// chunk and replaces its chain or shards by new shards. Version is the one that was encoded, and is
// not below the chunk's.
type AdoptShards struct {
	AssignShards
	Length    uint64
	Checksums []uint64
}

func (*AdoptShards) Op() Op                     { return OpAdoptShards }
func (c *AdoptShards) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *AdoptShards) fields(f codec) codec {
	return listOf(c.AssignShards.fields(f).u64(&c.Length), &c.Checksums, 8, codec.u64)
}

func (c *AdoptShards) apply(s *State) Result {
	slot, kind := c.AssignShards.check(&s.tables)
	switch {
	case kind != proto.OK:
		return Result{Kind: kind}
	case !s.restore.Pending || len(c.Checksums) != c.Shards() || c.Length > s.config.ChunkSize:
		return Result{Kind: proto.Invalid}
	case c.Version < proto.Version(s.chunks.get(slot).version):
		return Result{Kind: proto.WrongVersion}
	}
	if record := s.chunks.get(slot); !record.shared() {
		if s.endsGrowingFile(record) {
			s.setGrowing(record.inode, false)
		}
		s.sealChunk(slot)
	}
	freed := s.freeShards(slot, nil)
	s.chunks.mut(slot).version = uint32(c.Version)
	s.commitShards(slot, s.newShards(slot, c.Layout, c.Nodes), c.Length, c.Checksums)
	return Result{Chunks: []Chunk{s.chunkInfo(slot)}, Freed: freed}
}
