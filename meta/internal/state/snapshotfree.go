package state

import (
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// snapshotBatch bounds one step of a job on a snapshot, in versions, entries and chunks. It is part
// of the meaning of FreeSnapshot in the log.
const snapshotBatch = 1024

// FreeSnapshot frees a bounded part of a deleted snapshot, and at last its record. The data may
// change from the first one on, so no client may hold a lease in the snapshot.
type FreeSnapshot struct{ ID proto.SnapshotID }

func (*FreeSnapshot) Op() Op                     { return OpFreeSnapshot }
func (c *FreeSnapshot) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *FreeSnapshot) fields(f codec) codec     { return f.snapshot(&c.ID) }

func (c *FreeSnapshot) apply(s *State) Result {
	table := &s.snapshots
	switch info := table.get(c.ID); {
	case info == nil:
		return Result{Kind: proto.NotFound}
	case info.Phase < SnapshotDeleted:
		return Result{Kind: proto.Invalid}
	}
	table.advance(c.ID, SnapshotFreeing)
	f := freeing{tables: &s.tables, budget: s.limits.snapshotBatch}
	for f.budget > 0 {
		i := s.snapshots.listedFrom(c.ID, 0)
		if i == 0 {
			at, _ := table.index(c.ID)
			table.ownList()
			table.list = slices.Delete(table.list, at, at+1)
			break
		}
		f.dispose(i)
	}
	return Result{Snapshot: c.ID, Freed: f.freed}
}

// heir returns the newest older snapshot that sees a version, or 0.
func (t *snapshotTable) heir(i uint32) proto.SnapshotID {
	v := t.version(i)
	if older := t.newestCovering(v.volume, v.snapshot-1); older != 0 && t.versionFrom(v.slot, older) == i {
		return older
	}
	return 0
}

// freeing is one FreeSnapshot.
type freeing struct {
	*tables
	budget int
	freed  []Chunk
}

// dispose passes a version to its heir, or frees it. One without an heir never gets one, so it may
// be left partly freed when the budget ends.
func (f *freeing) dispose(i uint32) {
	v := *f.snapshots.version(i)
	if heir := f.snapshots.heir(i); heir != 0 {
		f.snapshots.unlinkVersion(i)
		f.snapshots.versions.mut(i).snapshot = heir
		f.snapshots.linkVersion(i)
		f.budget--
		return
	}
	if v.copy != 0 {
		frozen, counts := f.open(v.copy), retention{f.tables}
		defer counts.recount(f.snapshots.copyUpTo(v.slot, v.snapshot-1))
		if f.passEntries(i); !f.freeChunks(frozen) {
			counts.recount(i)
			return
		}
		counts.setHeld(i, Retained{}, false)
		frozen.releaseContent(nil)
		frozen.releaseSlot()
		f.snapshots.copies--
	}
	f.budget--
	f.snapshots.unlinkVersion(i)
	f.snapshots.versions.release(i)
	if f.snapshots.versionFrom(v.slot, 0) == 0 {
		delete(f.laterNames, v.slot)
	}
	if f.inodes.get(v.slot).mode == 0 {
		f.inodes.live++ // releaseSlot has counted it out once
		f.open(v.slot).releaseSlot()
	}
}

// passEntries moves changed entries to the directory's previous version, unless that has an older
// state of them.
func (f *freeing) passEntries(i uint32) {
	if f.snapshots.version(i).changed == 0 {
		return
	}
	v := f.snapshots.versions.mut(i)
	tr := f.entryTrie(v.slot)
	var previous *version
	if p := f.snapshots.lastVersion(v.slot, 0, v.snapshot-1); p != 0 && f.snapshots.version(p).copy != 0 {
		previous = f.snapshots.versions.mut(p)
	}
	for ; v.changed != 0 && f.budget > 0; f.budget-- {
		entry, cookie := tr.first(v.changed)
		v.changed, _ = tr.remove(v.changed, cookie)
		if previous != nil {
			if _, key := tr.ceil(previous.changed, cookie); key != cookie {
				previous.changed = tr.insert(previous.changed, cookie, entry)
				continue
			}
		}
		tr.release(entry)
	}
}

