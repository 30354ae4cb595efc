package state

import (
	"encoding/binary"
	"math"
	"math/bits"

	"github.com/distrifs/distrifs/proto"
)

// Erasure coding. Only a shared chunk can have shards, because only its bytes do not change. It is
//
//   - being encoded while it has both a chain and shards, which are then uncommitted;
//   - coded once its chain is empty, and its shards are committed.
//
// A shard is a record of the chunk table with a chain of one. Its inode is chunkShard, and its
// indexLow the slot of its chunk. The group that lists a chunk's shards is a block of the arena, in
// a trie by the chunk's slot:
//
//	u32 slot, u32 length, u32 version encoded, u8 data, u8 parity, u8 log2 of the cell, u8 matrix,
//	then for each shard: u32 slot, u64 checksum
const (
	chunkShard = math.MaxUint32 // no shared chunk has this many references
	groupHead  = 16
	groupEntry = 12
)

// From feature level 6, a shared chunk has these marks in its word, in place of the index.
const (
	chunkSmall  = 1 << iota // see isSmall
	chunkSealed             // see Chunk.Sealed
	chunkMarks  = chunkSmall | chunkSealed
)

// Layout says how a chunk is cut into shards. Package internal/erasure defines its meaning.
type Layout struct {
	Data, Parity uint8
	Matrix       uint8
	Cell         uint32 // bytes; a power of two
}

// Shards returns the number of data and parity shards.
func (l Layout) Shards() int { return int(l.Data) + int(l.Parity) }

func (l Layout) valid() bool {
	return l.Data >= proto.MinDataShards && l.Data <= proto.MaxDataShards && l.Parity >= 1 && l.Parity <= proto.MaxParityShards &&
		l.Matrix != 0 && bits.OnesCount32(l.Cell) == 1
}

// Coding describes the shards of a chunk. Length and checksums are 0 while it is being encoded.
type Coding struct {
	Layout
	Version proto.Version // of the chunk, when it was encoded
	Length  uint64        // of the replica that was encoded, which may exceed the end of a file
	Shards  []Shard       // data shards first
}

// Shard is one shard of a chunk.
type Shard struct {
	ID       proto.ChunkID
	Version  proto.Version
	Node     proto.NodeID
	Checksum uint64
}

// Nodes lists the chunkservers of the shards, in order.
func (c *Coding) Nodes() []proto.NodeID {
	nodes := make([]proto.NodeID, len(c.Shards))
	for i, s := range c.Shards {
		nodes[i] = s.Node
	}
	return nodes
}

// Coded reports whether the chunk is stored as shards and has no chain.
func (c *Chunk) Coded() bool { return c.Coding != nil && len(c.Chain) == 0 }

// IsShard reports whether the chunk is a shard of another.
func (c *Chunk) IsShard() bool { return c.ShardOf != 0 }

// shardPolicy is the policy of a shard as a chunk of its own.
var shardPolicy = proto.Policy{Replicas: 1, MinReplicas: 1}

// Shard returns one of the chunk's shards as State.Chunk would.
func (c *Chunk) Shard(i int) Chunk {
	s := c.Coding.Shards[i]
	return Chunk{ID: s.ID, Version: s.Version, Committed: c.Coded(), Chain: []proto.NodeID{s.Node}, ShardOf: c.ID, Policy: shardPolicy}
}

// HasPolicyShards reports whether the chunk is coded with the shard counts of its policy.
func (c *Chunk) HasPolicyShards() bool {
	return c.Coded() && c.Coding.Data == c.Policy.Data && c.Coding.Parity == c.Policy.Parity
}

// WantsShards reports whether a chunk is to be coded once it is idle. A small one is not.
func (s *State) WantsShards(c Chunk) bool {
	if !c.Policy.Coded() || !c.Committed {
		return false
	}
	slot, live := s.chunk(c.ID)
	return live && (c.Coded() || !s.isSmall(s.chunks.get(slot)))
}

