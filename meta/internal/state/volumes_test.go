package state

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

func atLevel5(t *testing.T) *fixture {
	f := atLevel4(t)
	outer := f.make(root, top, "outer", typeDir|0o777)
	inner := f.make(root, outer, "inner", typeDir|0o777)
	f.make(root, inner, "file", typeFile|0o644)
	commands := []Command{
		&PutRecords{Records: []KeyValue{{"b", []byte("2")}, {"a", []byte("1")}}},
		&BindSession{Session: f.Sessions()[1].ID, Identity: 77},
		&MakeVolume{Directory: inner},
		&MakeVolume{Directory: outer},
		&Reserve{Header: f.header(root.Squash()), Chains: [][]proto.NodeID{nil}, Volume: 2},
	}
	for _, c := range commands[:4] {
		f.want(proto.Invalid, c)
	}
	f.ok(&RaiseFeatureLevel{Level: 5})
	for _, c := range commands {
		f.ok(c)
	}
	return f
}

func newLevel5(t *testing.T) *fixture {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 5})
	return f
}

func TestLevel5SurvivesACheckpoint(t *testing.T) {
	f := atLevel5(t)
	image := checkpointOf(t, f.State)
	golden(t, "testdata/checkpoint10.golden", image)
	loaded := reload(t, f.State)
	file := f.lookup(f.lookup(f.lookup(top, "outer"), "inner"), "file")
	_, inOuter := loaded.InVolume(file, 2)
	if attr, _ := loaded.Attr(file); attr.Volume != 1 || !inOuter {
		t.Errorf("the file is in volume %d, within the outer one: %v", attr.Volume, inOuter)
	}
	if got := fmt.Sprintf("%s", maps.Collect(loaded.Records().All())); got != "map[a:1 b:2]" {
		t.Errorf("records: %s", got)
	}
	if got := loaded.SessionIdentity(f.Sessions()[1].ID); got != 77 {
		t.Errorf("identity %d", got)
	}
	for i := len(image) - 100; i < len(image); i++ { // the new sections, under right checksums
		for _, bit := range []byte{1, 2, 0x80} {
			image := slices.Clone(image)
			image[i] ^= bit
			reseal(image)
			tryImage(t, image)
		}
	}
}

func TestRecordsChangeAtomically(t *testing.T) {
	f := newLevel5(t)
	f.ok(&PutRecords{Records: []KeyValue{{"a", []byte("1")}, {"b", []byte("2")}}})
	first := f.Records()
	show := func(r *Records) string { return fmt.Sprintf("%s", maps.Collect(r.All())) }
	f.want(proto.Invalid, &PutRecords{Records: []KeyValue{{Key: "a"}, {"c", make([]byte, MaxRecordValue+1)}}})
	var many []KeyValue
	for i := range MaxRecords {
		many = append(many, KeyValue{fmt.Sprintf("c%06d", i), []byte{1}})
	}
	if f.want(proto.NoSpace, &PutRecords{Records: many}); f.Records() != first {
		t.Error("a refused command replaced the table")
	}
	f.ok(&PutRecords{Records: []KeyValue{{Key: "a"}, {"b", []byte("3")}, {Key: "absent"}}})
	second := f.Records()
	f.ok(&PutRecords{Reset: true, Records: []KeyValue{{"c", []byte("4")}}})
	if got := show(first) + show(second) + show(f.Records()); got != "map[a:1 b:2]map[b:3]map[c:4]" {
		t.Errorf("the versions are %s", got)
	}
}

func TestASessionKeepsItsIdentity(t *testing.T) {
	f := newLevel5(t)
	id := f.ok(&OpenSession{}).Session
	f.ok(&BindSession{id, 1})
	f.ok(&BindSession{id, 1})
	f.want(proto.NotPermitted, &BindSession{id, 2})
	f.want(proto.SessionExpired, &BindSession{id + 1, 1})
}

