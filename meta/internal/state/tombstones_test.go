package state

import (
	"bytes"
	"reflect"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func expirySamples(h Header) []Command {
	return []Command{
		&ExpireSession{Session: 5, Now: h.Now, Leased: true, Inodes: []proto.InodeID{1<<32 | 3, 2}},
		&ExpireSession{Session: 6, Now: h.Now, Incomplete: true},
		&DropTombstones{Sessions: []proto.SessionID{5, 1 << 40}},
		&RecoverLength{Inode: 1<<32 | 3, Size: 1 << 41, Now: h.Now},
		&AnnounceWrite{Inode: 1<<32 | 3},
	}
}

func newLevel8(t *testing.T) *fixture {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 8})
	return f
}

// growingFile makes a file of 5 bytes that is under construction.
func (f *fixture) growingFile(name string) Attr {
	made := f.ok(&Make{Header: f.header(root), Parent: top, Name: []byte(name), Chain: []proto.NodeID{1, 2, 3}})
	return f.ok(&Commit{Inode: made.Inode, Size: 5, Chunks: []proto.ChunkID{made.Chunks[0].ID}, Growing: true}).Attr
}

func (f *fixture) expire(inodes ...proto.InodeID) proto.SessionID {
	id := f.ok(&OpenSession{}).Session
	f.ok(&ExpireSession{Session: id, Now: f.now, Leased: true, Inodes: inodes})
	return id
}

// atLevel8 has the tombstones of sessions 1 and 2, and a recovered file.
func atLevel8(t *testing.T) *fixture {
	f := newLevel8(t)
	log, id := f.growingFile("log").Inode, f.ok(&OpenSession{Client: "leased"}).Session
	f.ok(&BindSession{Session: id, Identity: 77})
	streamed := Header{Origin: Origin{Session: id, Slot: StreamSlot, Sequence: 1}, Now: f.now}
	f.ok(&SetAttr{Header: streamed, Inode: top, Set: SetMode, Mode: 0o777})
	f.ok(&ExpireSession{Session: id, Now: f.now, Leased: true, Inodes: []proto.InodeID{log, top, log}})
	f.ok(&ExpireSession{Session: f.ok(&OpenSession{Client: "absent"}).Session, Now: f.now, Incomplete: true})
	f.ok(&RecoverLength{Inode: log, Size: 9, Now: f.now})
	return f
}

func TestTombstonesSurviveACheckpoint(t *testing.T) {
	f := atLevel8(t)
	image, log := checkpointOf(t, f.State), f.lookup(top, "log")
	golden(t, "testdata/checkpoint12.golden", image)
	want := []*Tombstone{
		{Session: 1, Identity: 77, Applied: 1, At: f.now.Sec, Inodes: []ExpiredInode{{top, 3}, {log, 2}}},
		{Session: 2, At: f.now.Sec, Incomplete: true},
	}
	for _, s := range []*State{f.State, reload(t, f.State)} {
		if got := s.Tombstones(); !reflect.DeepEqual(got, want) || len(s.Sessions()) > 0 || !s.Unchanged(log, 2) {
			t.Errorf("tombstones %+v and %+v, sessions %v, unchanged %v", got[0], got[1], s.Sessions(), s.Unchanged(log, 2))
		}
	}
	for i := len(image) - 160; i < len(image); i++ { // the new sections, under right checksums
		damaged := slices.Clone(image)
		damaged[i] ^= 1 << (i % 3)
		reseal(damaged)
		tryImage(t, damaged)
	}
}

// Release 0.2.0 must be able to read everything that is written at level 7.
func TestExpiryCommandsNeedLevel8(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 7})
	for _, c := range expirySamples(Header{}) {
		f.want(proto.Invalid, c)
	}
	if format := checkpointOf(t, f.State)[len(checkpointMagic)]; format != 11 {
		t.Errorf("level 7 writes format %d, which prevents a rollback", format)
	}
}

func TestOnlyALengthRecoveryLeavesAFileUnchanged(t *testing.T) {
	for name, change := range map[string]func(proto.InodeID) Command{
		"announcement": func(ino proto.InodeID) Command { return &AnnounceWrite{Inode: ino} },
		"commit":       func(ino proto.InodeID) Command { return &Commit{Inode: ino} },
		"chmod":        func(ino proto.InodeID) Command { return &SetAttr{Inode: ino, Set: SetMode} },
	} {
		f := newLevel8(t)
		before := f.growingFile("log")
		ino := before.Inode
		for range 2 { // the second does nothing
			f.ok(&RecoverLength{Inode: ino, Size: 9, Now: f.now})
		}
		after, _ := f.Attr(ino)
		if after.Size != 9 || after.Mtime != f.now || after.Change != before.Change+1 || !f.Unchanged(ino, before.Change) {
			t.Fatalf("recovered from %+v to %+v", before, after)
		}
		if f.ok(change(ino)); f.Unchanged(ino, before.Change) || f.Unchanged(ino, after.Change) {
			t.Errorf("unchanged after a %s", name)
		}
	}
}

func TestReapedFileLeavesNoRecoveryMark(t *testing.T) {
	f := newLevel8(t)
	ino := f.growingFile("log").Inode
	f.ok(&Unlink{Parent: top, Name: []byte("log")})
	f.ok(&RecoverLength{Inode: ino, Size: 9})
	f.ok(&Reap{Inodes: []proto.InodeID{ino}})
	reload(t, f.State)
}

func TestTombstonesAreBounded(t *testing.T) {
	f := newLevel8(t)
	f.limits.tombstones, f.limits.tombstoneInodes = 2, 3
	first := f.expire(1, 2)
	f.want(proto.SessionExpired, &ExpireSession{Session: first})
	second := f.expire(3, 4)
	if got := f.Tombstones()[1]; len(got.Inodes) != 1 || !got.Incomplete {
		t.Errorf("beyond the limit of inodes: %+v", got)
	}
	want, snapshot := checkpointOf(t, f.State), f.Snapshot()
	third := f.expire(5, 6)
	if got := f.Tombstones(); len(got) != 2 || got[0].Session != second || got[1].Incomplete {
		t.Errorf("beyond the limit of tombstones: %+v, %+v", got[0], got[1])
	}
	if f.ok(&DropTombstones{Sessions: []proto.SessionID{third, first, second}}); len(f.Tombstones())+f.tombstoneInodes != 0 {
		t.Errorf("%d tombstones with %d inodes are left", len(f.Tombstones()), f.tombstoneInodes)
	}
	var written bytes.Buffer
	if _, err := snapshot.WriteTo(&written); err != nil || !bytes.Equal(written.Bytes(), want) {
		t.Errorf("a snapshot changed: %v", err)
	}
}
