package state

import (
	"cmp"
	"context"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// A survey counts the data of each chunk once, unlike the counters for quotas. A byte belongs to
// the first Holder that needs it, and among reflinked copies to the oldest volume.

// Holder is what data is stored for.
type Holder uint8

// The holders, in order of precedence.
const (
	ByFiles     Holder = iota
	ByTrash            // its files may be in snapshots too
	BySnapshots        // what neither a file nor the trash has
	ByDeleting         // removed files that are open or not yet reaped, deleted snapshots, and what rewrites keep
	holders
)

// Space is the data of a volume and those nested in it.
type Space struct {
	Bytes            [holders]uint64 // before replication
	TrashInSnapshots uint64          // the part of ByTrash that a purge would not free
	Stored           uint64          // on the chunkservers, with replicas, parity and checksums
}

func (s *Space) add(other *Space) {
	for holder, bytes := range other.Bytes {
		s.Bytes[holder] += bytes
	}
	s.TrashInSnapshots, s.Stored = s.TrashInSnapshots+other.TrashInSnapshots, s.Stored+other.Stored
}

// StoredFunc is told that a chunkserver stores so many more bytes for a replica or shard.
type StoredFunc func(node proto.NodeID, id proto.ChunkID, bytes uint64)

type survey struct {
	retention
	ctx     context.Context
	stored  StoredFunc
	volumes map[uint32]*Space // without nested ones

	claimed  []uint32           // by index of a shared chunk: 0, or one more than its counted blocks
	inTrash  map[uint32]portion // by its slot, what the trash was given of it
	deferred []portion          // of reflinked chunks, in the present pass
	chain    []proto.NodeID
}

// portion is what one file has of a chunk.
type portion struct {
	volume, chunk uint32
	bytes         uint64
}

// Survey returns the space of each volume that has data, by id. It visits all inodes and chunks, and
// its result is incomplete if ctx ends. stored may be nil.
func (sn *Snapshot) Survey(ctx context.Context, stored StoredFunc) map[uint32]*Space {
	s := &survey{retention: retention{&sn.tables}, ctx: ctx, stored: stored, volumes: map[uint32]*Space{}, inTrash: map[uint32]portion{}}
	for slot := uint32(1); slot < s.inodes.length; slot = s.inodes.next(slot) {
		if n := s.inodes.get(slot); n.kind() == typeFile && n.content != 0 && (n.nlink == unnamed || s.nlink(slot) > 0) {
			s.file(slot, ByFiles)
		}
	}
	s.endPass(ByFiles)
	s.set(s.trash.keptSet(), ByTrash)
	s.endPass(ByTrash)
	needed := s.snapshots.needed()
	for _, holder := range []Holder{BySnapshots, ByDeleting} {
		s.snapshots.allVersions(func(i uint32, v *version) {
			if v.copy != 0 && needed(i) == (holder == BySnapshots) {
				s.file(v.copy, holder)
			}
		})
		if holder == ByDeleting {
			s.set(s.orphans, holder)
			for _, w := range s.unsynced.rewrites {
				s.file(w.old, holder)
			}
		}
		s.endPass(holder)
	}
	all := map[uint32]*Space{}
	for volume, own := range s.volumes {
		for id := range sn.volumes.outward(volume) {
			spaceIn(all, id).add(own)
		}
	}
	return all
}

func spaceIn(volumes map[uint32]*Space, id uint32) *Space {
	if volumes[id] == nil {
		volumes[id] = new(Space)
	}
	return volumes[id]
}

// set counts a trie of inodes. Those that never had a name count as files.
func (s *survey) set(root uint32, holder Holder) {
	s.inodeTrie().walk(root, 0, func(slot uint32) bool {
		if s.inodes.get(slot).nlink != unnamed {
			s.file(slot, holder)
		}
		return true
	})
}

func (s *survey) file(slot uint32, holder Holder) {
	if s.ctx.Err() != nil {
		return
	}
	volume := s.volume(slot)
	s.data(slot).each(func(chunk uint32, _, bytes uint64) {
		if c := s.chunks.get(chunk); c.references() > 1 && !c.sealed() {
			s.deferred = append(s.deferred, portion{volume, chunk, bytes})
		} else {
			s.claim(portion{volume, chunk, bytes}, holder)
		}
	})
}

func (s *survey) endPass(holder Holder) {
	slices.SortStableFunc(s.deferred, func(a, b portion) int { return cmp.Compare(a.volume, b.volume) })
	for _, p := range s.deferred {
		s.claim(p, holder)
	}
	s.deferred = s.deferred[:0]
}

// claim counts what no other file has had of a chunk so far.
func (s *survey) claim(p portion, holder Holder) {
	var before uint64
	first := true
	if s.chunks.get(p.chunk).references() > 1 {
		if s.claimed == nil {
			s.claimed = make([]uint32, s.chunks.size())
		}
		claimed := &s.claimed[s.chunks.index(p.chunk)]
		if first = *claimed == 0; !first {
			before = uint64(*claimed-1) * proto.BlockSize
		}
		*claimed = uint32(max(before, p.bytes)/proto.BlockSize) + 1
		if trashed, ok := s.inTrash[p.chunk]; ok && holder == BySnapshots {
			spaceIn(s.volumes, trashed.volume).TrashInSnapshots += min(trashed.bytes, p.bytes)
			delete(s.inTrash, p.chunk)
		} else if holder == ByTrash && p.bytes > before {
			s.inTrash[p.chunk] = portion{p.volume, p.chunk, trashed.bytes + p.bytes - before}
		}
	}
	if !first && p.bytes <= before {
		return
	}
	space, c := spaceIn(s.volumes, p.volume), s.chunks.get(p.chunk)
	space.Bytes[holder] += p.bytes - before
	store := func(node proto.NodeID, id proto.ChunkID, bytes uint64) {
		if space.Stored += bytes; s.stored != nil {
			s.stored(node, id, bytes)
		}
	}
	each := replicaBytes(p.bytes)
	if !first {
		each -= replicaBytes(before)
	}
	s.chain = s.appendChain(s.chain[:0], c)
	for _, node := range s.chain {
		store(node, s.chunkID(p.chunk), each)
	}
	if first && c.chainless() { // shards keep their length, however little of them is needed
		coding := s.coding(p.chunk)
		for _, shard := range coding.Shards {
			store(shard.Node, shard.ID, replicaBytes(chunksOf(coding.Length, uint64(coding.Data)*proto.BlockSize)*proto.BlockSize))
		}
	}
}

// replicaBytes estimates the file of a replica with so much data. Unless that fits into one block
// with them, the footer takes a block, and the checksums a thousandth.
func replicaBytes(data uint64) uint64 {
	if data <= proto.BlockSize {
		return proto.BlockSize
	}
	return data + proto.BlockSize + chunksOf(data/1024, proto.BlockSize)*proto.BlockSize
}
