package state

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

func newSnapshotFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 10})
	return f
}

func (f *fixture) snapshot(volume uint32, name string) proto.SnapshotID {
	f.t.Helper()
	id := f.ok(&CreateSnapshot{Volume: volume, Name: name, Now: f.now}).Snapshot
	f.ok(&ReadySnapshot{ID: id})
	return id
}

func (f *fixture) dropSnapshot(id proto.SnapshotID) (freed []Chunk) {
	f.t.Helper()
	f.ok(&DeleteSnapshot{ID: id})
	for f.snapshots.get(id) != nil {
		freed = append(freed, f.ok(&FreeSnapshot{ID: id}).Freed...)
	}
	return freed
}

func (f *fixture) exclusiveBytes(id proto.SnapshotID) uint64 {
	m := NewSnapshotSpace(id)
	for !m.Step(f.State) {
	}
	return m.Bytes
}

func (f *fixture) remove(dir proto.InodeID, name string) {
	f.t.Helper()
	isDir := f.attr(f.lookup(dir, name)).Mode&typeMask == typeDir
	f.ok(&Reap{Inodes: []proto.InodeID{f.ok(&Unlink{Header: f.header(root), Parent: dir, Name: []byte(name), Dir: isDir}).Inode}})
}

func snapshotSamples() []Command {
	return []Command{
		&CreateSnapshot{Volume: 1, Name: "name", UUID: uuid.UUID{2}, Rule: "1h", Now: Time{Sec: 3, Nsec: 4}},
		&ReadySnapshot{ID: 5}, &DeleteSnapshot{ID: 6}, &FreeSnapshot{ID: 7},
	}
}

// withSnapshots has a snapshot in each phase, and each kind of version.
func withSnapshots(t *testing.T) *fixture {
	f := newSnapshotFixture(t)
	dir := f.make(root, top, "dir", typeDir|0o755)
	f.make(root, dir, "link", typeLink)
	file, _ := f.written("file", testChunk+1)
	f.snapshot(0, "ready")
	f.remove(dir, "link")
	f.make(root, dir, "new", typeFile)
	freeing := f.snapshot(0, "freeing")
	f.ok(&SetAttr{Header: f.header(root), Inode: file, Set: SetSize, Size: 1})
	f.ok(&Rename{Header: f.header(root), Parent: top, Name: []byte("dir"), NewParent: top, NewName: []byte("moved")})
	f.ok(&DeleteSnapshot{ID: f.snapshot(0, "deleted")})
	f.ok(&CreateSnapshot{Name: "pending", UUID: uuid.UUID{9}, Rule: "1h", Now: f.now})
	f.ok(&DeleteSnapshot{ID: freeing})
	f.limits.snapshotBatch = 1
	f.ok(&FreeSnapshot{ID: freeing})
	return f
}

func TestSnapshotFormats(t *testing.T) {
	testsize.Exhaustive(t)
	var records []byte
	for _, c := range snapshotSamples() {
		records = fmt.Appendf(records, "%d %x\n", c.Op(), c.Encode(nil))
	}
	golden(t, "testdata/snapshots.golden", records)
	image := checkpointOf(t, withSnapshots(t).State)
	golden(t, "testdata/checkpoint14-snapshots.golden", image)
	for i := checkpointHead; i < len(image); i++ {
		bad := bytes.Clone(image)
		bad[i] ^= 1 << (i % 8)
		reseal(bad)
		tryImage(t, bad)
	}
}