// isSmall reports whether a file has less than proto.MinCodedBytes in a chunk. A shared chunk has no
// one file to ask, and never grows, so it is marked when it becomes shared.
func (t *tables) isSmall(c *chunk) bool {
	if c.shared() {
		return c.word&chunkSmall != 0
	}
	return t.size(t.inodes.get(c.inode)) < c.index()*t.config.ChunkSize+proto.MinCodedBytes
}

// SharedLength bounds the data in a shared chunk, whose files are not looked up. Snapshots share
// many small ones.
func (s *State) SharedLength(id proto.ChunkID) uint64 {
	if slot, live := s.chunk(id); live && s.chunks.get(slot).shared() && s.isSmall(s.chunks.get(slot)) {
		return min(proto.MinCodedBytes, s.config.ChunkSize)
	}
	return s.config.ChunkSize
}

func (c *chunk) shard() bool { return c.live() && c.inode == chunkShard }

func (c *chunk) sealed() bool { return c.shared() && c.word&chunkSealed != 0 }

// chainless is true only of a coded chunk.
func (c *chunk) chainless() bool { return c.word&(chunkLong|chunkLength) == 0 }

// groupKeys are the keys of the trie of groups.
type groupKeys tables

func (k *groupKeys) key(group ref) uint64 {
	return uint64(binary.LittleEndian.Uint32(k.arenas[groupArena].block(group))) << indexShift
}

func (t *tables) groupTrie() trie { return trie{&t.arenas[groupArena], (*groupKeys)(t)} }

// group finds the group of a chunk; 0: none.
func (t *tables) group(slot uint32) ref {
	if t.groups == 0 {
		return 0
	}
	if group, key := t.groupTrie().ceil(t.groups, uint64(slot)<<indexShift); key == uint64(slot)<<indexShift {
		return group
	}
	return 0
}

func (t *tables) chunkID(slot uint32) proto.ChunkID {
	return proto.ChunkID(proto.MakeID(slot, t.chunks.get(slot).generation))
}

// coding returns nil for a chunk without shards.
func (t *tables) coding(slot uint32) *Coding {
	group := t.group(slot)
	if group == 0 {
		return nil
	}
	b := t.arenas[groupArena].block(group)
	c := &Coding{
		Layout: Layout{Data: b[12], Parity: b[13], Cell: 1 << b[14], Matrix: b[15]},
		Length: uint64(binary.LittleEndian.Uint32(b[4:])), Version: proto.Version(binary.LittleEndian.Uint32(b[8:])),
	}
	c.Shards = make([]Shard, c.Layout.Shards())
	for i := range c.Shards {
		entry := b[groupHead+i*groupEntry:]
		slot := binary.LittleEndian.Uint32(entry)
		shard := t.chunks.get(slot)
		c.Shards[i] = Shard{
			ID: t.chunkID(slot), Version: proto.Version(shard.version), Node: proto.NodeID(shard.chain[0]),
			Checksum: binary.LittleEndian.Uint64(entry[4:]),
		}
	}
	return c
}

// putGroup creates or overwrites the group of a chunk. The shards' records must exist.
func (t *tables) putGroup(slot uint32, c *Coding) {
	group := t.group(slot)
	isNew := group == 0
	if isNew {
		group = t.arenas[groupArena].alloc(groupHead + groupEntry*len(c.Shards))
	}
	b := t.arenas[groupArena].mut(group)
	binary.LittleEndian.PutUint32(b, slot)
	binary.LittleEndian.PutUint32(b[4:], uint32(c.Length))
	binary.LittleEndian.PutUint32(b[8:], uint32(c.Version))
	b[12], b[13], b[14], b[15] = c.Data, c.Parity, uint8(bits.TrailingZeros32(c.Cell)), c.Matrix
	for i, s := range c.Shards {
		entry := b[groupHead+i*groupEntry:]
		binary.LittleEndian.PutUint32(entry, s.ID.Slot())
		binary.LittleEndian.PutUint64(entry[4:], s.Checksum)
	}
	if isNew {
		t.groups = t.groupTrie().insert(t.groups, uint64(slot)<<indexShift, group)
		t.counts.shards += uint64(len(c.Shards))
	}
}