// freeChunks frees the chunks of a frozen copy, and reports whether any budget is left.
func (f *freeing) freeChunks(frozen editor) bool {
	for ; f.budget > 0 && f.inodes.get(frozen.slot).kind() == typeFile; f.budget-- {
		place := f.chunkFrom(f.inodes.get(frozen.slot).content, 0)
		if place == 0 {
			break
		}
		frozen.detach(f.chunks.get(place).index())
		f.freed = f.freeChunk(place, f.freed)
	}
	return f.budget > 0
}

// SnapshotSpace measures the data that only one snapshot holds, in steps. The result is exact if no
// snapshot is freed and no file is reflinked meanwhile.
type SnapshotSpace struct {
	// Bytes is what deleting the snapshot would free, counted like st_blocks and before replication.
	Bytes uint64

	id    proto.SnapshotID
	slot  uint32
	index uint64                   // of the next chunk in that inode's copy
	seen  map[proto.ChunkID]uint32 // references to reflinked chunks
}

// maxSpaceChunks bounds SnapshotSpace.seen. Further reflinked chunks are taken to be in use.
const maxSpaceChunks = 1 << 20

// NewSnapshotSpace begins a measurement.
func NewSnapshotSpace(id proto.SnapshotID) *SnapshotSpace {
	return &SnapshotSpace{id: id, seen: map[proto.ChunkID]uint32{}}
}

// Step does a bounded part of the work.
func (m *SnapshotSpace) Step(s *State) (done bool) {
	for range s.limits.snapshotBatch {
		i := s.snapshots.listedFrom(m.id, m.slot)
		if i == 0 {
			return true
		}
		v, place := s.snapshots.version(i), uint32(0)
		if v.slot != m.slot {
			m.slot, m.index = v.slot, 0
		}
		if v.copy != 0 && s.inodes.get(v.copy).kind() == typeFile && s.snapshots.heir(i) == 0 && m.index <= s.config.LastChunk() {
			place = s.chunkFrom(s.inodes.get(v.copy).content, m.index)
		}
		if place == 0 {
			m.slot, m.index = m.slot+1, 0
			continue
		}
		c := s.chunks.get(place)
		if m.index = c.index() + 1; m.isLastReference(s, c.target()) {
			m.Bytes += s.bytesInChunk(v.copy, c.index())
		}
	}
	return false
}

// isLastReference counts a reference, and reports whether the chunk has no others that are uncounted.
func (m *SnapshotSpace) isLastReference(s *State, shared uint32) bool {
	c, id := s.chunks.get(shared), s.chunkID(shared)
	if c.references() == 1 || c.sealed() { // a sealed chunk is in other versions of the same file
		return c.references() == 1
	}
	if m.seen[id] > 0 || len(m.seen) < maxSpaceChunks {
		m.seen[id]++
	}
	return m.seen[id] == c.references()
}

func (t *tables) bytesInChunk(slot uint32, index uint64) uint64 {
	if t.findBlockMap(slot) != 0 {
		return t.blocksWithin(slot, t.config.ChunkBlocks(index)).Count() * proto.BlockSize
	}
	size := t.size(t.inodes.get(slot))
	held := min(size-min(size, index*t.config.ChunkSize), t.config.ChunkSize)
	return chunksOf(held, proto.BlockSize) * proto.BlockSize
}

// AddSnapshotsKeeping adds to found the snapshots whose frozen copies have some of the chunks that
// match: for each such copy, the newest that sees it. It visits about count versions and chunks from a
// position on, the first of which is 1, and returns the next position, or 0.
func (s *State) AddSnapshotsKeeping(from uint64, count int, found map[proto.SnapshotID]bool, match func(proto.ChunkID) bool) (next uint64) {
	s.snapshots.versionsByInode().walk(s.snapshots.byInode, from, func(i uint32) bool {
		v := s.snapshots.version(i)
		if count--; count < 0 {
			next = inodeKey(v.slot, v.snapshot)
			return false
		}
		if v.copy == 0 || s.inodes.get(v.copy).kind() != typeFile {
			return true
		}
		for chunk, at := s.committedFrom(v.copy, 0); chunk != 0 && !found[v.snapshot]; chunk, at = s.committedFrom(v.copy, at+1) {
			if count--; match(s.chunkID(chunk)) {
				found[v.snapshot] = true
			}
		}
		return true
	})
	return next
}