func TestSnapshotCommandsRefuseBadInput(t *testing.T) {
	testsize.Exhaustive(t)
	newFixture(t).want(proto.Invalid, &CreateSnapshot{Name: "early"})
	f := newSnapshotFixture(t)
	for _, name := range []string{"", ".", "..", "a/b", "a\x00", string(make([]byte, 256))} {
		f.want(proto.Invalid, &CreateSnapshot{Name: name})
	}
	f.want(proto.NotFound, &CreateSnapshot{Volume: 1, Name: "a"})
	volume := f.ok(&MakeVolume{Directory: f.make(root, top, "v", typeDir)}).Attr.Volume
	f.make(root, top, "other", typeDir)
	id := f.snapshot(volume, "a")
	f.want(proto.Exists, &CreateSnapshot{Volume: volume, Name: "a"})
	f.want(proto.Invalid, &FreeSnapshot{ID: id})
	f.want(proto.NotFound, &DeleteSnapshot{ID: id + 1})
	f.want(proto.Busy, &Unlink{Parent: top, Name: []byte("v"), Dir: true})
	f.want(proto.Busy, &Rename{Parent: top, Name: []byte("other"), NewParent: top, NewName: []byte("v")})
	f.want(proto.Stale, &Make{Parent: f.SnapshotRoot(f.snapshots.get(id)), Name: []byte("x")})
	for d, want := range map[Diff]proto.Kind{
		{To: id + 1}: proto.NotFound, {From: id + 1, To: id}: proto.NotFound,
		{To: id, Slot: 1 << 31}: proto.Invalid, {To: id, Walking: true, Slot: top.Slot()}: proto.Invalid, // outside the volume
	} {
		if _, kind := d.Step(f.State, volume, nil); kind != want {
			t.Errorf("%+v: %v, want %v", d, kind, want)
		}
	}
	for i := 1; i < MaxVolumeSnapshots; i++ {
		f.ok(&CreateSnapshot{Name: fmt.Sprint(i)})
	}
	f.snapshot(0, "last")
	f.want(proto.NoSpace, &CreateSnapshot{Name: "too many"})
	f.dropSnapshot(id)
	f.remove(top, "v")
}

func TestDeletingASnapshotFreesWhatOnlyItHolds(t *testing.T) {
	f := newSnapshotFixture(t)
	f.written("in both", testChunk)
	f.written("kept", testChunk)
	first := f.snapshot(0, "first")
	_, own := f.written("in the second", testChunk+proto.BlockSize)
	second := f.snapshot(0, "second")
	f.remove(top, "in both")
	f.remove(top, "in the second")
	f.written("in none", 1)
	f.remove(top, "in none")
	if a, b := f.exclusiveBytes(first), f.exclusiveBytes(second); a != 0 || b != testChunk+proto.BlockSize {
		t.Errorf("the snapshots hold %d and %d bytes alone", a, b)
	}
	if freed := f.dropSnapshot(second); !slices.EqualFunc(freed, own, func(a, b Chunk) bool { return a.ID == b.ID }) {
		t.Errorf("freed %+v, want %+v", freed, own)
	}
	if bytes, freed := f.exclusiveBytes(first), f.dropSnapshot(first); bytes != testChunk || len(freed) != 1 {
		t.Errorf("the last snapshot held %d bytes in %+v", bytes, freed)
	}
	if stats := f.Stats(); stats.Chunks != 1 || stats.Versions != 0 {
		t.Errorf("left: %+v", stats)
	}
}

func TestAFrozenCopyDoesNotDecideThePolicyOfALiveChunk(t *testing.T) {
	f := newSnapshotFixture(t)
	file, chunks := f.written("file", 1)
	f.snapshot(0, "s")
	f.ok(&SetAttr{Header: f.header(root), Inode: file, Set: SetMode})
	f.ok(&SetPolicy{Header: f.header(root), Inode: file, Parent: top, Policy: proto.Policy{Replicas: 2, MinReplicas: 1}})
	replicas := func() uint8 {
		live, _ := f.Chunk(chunks[0].ID)
		if loaded, _ := reload(t, f.State).Chunk(chunks[0].ID); loaded.Policy != live.Policy {
			t.Errorf("policy %+v, after a checkpoint %+v", live.Policy, loaded.Policy)
		}
		return live.Policy.Replicas
	}
	if n := replicas(); n != 2 {
		t.Errorf("%d replicas while the file has the chunk", n)
	}
	if f.remove(top, "file"); replicas() != 3 {
		t.Errorf("%d replicas when only the snapshot has it", replicas())
	}
}

func TestASnapshotNeedsTheLengthsOfItsFiles(t *testing.T) {
	f := newSnapshotFixture(t)
	file, _ := f.written("file", 1)
	f.ok(&Commit{Inode: file, Growing: true})
	f.want(proto.Busy, &CreateSnapshot{Name: "s"})
	f.ok(&Commit{Inode: file, Size: 2})
	if a := f.attr(proto.SnapshotInode(file, f.snapshot(0, "s"))); a.Size != 2 {
		t.Errorf("size %d", a.Size)
	}
}