// newShards gives a chunk without shards one on each node.
func (t *tables) newShards(slot uint32, layout Layout, nodes []proto.NodeID) *Coding {
	coding := &Coding{Layout: layout, Version: proto.Version(t.chunks.get(slot).version)}
	for _, node := range nodes {
		shard := t.chunks.alloc()
		c := t.chunks.mut(shard)
		*c = chunk{
			generation: max(c.generation, t.restore.Generation), inode: chunkShard, indexLow: slot,
			version: uint32(proto.FirstShardVersion), word: chunkLive,
		}
		t.setChain(shard, []proto.NodeID{node})
		coding.Shards = append(coding.Shards, Shard{ID: t.chunkID(shard)})
	}
	t.putGroup(slot, coding)
	return coding
}

// commitShards makes a chunk that is being encoded a coded one, at the next version.
func (t *tables) commitShards(slot uint32, coding *Coding, length uint64, checksums []uint64) {
	coding.Length = length
	for i := range coding.Shards {
		coding.Shards[i].Checksum = checksums[i]
	}
	t.putGroup(slot, coding)
	t.setChain(slot, nil)
	t.chunks.mut(slot).version++
	t.markCoded(coding)
}

func (t *tables) markCoded(coding *Coding) {
	for _, s := range coding.Shards {
		t.chunks.mut(s.ID.Slot()).word |= chunkCommitted
	}
	t.counts.coded++
	t.counts.committedShards += uint64(len(coding.Shards))
}

// freeShards frees the shards of a chunk, if it has any, and appends them to freed. The caller must
// free a coded chunk too, or give it a chain or other shards.
func (t *tables) freeShards(slot uint32, freed []Chunk) []Chunk {
	coding := t.coding(slot)
	if coding == nil {
		return freed
	}
	t.counts.shards -= uint64(len(coding.Shards))
	if t.chunks.get(slot).chainless() {
		t.counts.coded--
		t.counts.committedShards -= uint64(len(coding.Shards))
	}
	for _, s := range coding.Shards {
		freed = append(freed, t.chunkInfo(s.ID.Slot()))
		t.releaseChunk(s.ID.Slot())
	}
	var group ref
	t.groups, group = t.groupTrie().remove(t.groups, uint64(slot)<<indexShift)
	t.arenas[groupArena].release(group)
	return freed
}

// knownNodes reports whether all nodes have registered. One may appear twice.
func (t *tables) knownNodes(nodes ...proto.NodeID) bool {
	for _, node := range nodes {
		if node == 0 || uint64(node) >= uint64(t.nodes.length) {
			return false
		}
	}
	return true
}

// moveShard is SetChain for a shard.
func (c *SetChain) moveShard(t *tables, slot uint32) Result {
	if len(c.Chain) != 1 || !t.knownNodes(c.Chain...) {
		return Result{Kind: proto.Invalid}
	}
	t.chunks.mut(slot).version = uint32(c.To)
	t.setChain(slot, c.Chain)
	return Result{Chunks: []Chunk{t.chunkInfo(slot)}}
}

// Contains reports whether all the chunks stand in a file, shared or not. If any is shared, it may
// visit every chunk of the file once.
func (s *State) Contains(ino proto.InodeID, ids []proto.ChunkID) bool {
	file, kind := s.regularFile(ino)
	if kind != proto.OK {
		return len(ids) == 0
	}
	var shared map[uint32]bool
	for _, id := range ids {
		switch slot, live := s.chunk(id); {
		case !live:
			return false
		case s.holds(file, slot):
		case !s.chunks.get(slot).shared() || s.level < 6:
			return false
		case shared == nil:
			shared = map[uint32]bool{slot: true}
		default:
			shared[slot] = true
		}
	}
	content := s.inodes.get(file).content
	for index := uint64(0); len(shared) > 0 && index <= s.config.LastChunk(); {
		place := s.chunkFrom(content, index)
		if place == 0 {
			break
		}
		c := s.chunks.get(place)
		if index = c.index() + 1; c.reference() {
			delete(shared, c.target())
		}
	}
	return len(shared) == 0
}
