package state

import (
	"encoding/hex"
	"reflect"
	"testing"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

func unsyncedSamples() []Command {
	return []Command{
		&Commit{Inode: 2, Size: 3, Chunks: []proto.ChunkID{4}, Sync: CommitSync{Tracked: true, Unsynced: true, Size: 5}},
		&Commit{Inode: 2, Growing: true, Exact: true, Written: blockset.Of(blockset.Run{Start: 1, End: 2}),
			Sync: CommitSync{Tracked: true, FollowsSync: true, Size: 5, Change: 6}},
		&Commit{Inode: 2, Chunks: []proto.ChunkID{4, 5}, Sync: CommitSync{Tracked: true, Unsynced: true}, WrittenAt: []uint32{6, 0}},
		&MarkSynced{Files: []SyncedFile{{2, 3, 4}}},
		&DiscardUnsynced{Inode: 2, Missing: []proto.ChunkID{3}, Now: Time{4, 5}},
		&SetOldClients{Present: true},
	}
}

// unsyncedFixture has a file with 100 synced bytes, which two chunks of unsynced data follow.
func unsyncedFixture(t *testing.T) (f *fixture, file proto.InodeID, chunks []Chunk) {
	f = newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: SyncTrackingLevel})
	file, _ = f.written("log", 100)
	chunks = f.ok(&AssignChunks{Header: f.header(root), Inode: file, Chains: [][]proto.NodeID{abc, abc}}).Chunks
	f.ok(&Commit{Header: f.header(root), Inode: file, Size: 2 * testChunk, Chunks: []proto.ChunkID{chunks[0].ID, chunks[1].ID},
		Sync: CommitSync{Tracked: true, Unsynced: true}})
	return f, file, chunks
}

func TestGoldenUnsynced(t *testing.T) {
	var records []byte
	for _, c := range unsyncedSamples() {
		op, payload := Record(c)
		records = append(hex.AppendEncode(records, append([]byte{byte(op)}, payload...)), '\n')
	}
	golden(t, "testdata/unsynced.golden", records)
	f, file, chunks := unsyncedFixture(t)
	f.ok(&DiscardUnsynced{Inode: file, Missing: []proto.ChunkID{chunks[1].ID}, Now: f.now})
	f.ok(&SetOldClients{Present: true})
	golden(t, "testdata/checkpoint19-unsynced.golden", checkpointOf(t, f.State))
	if loaded := reload(t, f.State); !reflect.DeepEqual(loaded.unsynced, f.unsynced) || loaded.unsynced.chunks != 1 {
		t.Errorf("loaded %+v, want %+v", loaded.unsynced, f.unsynced)
	}
}

func TestWhatAPowerCutDiscards(t *testing.T) {
	for what, c := range map[string]struct {
		before        func(f *fixture, file proto.InodeID)
		aged, missing int // index + 1
		size          uint64
	}{
		"nothing is lost":                  {size: 2 * testChunk},
		"the first chunk has aged":         {aged: 1, size: 100},
		"the second chunk has aged":        {aged: 2, size: testChunk},
		"the second chunk is missing":      {missing: 2, size: testChunk},
		"the partly synced one is missing": {missing: 1, size: 2 * testChunk},
		"a part was synced": {aged: 1, size: 500, before: func(f *fixture, file proto.InodeID) {
			f.ok(&MarkSynced{Files: []SyncedFile{{Inode: file, Size: 500}}})
		}},
		"all was synced": {aged: 1, missing: 2, size: 2 * testChunk, before: func(f *fixture, file proto.InodeID) {
			f.ok(&MarkSynced{Files: []SyncedFile{{Inode: file, Size: 2 * testChunk}}})
		}},
		"an old client has connected": {aged: 1, missing: 2, size: 2 * testChunk, before: func(f *fixture, _ proto.InodeID) {
			f.ok(&SetOldClients{Present: true})
		}},
		"an old client has committed": {aged: 1, missing: 2, size: 2 * testChunk, before: func(f *fixture, file proto.InodeID) {
			f.ok(&Commit{Header: f.header(root), Inode: file})
		}},
		"it was extended": {aged: 1, size: 3 * testChunk, before: func(f *fixture, file proto.InodeID) {
			f.ok(&SetAttr{Header: f.header(root), Inode: file, Set: SetSize, Size: 3 * testChunk})
		}},
		"the master was restored": {aged: 1, missing: 2, size: 2 * testChunk, before: func(f *fixture, _ proto.InodeID) {
			epoch := f.Config().Epoch + 1<<20
			f.ok(&BeginEpoch{Epoch: epoch})
			f.ok(&Restore{Epoch: epoch})
		}},
	} {
		t.Run(what, func(t *testing.T) {
			f, file, chunks := unsyncedFixture(t)
			if c.before != nil {
				c.before(f, file)
			}
			discard := &DiscardUnsynced{Inode: file, Now: f.now}
			if c.aged > 0 {
				old := chunks[c.aged-1]
				f.ok(&SetChain{Chunk: old.ID, From: old.Version, To: old.Version.NextAge(), Chain: abc})
			}
			if c.missing > 0 {
				discard.Missing = []proto.ChunkID{chunks[c.missing-1].ID}
			}
			f.ok(discard)
			if attr, _ := reload(t, f.State).Attr(file); attr.Size != c.size {
				t.Errorf("the size is %d, want %d", attr.Size, c.size)
			}
			if gone := f.Fate(chunks[1].ID) == Freed; gone != (c.size <= testChunk) || gone != UnsyncedOf(f.State).Discarded(chunks[1].ID) {
				t.Errorf("the second chunk is freed: %v; discarded are %v", gone, f.unsynced.discarded)
			}
		})
	}
}

func TestUnsyncedFileInTheTrashIsShortened(t *testing.T) {
	f, file, chunks := unsyncedFixture(t)
	f.ok(&SetTrash{TrashSetting: TrashSetting{Keep: MaxTrashKeep}})
	f.ok(&Unlink{Header: f.header(root), Parent: top, Name: []byte("log")})
	f.ok(&Reap{Inodes: []proto.InodeID{file}})
	f.ok(&DiscardUnsynced{Inode: file, Missing: []proto.ChunkID{chunks[1].ID}, Now: f.now})
	if loaded := reload(t, f.State); loaded.Fate(chunks[0].ID) != Live || loaded.Fate(chunks[1].ID) != Freed || !loaded.trash.isKept(file.Slot()) {
		t.Error("the trash must keep the file, with only its first chunk")
	}
}

// A mirror must not take a discard for a program's change, and a returning writer must not miss it.
func TestADiscardCountsAsARecoveryAndAsAChange(t *testing.T) {
	f, file, chunks := unsyncedFixture(t)
	f.ok(&RaiseFeatureLevel{Level: exactSyncLevel})
	slot, _ := f.inode(file)
	before := f.change(slot)
	f.ok(&DiscardUnsynced{Inode: file, Missing: []proto.ChunkID{chunks[1].ID}, Now: f.now})
	if s := reload(t, f.State); !s.inSet(s.recovered, slot) || s.Unchanged(file, before) {
		t.Errorf("recovered: %v, unchanged: %v", s.inSet(s.recovered, slot), s.Unchanged(file, before))
	}
}