func TestASnapshotKeepsItsPermissions(t *testing.T) {
	f := newSnapshotFixture(t)
	dir := f.make(root, top, "dir", typeDir|0o700)
	f.make(root, dir, "file", typeFile|0o644)
	old := proto.SnapshotInode(dir, f.snapshot(0, "s"))
	f.ok(&SetAttr{Inode: dir, Set: SetMode, Mode: 0o777})
	_, lookup := f.Lookup(old, []byte("file"), alice)
	if list, write := f.Access(old, alice, 4), f.Access(old, root, 2); lookup != proto.Access || list != proto.Access || write != proto.ReadOnly {
		t.Errorf("lookup: %v, list: %v, write: %v", lookup, list, write)
	}
}

func TestARestoreSkipsSnapshotIDs(t *testing.T) {
	f := newSnapshotFixture(t)
	f.snapshot(0, "in the backup")
	backup := reload(t, f.State)
	lost := f.snapshot(0, "after it")
	f.State = backup
	f.ok(&BeginEpoch{Epoch: 5})
	f.ok(&Restore{Epoch: 5, Generation: 9})
	f.State = reload(t, f.State)
	if id := f.snapshot(0, "new"); id <= lost+1000 {
		t.Errorf("snapshot %d follows the lost %d", id, lost)
	}
}

// BenchmarkSnapshots takes, compares and deletes snapshots of 1,000 and 1,000,000 files.
func BenchmarkSnapshots(b *testing.B) {
	for _, files := range []int{1000, 1_000_000} {
		b.Run(fmt.Sprint(files), func(b *testing.B) {
			s := newBulk(files)
			s.Apply(0, &RaiseFeatureLevel{Level: 10})
			b.Run("create", s.benchCreateSnapshot)
			b.Run("diff of 100 renames", func(b *testing.B) {
				s.benchDiff(b, func(i int) Command {
					return &Rename{Parent: s.dir(i), Name: bulkName(i), NewParent: s.dir(i + 1), NewName: bulkName(i + 1), Exchange: true}
				})
			})
			b.Run("diff of 100 writes", func(b *testing.B) {
				s.benchDiff(b, func(i int) Command { return &Commit{Inode: s.inodes[i], Mtime: Time{Sec: int64(s.snapshots.last)}} })
			})
			b.Run("delete after every file has changed", s.benchFreeSnapshot)
		})
	}
}

func (s *bulk) take(b *testing.B) proto.SnapshotID {
	r := s.Apply(0, &CreateSnapshot{Name: fmt.Sprint(s.snapshots.last)})
	if s.Apply(0, &ReadySnapshot{ID: r.Snapshot}).Kind != proto.OK {
		b.Fatal(r.Kind)
	}
	return r.Snapshot
}

func (s *bulk) drop(id proto.SnapshotID) (batches []time.Duration) {
	for s.Apply(0, &DeleteSnapshot{ID: id}); s.snapshots.get(id) != nil; {
		start := time.Now()
		s.Apply(0, &FreeSnapshot{ID: id})
		batches = append(batches, time.Since(start))
	}
	return batches
}

func (s *bulk) benchCreateSnapshot(b *testing.B) {
	for b.Loop() {
		s.drop(s.take(b))
	}
}

func (s *bulk) benchDiff(b *testing.B, change func(file int) Command) {
	from := s.take(b)
	for i := 0; i < s.files; i += s.files / 100 {
		if r := s.Apply(0, change(i)); r.Kind != proto.OK {
			b.Fatal(r.Kind)
		}
	}
	to := s.take(b)
	for b.Loop() {
		d, changes := Diff{From: from, To: to}, 0
		for done := false; !done; {
			done, _ = d.Step(s.State, 0, func(Change) { changes++ })
		}
		b.ReportMetric(float64(changes), "changes")
	}
	s.drop(from)
	s.drop(to)
}

func (s *bulk) benchFreeSnapshot(b *testing.B) {
	var batches []time.Duration
	for b.Loop() {
		b.StopTimer()
		id := s.take(b)
		for _, ino := range s.inodes {
			s.Apply(0, &SetAttr{Inode: ino, Set: SetMode, Mode: 0o600})
		}
		b.StartTimer()
		batches = append(batches, s.drop(id)...)
	}
	slices.Sort(batches)
	b.ReportMetric(batches[len(batches)/2].Seconds()*1000, "median-batch-ms")
	b.ReportMetric(batches[len(batches)-1].Seconds()*1000, "longest-batch-ms")
}
