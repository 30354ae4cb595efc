package state

import (
	"maps"
	"unsafe"

	"github.com/distrifs/distrifs/proto"
)

// These queries let the leader limit the masters' memory before it logs a command. Apply never reads
// them: they depend on the history of the process, and so differ between masters (L6).

// Typical sizes in bytes, with a share of the tries and maps that index the record.
const (
	entryWeight   = 32
	chunkWeight   = 28
	xattrWeight   = 24 // besides its name and value
	versionWeight = 80
	trashWeight   = 64 // besides its name
	mapEntryBytes = 48 // in a Go map of small keys and values
)

// MemoryUse is what the state takes, in bytes.
type MemoryUse struct {
	// Held counts the records in use, and half of the allocated space that is vacant. Only records of
	// the same kind can use that space, but counting all of it would keep deletions from making room.
	Held uint64
	// Promised is for the attributes that snapshots copy when their inodes are changed or deleted. It
	// counts also while there is no snapshot, or one user's attributes could keep all from taking one.
	Promised uint64
}

// Total is what a limit on growth applies to.
func (u MemoryUse) Total() uint64 { return u.Held + u.Promised }

// used returns the bytes of the records in use.
func (s *slab[T, P]) used() uint64 {
	var r T
	return uint64(s.live) * uint64(unsafe.Sizeof(r))
}

func (t *snapshotTable) used() uint64  { return t.versions.used() }
func (t *sessionTable) used() uint64   { return t.slab.used() + t.slots.used() }
func (t *trashTable) directories() int { return len(t.children) }

// gauge measures the memory of the tables.
type gauge struct{ *tables }

// MemoryUseOf takes constant time.
func MemoryUseOf(s *State) MemoryUse { return gauge{&s.tables}.memoryUse() }

func (t gauge) memoryUse() (u MemoryUse) {
	used := t.inodes.used() + t.colds.used() + t.owners.used() + t.snapshots.used() + t.dirs.used() +
		t.chunks.used() + t.maps.used() + t.sessions.used() + t.nodes.used() +
		uint64(t.arenas.units())<<unitShift
	inMaps := t.trash.directories() + len(t.claims) + 4*len(t.owners.numbers) // an owner has counters too
	a := t.allocated()
	u.Held = (used+a.Inodes+a.Directories+a.Chunks+a.FileMaps+a.Sessions+a.Nodes+a.Arena)/2 + uint64(inMaps)*mapEntryBytes
	u.Promised = t.usage.retained(0).Xattrs
	return u
}

func (t gauge) allocated() Memory {
	return Memory{
		Inodes:      t.inodes.memory() + t.colds.memory() + t.owners.memory() + t.snapshots.memory(),
		Directories: t.dirs.memory(),
		Chunks:      t.chunks.memory(),
		FileMaps:    t.maps.memory(),
		Sessions:    t.sessions.memory(),
		Nodes:       t.nodes.memory(),
		Arena:       t.arenas.memory(),
	}
}

// Growth says how a command bears on memory.
type Growth uint8

// The kinds of growth, in the order in which they are refused.
const (
	Grows     Growth = iota // its caller can take a refusal
	Completes               // it adds chunks for data that a client may have buffered
	Preserves               // it deletes, but a snapshot needs a copy first
	Harmless                // it frees memory, or takes an amount that is bounded otherwise
)

// Demand is what a command asks of the memory.
type Demand struct {
	Growth Growth
	MemoryUse
	UID    uint32 // of its caller, or for new chunks of their file's owner
	Weight uint64 // of that user; 0 for a command of the master's own
}

// DemandOf describes a command before it is logged.
func DemandOf(s *State, c Command) Demand {
	d := Demand{Growth: gauge{&s.tables}.growth(c), MemoryUse: MemoryUseOf(s)}
	if c, ok := c.(clientCommand); ok {
		d.UID = c.cred().UID
		d.Weight = WeightOf(s, d.UID)
	}
	if c, ok := c.(*AssignChunks); ok { // its caller is whoever has the file open
		if slot, ok := s.inode(c.Inode); ok {
			d.UID = s.owner(s.inodes.get(slot)).uid
			d.Weight = WeightOf(s, d.UID)
		}
	}
	return d
}

func (t gauge) growth(c Command) Growth {
	switch c := c.(type) {
	case *Make, *MakeReserved, *MakeUnnamed, *Reserve, *Link, *Untrash, *CopyChunks, *CopyChunksDeferred,
		*MakeVolume, *CreateSnapshot, *Seal, *AssignShards:
		return Grows
	case *AssignChunks:
		return Completes
	case *SetXattr:
		if c.costs(t.tables) != nil {
			return Grows
		}
		return t.ifCopied(c.Inode, Grows)
	case *Rename: // a longer name takes more, and snapshots keep both
		if c.Whiteout || len(c.NewName) > len(c.Name) || t.inSnapshots(c.Parent) || t.inSnapshots(c.NewParent) {
			return Grows
		}
	case *Fallocate: // a small hole splits a run of the block map
		if c.Op() == OpFallocateCounted || c.Length < t.config.ChunkSize {
			return Grows
		}
		return t.ifCopied(c.Inode, Preserves)
	case *SetAttr:
		if c.Set&(SetSize|DropSetIDs|DropCapability) != 0 { // the last two are part of a write
			return t.ifCopied(c.Inode, Preserves)
		}
		return t.ifCopied(c.Inode, Grows)
	case *SetFlags: // they may stand in the way of a deletion
		return t.ifCopied(c.Inode, Preserves)
	case *RemoveXattr:
		return t.ifCopied(c.Inode, Preserves)
	case *Unlink:
		if l, kind := t.locate(c.Parent, c.Name, &c.Cred); kind == proto.OK && l.inode != 0 && t.snapshotted(l.inode) {
			return Preserves
		}
	}
	return Harmless
}

