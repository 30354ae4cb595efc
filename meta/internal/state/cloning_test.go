package state

import (
	"testing"

	"github.com/distrifs/distrifs/proto"
)

// cloneFirstChunk takes a snapshot, and replaces a file's first chunk by a clone.
func (f *fixture) cloneFirstChunk(ino proto.InodeID, snapshot string) proto.ChunkID {
	f.t.Helper()
	id, _ := f.beginClone(ino, snapshot)
	f.ok(&TakeClone{Clone: id})
	return id
}

// followed returns what a commit of a chunk names after FollowClones, or 0 if that has not changed it.
func followed(s *State, ino proto.InodeID, id proto.ChunkID) proto.ChunkID {
	if c := (&Commit{Inode: ino, Chunks: []proto.ChunkID{id}}); FollowClones(s, c) {
		return c.Chunks[0]
	}
	return 0
}

func TestACommitFollowsClonesButNoTruncation(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: storedCloningsLevel})
	ino, chunks := f.written("f", testChunk)
	other, _ := f.written("other", testChunk)
	f.cloneFirstChunk(ino, "first")
	last := f.cloneFirstChunk(ino, "second")
	f.dropSnapshot(1)
	golden(t, "testdata/checkpoint19-clonings.golden", checkpointOf(t, f.State))
	loaded := reload(t, f.State)
	if got := followed(loaded, ino, chunks[0].ID); got != last {
		t.Errorf("the original leads to %v, want %v", got, last)
	}
	if got := followed(loaded, other, chunks[0].ID); got != 0 {
		t.Errorf("in another file, the original leads to %v", got)
	}

	f.ok(&SetAttr{Header: f.header(root), Inode: ino, Set: SetSize})
	fresh := f.ok(&AssignChunks{Header: f.header(root), Inode: ino, Chains: [][]proto.NodeID{abc}}).Chunks[0].ID
	f.ok(&Commit{Header: f.header(root), Inode: ino, Size: testChunk, Chunks: []proto.ChunkID{fresh}})
	f.cloneFirstChunk(ino, "third")
	if got := followed(f.State, ino, chunks[0].ID); got != 0 {
		t.Errorf("after a truncation, the original leads to %v", got)
	}
}

// Masters that have restarted at different times must agree once the feature level is raised.
func TestCloningsOfALowerLevelStayOutOfCheckpoints(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: storedCloningsLevel - 1})
	ino, chunks := f.written("f", testChunk)
	clone := f.cloneFirstChunk(ino, "first")
	f.ok(&RaiseFeatureLevel{Level: storedCloningsLevel})
	if got := followed(f.State, ino, chunks[0].ID); got != clone {
		t.Errorf("the original leads to %v, want %v", got, clone)
	}
	if stored := reload(t, f.State).clonings; len(stored) != 0 {
		t.Errorf("the checkpoint has %v", stored)
	}
}

func TestOnlyTheLatestCloningsAreKept(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: storedCloningsLevel})
	for id := range proto.ChunkID(maxClonings + 1) {
		f.noteCloning(top, id+1, id+2)
	}
	if kept := reload(t, f.State).clonings; len(kept) != maxClonings || kept[0].original != 2 {
		t.Errorf("%d are kept, from %v on", len(kept), kept[0])
	}
}
