package state

import (
	"math"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

// Retained is what a volume keeps beside the data of its files, in bytes before replication. A
// version of a file counts the data that neither a later version nor the file itself has, so data
// that is both in the trash and in a snapshot counts for the trash. As in Usage, a reflinked copy
// counts in full.
type Retained struct {
	Xattrs, Snapshots, Trash uint64
	// Pinned is the part of Trash that cannot give way: data that would count for snapshots instead,
	// and the attributes of directories, which the paths of other entries need.
	Pinned uint64
}

// Evictable returns how much the trash can free for a total.
func (r Retained) Evictable() uint64 { return r.Trash - min(r.Trash, r.Pinned) }

// Sum adds up the parts.
func (r Retained) Sum() uint64 { return r.Xattrs + r.Snapshots + r.Trash }

func (r *Retained) add(other Retained, sign int64) {
	n := uint64(sign)
	*r = Retained{r.Xattrs + n*other.Xattrs, r.Snapshots + n*other.Snapshots, r.Trash + n*other.Trash, r.Pinned + n*other.Pinned}
}

// retention computes Retained from the tables.
type retention struct{ *tables }

// fileData is a regular file or its frozen copy, with its block map decoded.
type fileData struct {
	t       *tables
	content uint32
	blocks  blockset.Set // that count, if they are in a committed chunk
}

// data returns a fileData without chunks for slot 0, a free slot, or another type of inode.
func (t retention) data(slot uint32) fileData {
	if slot == 0 || t.inodes.get(slot).kind() != typeFile {
		return fileData{t: t.tables}
	}
	n := t.inodes.get(slot)
	if t.findBlockMap(slot) != 0 {
		return fileData{t.tables, n.content, t.countedBlocks(slot)}
	}
	return fileData{t.tables, n.content, blockset.Of(blockset.Covering(0, t.size(n)))}
}

// each calls fn with the slot, index and bytes of each committed chunk.
func (f fileData) each(fn func(chunk uint32, index, bytes uint64)) {
	for index := uint64(0); index <= f.t.config.LastChunk(); index++ {
		place := f.t.chunkFrom(f.content, index)
		if place == 0 {
			return
		}
		index = f.t.chunks.get(place).index()
		if chunk := f.t.committedIn(place); chunk != 0 {
			fn(chunk, index, f.bytesAt(index))
		}
	}
}

// committedIn returns the committed chunk in a place, or 0.
func (t *tables) committedIn(place uint32) uint32 {
	if place == 0 {
		return 0
	}
	switch c := t.chunks.get(place); {
	case !c.committed():
		return 0
	case c.reference():
		return c.target()
	}
	return place
}

func (f fileData) bytesAt(index uint64) uint64 {
	return f.blocks.Inside(f.t.config.ChunkBlocks(index)).Count() * proto.BlockSize
}

// bytesOf returns what the file has of a chunk at an index.
func (f fileData) bytesOf(chunk uint32, index uint64) uint64 {
	if f.t.committedIn(f.t.chunkAt(f.content, index)) != chunk {
		return 0
	}
	return f.bytesAt(index)
}

// copyUpTo returns an inode's last version with a frozen copy up to a snapshot, or 0.
func (t *snapshotTable) copyUpTo(slot uint32, upTo proto.SnapshotID) uint32 {
	i := t.lastVersion(slot, 0, upTo)
	for i != 0 && t.version(i).copy == 0 {
		i = t.lastVersion(slot, 0, t.version(i).snapshot-1)
	}
	return i
}

// newestCopy returns the frozen copy that precedes a live inode, or 0.
func (t *snapshotTable) newestCopy(slot uint32) uint32 {
	if i := t.copyUpTo(slot, math.MaxUint32); i != 0 {
		return t.version(i).copy
	}
	return 0
}

// heldBy returns what a version counts. partial reports that its successor has only a part of one
// of its chunks, so that even the successor's growth may change the result.
func (t retention) heldBy(v *version) (held Retained, partial bool) {
	if v.copy == 0 {
		return held, false
	}
	successor := v.slot
	t.snapshots.eachVersion(v.slot, v.snapshot, func(_ uint32, later *version) bool {
		if later.snapshot > v.snapshot && later.copy != 0 {
			successor = later.copy
		}
		return successor == v.slot
	})
	_, names, values := t.xattrTotals(v.copy)
	held.Snapshots = uint64(names + values)
	next, trashed := t.data(successor), successor == v.slot && t.trash.inKept(v.slot)
	t.data(v.copy).each(func(chunk uint32, index, bytes uint64) {
		if t.committedIn(t.chunkAt(next.content, index)) != chunk {
			held.Snapshots += bytes
			return
		}
		shared := min(bytes, next.bytesAt(index))
		held.Snapshots, partial = held.Snapshots+bytes-shared, partial || shared < bytes
		if trashed {
			held.Pinned += shared
		}
	})
	return held, partial
}

// recount brings a version and the counters up to date. i may be 0. It takes time by the chunks of
// the file, so it does not follow a commit that only adds blocks.
func (t retention) recount(i uint32) {
	if i != 0 {
		held, partial := t.heldBy(t.snapshots.version(i))
		t.setHeld(i, held, partial)
	}
}

func (t retention) setHeld(i uint32, held Retained, partial bool) {
	t.usage.count(heldCharge(t.snapshots.version(i), t.snapshots.setHeld(i, held, partial)))
}

func heldCharge(v *version, held Retained) charge {
	return charge{Payer: Payer{Volume: v.volume}, retained: held}
}

// noteChange has a file's newest version counted again when the command ends.
func (t retention) noteChange(slot uint32, lost bool) {
	if t.snapshots.hasVersions() && !t.inodes.get(slot).frozen() {
		t.usage.noteChange(changedFile{slot, lost})
	}
}

// settle ends a command.
func (t retention) settle() {
	t.usage.settle()
	for _, f := range t.usage.takeChanges() {
		if i := t.snapshots.copyUpTo(f.slot, math.MaxUint32); i != 0 && (f.lost || t.snapshots.version(i).partial) {
			t.recount(i)
		}
	}
}

// CopyCost returns what a write to some blocks of a file adds to the snapshots, because it replaces
// chunks that they share with the file.
func (s *State) CopyCost(ino proto.InodeID, blocks blockset.Run) (bytes uint64) {
	slot, kind := s.regularFile(ino)
	if kind != proto.OK || blocks.End <= blocks.Start || !s.snapshots.preserves() {
		return 0
	}
	t, perChunk := retention{&s.tables}, s.config.ChunkSize/proto.BlockSize
	file := t.data(slot)
	older := file
	if !s.snapshotted(slot) {
		older = t.data(s.snapshots.newestCopy(slot))
	}
	for index, last := blocks.Start/perChunk, (blocks.End-1)/perChunk; index <= last; index++ {
		place := s.chunkFrom(file.content, index)
		if place == 0 {
			break
		}
		index = s.chunks.get(place).index()
		if chunk := s.committedIn(place); chunk != 0 && index <= last {
			bytes += min(file.bytesAt(index), older.bytesOf(chunk, index))
		}
	}
	return bytes
}

// quotaFreedWith returns by how much a volume's total falls when a kept inode in it is freed.
func (t retention) quotaFreedWith(slot, volume uint32) uint64 {
	r := t.chargeOf(slot).retained
	if i := t.snapshots.copyUpTo(slot, math.MaxUint32); i != 0 && t.volumes.encloses(volume, t.snapshots.version(i).volume) {
		r.Pinned += t.snapshots.version(i).pinned
	}
	return r.Evictable()
}

// holders returns the chunkservers of a chunk, each of which stores 1/parts of its size.
func (t retention) holders(chunk uint32) (nodes []proto.NodeID, parts uint64) {
	c := t.chunks.get(chunk)
	if c.chainless() {
		coding := t.coding(chunk)
		return coding.Nodes(), uint64(coding.Data)
	}
	return t.appendChain(nil, c), 1
}