// ifCopied returns Harmless unless a change of the inode makes a frozen copy.
func (t gauge) ifCopied(ino proto.InodeID, g Growth) Growth {
	if slot, ok := t.inode(ino); ok && t.snapshotted(slot) {
		return g
	}
	return Harmless
}

// inSnapshots reports whether any snapshot covers the volume of an inode.
func (t gauge) inSnapshots(ino proto.InodeID) bool {
	slot, ok := t.inode(ino)
	return ok && t.snapshots.newestCovering(t.volume(slot), ^proto.SnapshotID(0)) != 0
}

// weights estimate the memory by user and by volume, with frozen copies and the trash. A volume does
// not include those nested in it. The maps have no zero values.
type weights struct{ users, volumes map[uint32]uint64 }

func newWeights() weights { return weights{map[uint32]uint64{}, map[uint32]uint64{}} }

func (w weights) clone() weights { return weights{maps.Clone(w.users), maps.Clone(w.volumes)} }

// add takes a change, which wraps around if it is negative.
func (w weights) add(p Payer, change uint64) {
	if change != 0 {
		addWeight(w.users, p.UID, change)
		addWeight(w.volumes, p.Volume, change)
	}
}

func addWeight(to map[uint32]uint64, id uint32, change uint64) {
	if sum := to[id] + change; sum == 0 {
		delete(to, id)
	} else {
		to[id] = sum
	}
}

// weigh estimates the memory of an inode without its attributes. It takes all names to be short.
func (t gauge) weigh(slot uint32) uint64 {
	n := t.inodes.get(slot)
	weight := uint64(unsafe.Sizeof(*n))
	switch {
	case n.frozen():
		weight += versionWeight
	case n.isDir():
		weight += uint64(unsafe.Sizeof(directory{})) + entryWeight
	case n.nlink == unnamed:
		return 0 // a reserved inode has no user yet
	default:
		weight += entryWeight * uint64(t.nlink(slot))
	}
	switch n.kind() {
	case typeLink:
		weight += t.size(n)
	case typeFile:
		weight += chunkWeight * uint64(t.committedCount(n.content))
		if leaf := t.findBlockMap(slot); leaf != 0 {
			weight += uint64(t.arenas[blockMapArena].blobLen(t.blockMapBlob(leaf)))
		}
	}
	return weight
}

// charge gives the weight of a trash entry, times 1 or -1, to the user who removed the name.
func (r *trashRecord) charge(sign int) charge {
	return charge{Payer: Payer{Volume: r.volume, UID: r.uid}, weight: uint64(sign * (trashWeight + len(r.name)))}
}

// eachCharge calls fn for each entry.
func (t *trashTable) eachCharge(fn func(charge)) {
	t.inodeTrie().walk(t.byInode, 0, func(entry uint32) bool {
		r := t.record(entry)
		fn(r.charge(1))
		return true
	})
}

func (t retention) countCharge(c charge) { t.usage.count(c) }

// WeightOf estimates the bytes of memory that a user's inodes and trash entries take.
func WeightOf(s *State, uid uint32) uint64 { return s.usage.weightOf(uid) }

func (t *usageTable) weightOf(uid uint32) uint64 { return t.weights.users[uid] }

// Weight is the estimated memory of a user or a volume.
type Weight struct {
	ID    uint32
	Bytes uint64
}

// Heaviest returns the user and the volume that take the most memory. It visits each of them once.
func Heaviest(s *State) (user, volume Weight) { return s.usage.heaviest() }

func (t *usageTable) heaviest() (user, volume Weight) {
	return heaviest(t.weights.users), heaviest(t.weights.volumes)
}

func heaviest(of map[uint32]uint64) (most Weight) {
	for id, bytes := range of {
		if bytes > most.Bytes || bytes == most.Bytes && id < most.ID {
			most = Weight{id, bytes}
		}
	}
	return most
}

// maxTrashVisits bounds one call of ForMemory, which holds off Apply.
const maxTrashVisits = 1 << 14

// ForMemory returns the oldest entries after a sequence that free about so many bytes, among those
// whose inodes belong to users of at least a weight. The search goes on after next; it has ended if
// that is the given sequence.
func (v Trash) ForMemory(after, bytes, minWeight uint64) (ids []TrashID, next uint64) {
	t, visits, freed := &v.s.trash, 0, uint64(0)
	list, next := t.newDropList(), after
	for entry := range t.entries(after, t.within(0)) {
		if visits++; visits > maxTrashVisits || len(list.ids) == MaxTrashBatch || freed >= bytes {
			break
		}
		r := t.record(entry)
		next = r.sequence
		if WeightOf(v.s, v.s.owner(v.s.inodes.get(r.slot)).uid) < minWeight {
			continue
		}
		list.add(&r)
		if freed += r.charge(1).weight; v.s.nlink(r.slot) == 0 {
			freed += v.s.chargeOf(r.slot).weight
		}
	}
	return list.ids, next
}
