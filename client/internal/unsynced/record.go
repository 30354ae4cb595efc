package unsynced

import (
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// Record is the entry in the store for a chunk that an open file has yet to sync itself. Such a
// chunk is not in the Table, but it is in that of a successor. The zero value is no entry.
type Record struct {
	ref     succession.Ref
	chunk   proto.ChunkID
	version proto.Version
}

// Keep mirrors the table in records, and takes over those of a predecessor, which have no chains. It
// precedes all other calls.
func (t *Table) Keep(records *succession.Table) {
	t.records = records
	for r, ino := range records.All() {
		c := Chunk{Inode: proto.InodeID(ino), Index: records.Get(r, succession.UnsyncedIndex), record: r}
		c.Chunk = proto.ChunkID(records.Get(r, succession.UnsyncedChunk))
		c.Version = proto.Version(records.Get(r, succession.UnsyncedVersion))
		if c.Chunk == 0 {
			t.failure, t.failureRecord = proto.E(proto.IO, "sync", "closed files", "it failed before the mount restarted"), r
			continue
		}
		t.inherit(c, records.Get(r, succession.UnsyncedShared) != 0)
	}
}

// inherit adds a recorded chunk. One that was closed and written again has two records, of which
// the older version reveals more power losses.
func (t *Table) inherit(c Chunk, shared bool) {
	t.Add(c)
	t.edit(c.Inode, func(f *file) {
		k, _ := f.search(c.Chunk)
		kept := &f.chunks[k]
		if f.shared = f.shared || shared; shared {
			t.records.Set(kept.record, succession.UnsyncedShared, 1)
		}
		if kept.record != c.record {
			kept.Version = min(kept.Version, c.Version)
			t.records.Set(kept.record, succession.UnsyncedVersion, uint64(kept.Version))
			t.records.Free(c.record)
		}
	})
}

func (t *Table) addRecord(c Chunk) succession.Ref {
	return t.records.Add(uint64(c.Inode), c.Index, uint64(c.Chunk), uint64(c.Version), 0)
}

// CanRecord reports whether the store has room for r. If not, the caller must sync what it writes.
func (t *Table) CanRecord(r *Record) bool { return r.ref != 0 || !t.records.Crowded() }

// Record makes r describe c.
func (t *Table) Record(r *Record, c Chunk) {
	if r.chunk != c.Chunk || r.version != c.Version {
		old := r.ref
		*r = Record{t.addRecord(c), c.Chunk, c.Version}
		t.records.Free(old)
	}
}

// Erase removes r from the store.
func (t *Table) Erase(r *Record) {
	t.records.Free(r.ref)
	*r = Record{}
}
