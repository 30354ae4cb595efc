package state

import (
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func (f *fixture) announced(level proto.FeatureLevel) (proto.InodeID, proto.ChunkID) {
	f.t.Helper()
	f.ok(&RaiseFeatureLevel{Level: level})
	ino := f.make(root, top, "f", typeFile|0o644)
	chunk := f.ok(&AssignChunks{Header: f.header(root), Inode: ino, Chains: [][]proto.NodeID{abc}}).Chunks[0].ID
	f.ok(&Commit{Header: f.header(root), Inode: ino, Mtime: Time{Sec: 77}, Growing: true})
	return ino, chunk
}

func TestAnnouncedChunkIsRecoveredAsUnsynced(t *testing.T) {
	f := newFixture(t)
	ino, chunk := f.announced(16)
	golden(t, "testdata/checkpoint19-announced.golden", checkpointOf(t, f.State))
	if c, _ := reload(t, f.State).Growing(ino); c.ID != chunk {
		t.Fatalf("a checkpoint has announced chunk %v, want %v", c.ID, chunk)
	}
	attr := f.ok(&RecoverLength{Inode: ino, Size: 100, Now: Time{Sec: 99}}).Attr
	c, _ := f.Chunk(chunk)
	if _, unsynced := UnsyncedOf(f.State).File(ino); attr.Size != 100 || attr.Mtime.Sec != 77 || !c.Committed || !unsynced {
		t.Errorf("recovered %+v; committed: %v; unsynced: %v", attr, c.Committed, unsynced)
	}
}

func TestAnnouncementEnds(t *testing.T) {
	for what, end := range map[string]func(*fixture, proto.InodeID, proto.ChunkID) Command{
		"nothing was found": func(_ *fixture, ino proto.InodeID, _ proto.ChunkID) Command { return &RecoverLength{Inode: ino} },
		"the chunk is dropped": func(_ *fixture, ino proto.InodeID, chunk proto.ChunkID) Command {
			return &DropAssigned{Inode: ino, Chunks: []proto.ChunkID{chunk}}
		},
		"the file is emptied": func(f *fixture, ino proto.InodeID, _ proto.ChunkID) Command {
			return &SetAttr{Header: f.header(root), Inode: ino, Set: SetSize}
		},
	} {
		f := newFixture(t)
		ino, chunk := f.announced(16)
		f.ok(end(f, ino, chunk))
		if c, _ := f.Chunk(chunk); c.Committed || len(TransientsOf(reload(t, f.State)).Announced()) > 0 {
			t.Errorf("after %s, the chunk is committed or still announced", what)
		}
	}
}

func TestAnnouncementNeedsItsLevel(t *testing.T) {
	f := newFixture(t)
	if f.announced(15); len(TransientsOf(f.State).Announced()) > 0 {
		t.Error("an older master could not load this state")
	}
}