func TestAllNamesOfAnInodeAreInOneVolume(t *testing.T) {
	f := newLevel5(t)
	dir := f.make(root, top, "dir", typeDir|0o777)
	sub := f.make(root, dir, "sub", typeDir|0o777)
	file, other := f.make(root, sub, "file", typeFile), f.make(root, top, "other", typeFile)
	link := func(ino, parent proto.InodeID, name string) *Link {
		return &Link{Header: f.header(root), Inode: ino, Parent: parent, Name: []byte(name)}
	}
	rename := func(parent proto.InodeID, name string, to proto.InodeID, newName string) *Rename {
		return &Rename{Header: f.header(root), Parent: parent, Name: []byte(name), NewParent: to, NewName: []byte(newName)}
	}
	unnamed := func(parent proto.InodeID) proto.InodeID {
		return f.ok(&MakeUnnamed{Header: f.header(root), Parent: parent, Mode: 0o600}).Inode
	}
	f.ok(link(file, sub, "file2"))
	f.ok(link(file, top, "stray"))
	f.want(proto.CrossDevice, &MakeVolume{Directory: dir})
	if count, paths := f.LinksOutside(dir, 5); count != 1 || len(paths) != 1 || paths[0][:8] != "sub/file" {
		t.Errorf("%d files have links outside: %q", count, paths)
	}
	f.ok(&Unlink{Header: f.header(root), Parent: top, Name: []byte("stray")})
	f.want(proto.NotEmpty, &MakeVolume{Directory: dir, IfEmpty: true})
	f.want(proto.NotDir, &MakeVolume{Directory: other})
	f.limits.volumeInodes = 2
	f.want(proto.TooBig, &MakeVolume{Directory: dir})
	f.limits.volumeInodes = 3
	older := unnamed(dir)
	for range 2 {
		if got := f.ok(&MakeVolume{Directory: dir}).Attr.Volume; got != 1 {
			t.Errorf("volume %d", got)
		}
	}
	if got := f.ok(&MakeVolume{Directory: top}).Attr.Volume; got != 0 {
		t.Errorf("the root is in volume %d", got)
	}

	f.want(proto.CrossDevice, link(file, top, "out"))
	f.want(proto.CrossDevice, link(other, dir, "in"))
	f.want(proto.CrossDevice, link(unnamed(dir), top, "out"))
	f.want(proto.CrossDevice, rename(dir, "sub", top, "out"))
	f.want(proto.CrossDevice, rename(top, "other", sub, "in"))
	reserved := f.ok(&Reserve{Header: f.header(root), Chains: [][]proto.NodeID{nil}, Volume: 1}).Inodes[0]
	f.want(proto.CrossDevice, &MakeReserved{Make{Header: f.header(root), Parent: top, Name: []byte("out")}, reserved})
	f.want(proto.Invalid, &Reserve{Header: f.header(root), Chains: [][]proto.NodeID{nil}, Volume: 2})

	f.ok(link(older, dir, "older"))
	f.ok(&MakeReserved{Make{Header: f.header(root), Parent: sub, Name: []byte("made")}, reserved})
	f.ok(&SetAttr{Header: f.header(root), Inode: file, Set: SetUID, UID: 7})
	f.ok(rename(sub, "file", dir, "moved"))
	f.ok(rename(top, "dir", top, "renamed"))
	for _, ino := range []proto.InodeID{dir, sub, file, older, reserved, f.make(root, sub, "new", typeFile)} {
		if got := f.attr(ino).Volume; got != 1 {
			t.Errorf("inode %v is in volume %d", ino, got)
		}
	}
	reload(t, f.State)
}

func TestSquashedCommandsDoNothingThatOnlyRootCould(t *testing.T) {
	f := newLevel5(t)
	host := Cred{Privileges: KnownPrivileges}.Squash()
	op, payload := Record(&Link{Header: f.header(host)})
	if c, err := Decode(op, payload); err != nil || !c.(*Link).Cred.IsSquashed() {
		t.Errorf("came back as %+v, %v", c, err)
	}
	roots := f.make(root, top, "roots", typeFile|0o644)
	users := f.make(root, top, "users", typeFile|0o444)
	f.ok(&SetAttr{Header: f.header(root), Inode: users, Set: SetUID, UID: 7})
	for ino, kind := range map[proto.InodeID]proto.Kind{roots: proto.Access, users: proto.OK} {
		f.want(kind, &SetAttr{Header: f.header(host), Inode: ino, Set: SetSize | SetOpened})
		f.want(kind, &Commit{Header: f.header(host), Inode: ino, Size: 1})
	}
	f.want(proto.NotPermitted, &SetAttr{Header: f.header(host), Inode: users, Set: SetUID})
	reserved := f.ok(&Reserve{Header: f.header(host), Chains: [][]proto.NodeID{nil}}).Inodes[0]
	if attr := f.attr(reserved); attr.UID != posix.Nobody || !f.Reserved(reserved) {
		t.Errorf("the reserved inode is %+v", attr)
	}
}

// BenchmarkMakeVolume measures how long the master blocks to export a million files.
func BenchmarkMakeVolume(b *testing.B) {
	for range b.N {
		b.StopTimer()
		s := New()
		s.Apply(0, &Init{Cluster: proto.ClusterID{1}, ChunkSize: 64 << 20, Replicas: 1, MinReplicas: 1})
		s.Apply(0, &RaiseFeatureLevel{Level: 5})
		tree := s.Apply(0, &Make{Parent: top, Name: []byte("tree"), Mode: typeDir}).Inode
		for d := range 1000 {
			dir := s.Apply(0, &Make{Parent: tree, Name: fmt.Append(nil, d), Mode: typeDir}).Inode
			for n := range 1000 {
				s.Apply(0, &Make{Parent: dir, Name: fmt.Append(nil, n)})
			}
		}
		b.StartTimer()
		if r := s.Apply(0, &MakeVolume{Directory: tree}); r.Kind != proto.OK {
			b.Fatal(r.Kind)
		}
	}
}
