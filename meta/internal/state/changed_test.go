package state

import (
	"bytes"
	"encoding/hex"
	"testing"

	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/proto"
)

func (f *fixture) isFirstChanged(ino proto.InodeID) (changed bool) {
	f.FileChunks(ino, 0, 1, func(c Chunk) bool {
		changed = c.Changed
		return false
	})
	return changed
}

func TestMarkSparesTheShorterFilesOfAChunk(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: ChangesLevel})
	ino, written := f.written("f", testChunk)
	chunks := []proto.ChunkID{written[0].ID}
	f.snapshot(0, "long")
	f.ok(&SetAttr{Header: f.header(root), Inode: ino, Set: SetSize, Size: 100})
	f.beginRestore(1 << 40)
	mark := &MarkChanged{Chunks: []ChangedChunk{{chunks[0], 100}}}
	f.ok(mark)
	op, payload := Record(mark)
	golden(t, "testdata/changed.golden", append(hex.AppendEncode(nil, append([]byte{byte(op)}, payload...)), '\n'))
	golden(t, "testdata/checkpoint20-changed.golden", checkpointOf(t, f.State))

	f.State = reload(t, f.State)
	kept := proto.SnapshotInode(ino, 1)
	if c, _ := f.Chunk(chunks[0]); !c.Changed || !f.isFirstChanged(kept) || f.isFirstChanged(ino) {
		t.Errorf("changed: the chunk %v, in the snapshot %v, in the file %v", c.Changed, f.isFirstChanged(kept), f.isFirstChanged(ino))
	}
	f.ok(&MarkChanged{Chunks: []ChangedChunk{{chunks[0], 99}, {chunks[0], 200}}})
	if !f.isFirstChanged(ino) {
		t.Error("a mark has come to cover less")
	}
	if f.ok(&AcceptChanged{Chunks: chunks}); f.isFirstChanged(kept) {
		t.Error("an accepted chunk is marked")
	}
	f.ok(mark)
	f.dropSnapshot(1)
	f.ok(&SetAttr{Header: f.header(root), Inode: ino, Set: SetSize})
	if reload(t, f.State).changed.root != 0 {
		t.Error("a mark outlives its chunk")
	}
}

func TestCutoffsOfSuccessiveRestores(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: ChangesLevel})
	var stored bytes.Buffer
	backup := f.Snapshot()
	backup.MarkAsBackup(7)
	_, err := backup.WriteTo(&stored)
	if err == nil {
		f.State, err = Load(&stored)
	}
	if err != nil {
		t.Fatal(err)
	}
	f.beginRestore(1 << 40)
	first := f.restore.Epoch
	if ChangesOf(f.State).Cutoff() != (Cutoff{Since: 7}) || ChangesOf(f.State).Stamp() < changes.StampAt(first, 0) {
		t.Errorf("after a backup: %+v at stamp %d", ChangesOf(f.State).Cutoff(), ChangesOf(f.State).Stamp())
	}
	f.ok(&Restore{Epoch: first, Generation: f.restore.Generation})
	f.beginRestore(1 << 41)
	if c := ChangesOf(f.State).Cutoff(); c.Since <= changes.StampAt(first, c.Index) || c.Oldest != 7 || c.Previous != first {
		t.Errorf("after a directory: %+v", c)
	}
}
