package state

import (
	"encoding/hex"
	"reflect"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func rewriteSamples() []Command {
	return []Command{
		&SetAttr{Inode: 2, Set: SetSize, KeepOld: true, Opener: 3},
		&MarkSynced{Files: []SyncedFile{{2, 3, 4}}, Background: true},
		&RevertRewrite{Inode: 2, Change: 3, Now: Time{4, 5}},
		&CloseRewrites{Session: 2, Inodes: []proto.InodeID{3}},
	}
}

// rewriting is a file of two synced chunks.
type rewriting struct {
	*fixture
	file proto.InodeID
	old  []Chunk
}

const oldSize = testChunk + 100

func newRewriting(t *testing.T) *rewriting {
	f := &rewriting{fixture: newFixture(t)}
	f.ok(&RaiseFeatureLevel{Level: RewriteLevel})
	f.file, f.old = f.written("f", oldSize)
	return f
}

func (f *rewriting) truncate() {
	f.ok(&SetAttr{Header: f.header(root), Inode: f.file, Set: SetSize, KeepOld: true})
}

// write commits an unsynced chunk.
func (f *rewriting) write(index, size uint64) proto.ChunkID {
	id := f.ok(&AssignChunks{Header: f.header(root), Inode: f.file, First: index, Chains: [][]proto.NodeID{abc}}).Chunks[0].ID
	f.ok(&Commit{Header: f.header(root), Inode: f.file, Size: size, Chunks: []proto.ChunkID{id}, Sync: CommitSync{Tracked: true, Unsynced: true}})
	return id
}

// revert goes through a checkpoint before and after.
func (f *rewriting) revert() (done bool) {
	f.State = reload(f.t, f.State)
	w, _ := UnsyncedOf(f.State).Rewrite(f.file)
	done = f.ok(&RevertRewrite{Inode: f.file, Change: w.Change, Now: f.now}).Inode != 0
	f.State = reload(f.t, f.State)
	return done
}

func TestGoldenRewrites(t *testing.T) {
	var records []byte
	for _, c := range rewriteSamples() {
		op, payload := Record(c)
		records = append(hex.AppendEncode(records, append([]byte{byte(op)}, payload...)), '\n')
	}
	golden(t, "testdata/rewrites.golden", records)
	f := newRewriting(t)
	f.truncate()
	f.ok(&AssignChunks{Header: f.header(root), Inode: f.file, Chains: [][]proto.NodeID{abc}})
	golden(t, "testdata/checkpoint20-rewrites.golden", checkpointOf(t, f.State))
	if loaded := reload(t, f.State); !reflect.DeepEqual(loaded.unsynced.rewrites, f.unsynced.rewrites) {
		t.Errorf("loaded %+v, want %+v", loaded.unsynced.rewrites, f.unsynced.rewrites)
	}
}

func TestRevertGivesTheLastSyncedContent(t *testing.T) {
	f := newRewriting(t)
	before, shrinks := f.attr(f.file), f.Shrinks()
	f.truncate()
	if _, used, _ := f.Charge(f.file); used.Bytes != 0 || UnsyncedOf(f.State).KeptBytes() != testChunk+proto.BlockSize || f.Shrinks() != shrinks {
		t.Errorf("the file uses %+v, and %d bytes are kept", used, UnsyncedOf(f.State).KeptBytes())
	}
	first := f.write(0, 10)
	f.truncate()
	second := f.write(0, 20)
	f.snapshot(0, "new")
	if !f.revert() || f.Fate(first) != Freed || !UnsyncedOf(f.State).Discarded(second) {
		t.Error("the unsynced versions must go")
	}
	after := f.attr(f.file)
	if after.Size != oldSize || after.Blocks != before.Blocks || after.Mtime != before.Mtime || !slices.Equal(ids(f.chunksOf(f.file)), ids(f.old)) {
		t.Errorf("the file is %+v, and was %+v", after, before)
	}
	if kept := f.attr(proto.SnapshotInode(f.file, 1)); kept.Size != 20 {
		t.Errorf("the snapshot has changed to %d bytes", kept.Size)
	}
}

func TestRewriteKeepsNoUnsyncedData(t *testing.T) {
	f := newRewriting(t)
	tail := f.write(2, 3*testChunk)
	f.truncate()
	if f.Fate(tail) != Freed || !f.revert() || f.attr(f.file).Size != oldSize {
		t.Errorf("the file is %+v", f.attr(f.file))
	}
}

func TestRewriteInTheTrashIsReverted(t *testing.T) {
	f := newRewriting(t)
	f.ok(&SetTrash{TrashSetting: TrashSetting{Keep: MaxTrashKeep}})
	f.truncate()
	written := f.write(0, 10)
	f.ok(&Unlink{Header: f.header(root), Parent: top, Name: []byte("f")})
	f.ok(&Reap{Inodes: []proto.InodeID{f.file}})
	if !f.revert() || f.Fate(written) != Freed || f.Fate(f.old[0].ID) != Live || !f.trash.isKept(f.file.Slot()) {
		t.Error("the trash must keep the old content")
	}
}

func TestWhatEndsARewrite(t *testing.T) {
	background := func(f *rewriting, change uint64) {
		f.ok(&MarkSynced{Files: []SyncedFile{{f.file, 10, change}}, Background: true})
	}
	for what, c := range map[string]struct {
		then func(f *rewriting)
		kept bool
	}{
		"a client's sync": {then: func(f *rewriting) { f.ok(&MarkSynced{Files: []SyncedFile{{Inode: f.file}}}) }},
		"a commit after a sync": {then: func(f *rewriting) {
			f.ok(&Commit{Header: f.header(root), Inode: f.file, Sync: CommitSync{Tracked: true, FollowsSync: true}})
		}},
		"a background sync": {then: func(f *rewriting) { background(f, f.attr(f.file).Change) }},
		"one that a commit has overtaken": {kept: true, then: func(f *rewriting) {
			w, _ := UnsyncedOf(f.State).Rewrite(f.file)
			background(f, w.Change)
		}},
		"one that a truncation has overtaken": {kept: true, then: func(f *rewriting) {
			change := f.attr(f.file).Change
			f.truncate()
			background(f, change)
		}},
		"an old client": {then: func(f *rewriting) { f.ok(&SetOldClients{Present: true}) }},
		"a restore":     {then: func(f *rewriting) { f.beginRestore(1 << 40) }},
		"its removal": {then: func(f *rewriting) {
			f.ok(&Unlink{Header: f.header(root), Parent: top, Name: []byte("f")})
			f.ok(&Reap{Inodes: []proto.InodeID{f.file}})
		}},
	} {
		t.Run(what, func(t *testing.T) {
			f := newRewriting(t)
			f.truncate()
			f.write(0, 10)
			c.then(f)
			if live, reverted := f.Fate(f.old[0].ID) == Live, f.revert(); live != c.kept || reverted != c.kept || f.Stats().FrozenCopies != 0 {
				t.Errorf("the old content is live: %v; reverted: %v", live, reverted)
			}
		})
	}
}
