package state

import (
	"encoding/hex"
	"reflect"
	"testing"

	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/proto"
)

// beginClone takes a snapshot, and assigns the clone of a file's first chunk.
func (f *fixture) beginClone(ino proto.InodeID, snapshot string) (proto.ChunkID, clonetag.Tag) {
	f.t.Helper()
	f.snapshot(0, snapshot)
	id := f.ok(&AssignChunks{Header: f.header(root), Inode: ino, Chains: [][]proto.NodeID{abc}}).Chunks[0].ID
	return id, f.TagOf(id)
}

func (f *fixture) beginRestore(start uint64) {
	f.t.Helper()
	epoch := f.config.Epoch.Skip(start, 0)
	f.ok(&BeginEpoch{Epoch: epoch})
	f.ok(&Restore{Epoch: epoch, Generation: f.restore.Generation + 100, Pending: true})
}

// withClone has a file whose chunk is a clone. The snapshot 1 keeps the original.
func withClone(t *testing.T) (f *fixture, id proto.ChunkID, tag clonetag.Tag) {
	f = newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 12})
	ino, _ := f.written("f", testChunk)
	id, tag = f.beginClone(ino, "first")
	f.ok(&TakeClone{Clone: id})
	return f, id, tag
}

func TestGoldenCloneTags(t *testing.T) {
	f, id, tag := withClone(t)
	f.beginRestore(1 << 40)
	tag.Serial += 6
	c := &AdoptClone{Tag: tag, Replaces: id, Version: 5, Chain: abc}
	op, payload := Record(c)
	if got, err := Decode(op, payload); err != nil || !reflect.DeepEqual(got, c) {
		t.Errorf("it came back as %+v, %v", got, err)
	}
	golden(t, "testdata/clonetags.golden", append(hex.AppendEncode(nil, append([]byte{byte(op)}, payload...)), '\n'))
	adopted := f.ok(c).Chunks[0].ID
	golden(t, "testdata/checkpoint16-clonetags.golden", checkpointOf(t, f.State))
	if loaded := reload(t, f.State); loaded.TagOf(adopted) != tag || loaded.Tagged(tag) != adopted || loaded.tags.restored != 1 {
		t.Errorf("a checkpoint has the tag %v and %+v", loaded.TagOf(adopted), loaded.tags)
	}
}

func TestTagsLastAsLongAsTheirChunks(t *testing.T) {
	f, id, tag := withClone(t)
	if want := (clonetag.Tag{Inode: f.lookup(top, "f"), Serial: 1}); tag != want || f.Tagged(tag) != id {
		t.Errorf("the tag is %v, want %v", tag, want)
	}
	next, nextTag := f.beginClone(tag.Inode, "second")
	if f.Tagged(nextTag) != 0 || len(reload(t, f.State).UnfinishedClones()) != 1 {
		t.Error("an unfinished clone counts as committed")
	}
	f.ok(&TakeClone{Clone: next})
	f.dropSnapshot(2)
	if f.Tagged(tag) != 0 || f.Tagged(nextTag) != next || nextTag.Serial != 2 {
		t.Errorf("%v is found as %v, and %v as %v", tag, f.Tagged(tag), nextTag, f.Tagged(nextTag))
	}
	reload(t, f.State)

	old := newSnapshotFixture(t)
	ino, _ := old.written("f", testChunk)
	if _, tag := old.beginClone(ino, "s"); !tag.IsZero() {
		t.Errorf("the tag %v below level 12", tag)
	}
}

func TestOnlyAClonesOwnPlaceAdoptsIt(t *testing.T) {
	f, id, tag := withClone(t)
	other, chunks := f.written("other", testChunk)
	newer := clonetag.Tag{Inode: tag.Inode, Serial: 9}
	adopt := func(tag clonetag.Tag, replaces proto.ChunkID) *AdoptClone {
		return &AdoptClone{Tag: tag, Replaces: replaces, Version: 1, Chain: abc}
	}
	f.want(proto.Invalid, adopt(newer, id)) // without a restore
	dropped, older := f.beginClone(other, "second")
	f.ok(&DropAssigned{Inode: other, Chunks: []proto.ChunkID{dropped}})
	f.beginRestore(1 << 40)

	f.want(proto.Invalid, adopt(older, chunks[0].ID))
	f.want(proto.Invalid, adopt(tag, id))
	f.want(proto.Invalid, adopt(newer, chunks[0].ID))
	for _, wrong := range []clonetag.Tag{
		{Inode: tag.Inode + 1<<32, Serial: 9}, // a later file in the same slot
		{Inode: tag.Inode, Index: 1, Serial: 9},
		{Inode: tag.Inode, Index: 1 << 63, Serial: 9},
		{Inode: top, Serial: 9},
		{Inode: tag.Inode, Serial: 1 << 63},
	} {
		f.want(proto.Invalid, adopt(wrong, id))
	}
	f.want(proto.Invalid, &AdoptClone{Tag: newer, Replaces: id, Chain: abc})
	f.want(proto.Invalid, &AdoptClone{Tag: newer, Replaces: id, Version: 1})

	adopted := f.ok(adopt(newer, id)).Chunks[0]
	if kept := f.chunksOf(proto.SnapshotInode(tag.Inode, 2)); kept[0].ID != id || adopted.Shared() || adopted.ID.Generation() < 100 {
		t.Errorf("the snapshot has %v, and the file %+v", kept[0].ID, adopted)
	}
	newer.Serial--
	f.want(proto.Invalid, adopt(newer, adopted.ID))
	reload(t, f.State)
}

func TestACloneThatTheBackupHasBegunIsAdopted(t *testing.T) {
	f, id, tag := withClone(t)
	begun, tag := f.beginClone(tag.Inode, "second")
	f.beginRestore(1 << 40)
	adopted := f.ok(&AdoptClone{Tag: tag, Replaces: id, Version: 1, Chain: abc}).Chunks[0].ID
	if f.Fate(begun) != Freed || f.Tagged(tag) != adopted {
		t.Errorf("the tag leads to %v, want %v", f.Tagged(tag), adopted)
	}
	reload(t, f.State)
}

func TestASecondRestoreIgnoresTheClonesThatTheFirstGaveUp(t *testing.T) {
	f, _, tag := withClone(t)
	f.beginRestore(1 << 40)
	f.ok(&Restore{Epoch: f.restore.Epoch, Generation: f.restore.Generation})
	since := firstSerialAfter(f.restore.Epoch)
	f.beginRestore(1<<40 + 1)
	for serial, want := range map[uint64]bool{9: false, since: true} {
		if _, ok := f.ReplacedBy(clonetag.Tag{Inode: tag.Inode, Serial: serial}); ok != want {
			t.Errorf("serial number %d is adopted: %v", serial, ok)
		}
	}
}
