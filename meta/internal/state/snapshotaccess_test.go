package state

import (
	"encoding/hex"
	"reflect"
	"testing"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// closedTree has the snapshot 1 of the root, in which /v is a plain directory, and 2 of the volume /v,
// which is closed. /v/gone and its file were removed between them.
type closedTree struct {
	*fixture
	dir, file, gone, outside proto.InodeID
}

func withClosedVolume(t *testing.T) closedTree {
	f := closedTree{fixture: newFixture(t)}
	f.ok(&RaiseFeatureLevel{Level: 12})
	f.dir, f.outside = f.make(root, top, "v", typeDir|0o777), f.make(root, top, "outside", typeFile|0o644)
	f.file, f.gone = f.make(alice, f.dir, "f", typeFile|0o644), f.make(alice, f.dir, "gone", typeDir|0o755)
	f.ok(&ReadySnapshot{ID: f.ok(&CreateSnapshot{Name: "outer"}).Snapshot})
	f.ok(&SetAttr{Header: f.header(alice), Inode: f.file, Set: SetMode, Mode: 0o600})
	f.ok(&Unlink{Header: f.header(alice), Parent: f.dir, Name: []byte("gone"), Dir: true})
	f.ok(&MakeVolume{Directory: f.dir})
	f.ok(&ReadySnapshot{ID: f.ok(&CreateSnapshot{Volume: 1, Name: "own"}).Snapshot})
	f.ok(&SetSnapshotAccess{Volume: 1, Closed: true})
	return f
}

func TestGoldenSnapshotAccess(t *testing.T) {
	c := &SetSnapshotAccess{Volume: 1, Closed: true}
	op, payload := Record(c)
	if got, err := Decode(op, payload); err != nil || !reflect.DeepEqual(got, c) {
		t.Errorf("it came back as %+v, %v", got, err)
	}
	golden(t, "testdata/snapshotaccess.golden", append(hex.AppendEncode(nil, append([]byte{byte(op)}, payload...)), '\n'))
	golden(t, "testdata/checkpoint16-snapshotaccess.golden", checkpointOf(t, withClosedVolume(t).State))

	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 11})
	f.want(proto.Invalid, &SetSnapshotAccess{Closed: true})
}

func TestClosedVolumeAdmitsOnlyRoot(t *testing.T) {
	f := withClosedVolume(t)
	in := proto.SnapshotInode
	closed := []proto.InodeID{proto.SnapshotDirInode(1), in(f.dir, 2), in(f.file, 2), in(f.dir, 1), in(f.file, 1), in(f.gone, 1)}
	privileged := alice
	privileged.Privileges = proto.PrivilegeAccess
	for _, s := range []*State{f.State, reload(t, f.State)} {
		for _, ino := range closed {
			if user, admin := s.Access(ino, privileged, posix.Read), s.Access(ino, root, posix.Read); user != proto.Access || admin != proto.OK {
				t.Errorf("%v: a user gets %v, and root %v", ino, user, admin)
			}
			if !ino.IsSnapshotDir() && !s.Guarded(ino) {
				t.Errorf("%v could be leased", ino)
			}
		}
		if _, kind := s.Lookup(in(f.dir, 1), []byte("f"), alice); kind != proto.Access {
			t.Errorf("a lookup in the enclosing snapshot: %v", kind)
		}
		if ino := in(f.outside, 1); s.Access(ino, alice, posix.Read) != proto.OK || s.Guarded(ino) {
			t.Error("a file outside the volume is closed")
		}
	}
	f.ok(&SetSnapshotAccess{Volume: 1})
	for _, ino := range closed {
		if kind := f.Access(ino, alice, posix.Read); kind != proto.OK || f.Guarded(ino) {
			t.Errorf("%v is still closed: %v", ino, kind)
		}
	}
}
