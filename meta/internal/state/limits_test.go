package state

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/cputime"
	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/proto"
)

func TestTheIndexOfAttributesFollowsTheirList(t *testing.T) {
	f, random, want := newSnapshotFixture(t), rand.New(rand.NewPCG(1, 2)), map[string][]byte{}
	file := f.make(root, top, "f", typeFile|0o644)
	check := func(s *State) {
		t.Helper()
		var names, values int
		for name, value := range want {
			names, values = names+len(name), values+len(value)
			if got, kind := s.GetXattr(file, []byte(name), root); kind != proto.OK || !bytes.Equal(got, value) {
				t.Fatalf("%s: %q, %v", name, got, kind)
			}
		}
		listed, _ := s.ListXattr(file, root)
		if !slices.EqualFunc(listed, slices.Sorted(maps.Keys(want)), func(a []byte, b string) bool { return string(a) == b }) {
			t.Fatalf("listed %q", listed)
		}
		if c, n, v := (retention{&s.tables}).xattrTotals(file.Slot()); c != len(want) || n != names || v != values {
			t.Fatalf("%d attributes with %d and %d bytes, want %d with %d and %d", c, n, v, len(want), names, values)
		}
	}
	for step := range 1500 {
		name := fmt.Sprint("user.", random.IntN(3*indexedXattrs))
		if _, has := want[name]; has && random.IntN(2) == 0 {
			f.ok(&RemoveXattr{Header: f.header(root), Inode: file, Name: []byte(name)})
			delete(want, name)
		} else {
			want[name] = bytes.Repeat([]byte{byte(step)}, random.IntN(40))
			f.ok(&SetXattr{Header: f.header(root), Inode: file, Name: []byte(name), Value: want[name]})
		}
		if step%100 == 0 {
			check(f.State)
		}
	}
	frozen := Freeze(f.State)
	check(frozen.State)
	frozen.Release()
	check(reload(t, f.State))

	snapshot := f.snapshot(0, "s")
	f.remove(top, "f")
	if len(f.xattrIndexes) == 0 {
		t.Error("the frozen copy has no index")
	}
	f.reapOrphans()
	if f.dropSnapshot(snapshot); len(f.xattrIndexes) != 0 {
		t.Errorf("%d indexes are left", len(f.xattrIndexes))
	}
}

func TestDeletingGivesMemoryBack(t *testing.T) {
	useWholeCommonRegion(t)
	f := newFixture(t)
	f.make(root, top, "kept", typeFile|0o644)
	f.ok(&SetAttr{Header: f.header(root), Inode: top, Set: SetMode, Mode: 0o777})
	empty := MemoryUseOf(f.State).Held
	for round := range 2 {
		for i := range 100 {
			file := f.make(alice, top, fmt.Sprint(i), typeFile|0o644)
			f.ok(&SetXattr{Header: f.header(alice), Inode: file, Name: []byte("user.a"), Value: make([]byte, 60_000)})
		}
		user, _ := Heaviest(f.State)
		if used := MemoryUseOf(f.State).Held - empty; used < 6e6 || used > 6.6e6 || user.ID != alice.UID || user.Bytes < 6e6 || user.Bytes > 6.1e6 {
			t.Errorf("round %d: 6 MB of attributes take %d bytes, and the heaviest user is %+v", round, used, user)
		}
		for i := range 100 {
			f.remove(top, fmt.Sprint(i))
		}
		f.reapOrphans()
		if left := MemoryUseOf(f.State).Total() - empty; left > 2*keptEmpty*pageBytes || WeightOf(f.State, alice.UID) != 0 {
			t.Errorf("round %d: %d bytes are left, %d of them the user's", round, left, WeightOf(f.State, alice.UID))
		}
	}
}

// limitJob grows something to a size and takes it away again.
type limitJob struct {
	*testing.B
	*State
}

func (j limitJob) do(c Command) Result {
	r := j.Apply(0, c)
	if r.Kind != proto.OK {
		j.Fatalf("%T: %v", c, r.Kind)
	}
	return r
}

func nameOf(i int) []byte { return fmt.Append(nil, "user.", i*7919%100_003) }

func (j limitJob) file(name []byte, uid int) proto.InodeID {
	return j.do(&Make{Header: Header{Cred: Cred{UID: uint32(uid)}}, Parent: top, Name: name, Mode: typeFile | 0o644}).Inode
}

func (j limitJob) entries(n int) {
	for i := range n {
		j.file(nameOf(i), i%(n/100))
	}
}

func (j limitJob) unlinkAll(n int) {
	for i := range n {
		j.do(&Reap{Inodes: []proto.InodeID{j.do(&Unlink{Parent: top, Name: nameOf(i)}).Inode}})
	}
}

// BenchmarkLimits gives the CPU time of each step of a job, which should not depend on the job's size.
func BenchmarkLimits(b *testing.B) {
	if invariant.Enabled() {
		b.Skip("the audits would take most of the time")
	}
	const queries = 10_000
	for _, job := range []struct {
		name         string
		size, steps  int // steps 0: as many as the size
		prepare, run func(j limitJob, n int)
	}{
		{name: "attributes", size: 500, run: func(j limitJob, n int) {
			file := j.file([]byte("f"), 0)
			for i := range n {
				j.do(&SetXattr{Inode: file, Name: nameOf(i), Value: []byte("value")})
			}
			for i := range n {
				j.do(&RemoveXattr{Inode: file, Name: nameOf(i)})
			}
		}},
		{name: "entries", size: 10_000, run: func(j limitJob, n int) { j.entries(n); j.unlinkAll(n) }},
		{name: "links", size: 6000, run: func(j limitJob, n int) {
			file := j.file([]byte("f"), 0)
			for i := range n {
				j.do(&Link{Inode: file, Parent: top, Name: nameOf(i)})
			}
			for i := range n {
				j.do(&Unlink{Parent: top, Name: nameOf(i)})
			}
		}},
		{name: "snapshots", size: 400, run: func(j limitJob, n int) {
			var files []proto.InodeID
			for i := range 10 {
				files = append(files, j.file(nameOf(i), 0))
			}
			var ids []proto.SnapshotID
			for i := range n {
				ids = append(ids, j.do(&CreateSnapshot{Name: fmt.Sprint(i), UUID: uuid.UUID{1, byte(i), byte(i >> 8)}}).Snapshot)
				j.do(&ReadySnapshot{ID: ids[i]})
				for _, file := range files {
					j.do(&SetAttr{Inode: file, Set: SetSize, Size: uint64(i%2) << 20})
					j.do(&SetXattr{Inode: file, Name: nameOf(0), Value: make([]byte, i%2)})
				}
			}
			j.unlinkAll(len(files))
			for _, id := range ids {
				for j.do(&DeleteSnapshot{ID: id}); j.snapshots.get(id) != nil; {
					j.do(&FreeSnapshot{ID: id})
				}
			}
		}},
		{name: "trash", size: 10_000, prepare: limitJob.entries, run: func(j limitJob, n int) {
			j.do(&SetTrash{TrashSetting: TrashSetting{Keep: time.Hour}})
			j.unlinkAll(n)
			for ids, next := TrashOf(j.State).ForMemory(0, 1<<40, 0); len(ids) > 0; ids, next = TrashOf(j.State).ForMemory(next, 1<<40, 0) {
				j.do(&DropTrash{Entries: ids})
			}
		}},
		{name: "refusal", size: 10_000, steps: queries, prepare: limitJob.entries, run: func(j limitJob, _ int) {
			for range queries {
				DemandOf(j.State, &Make{Parent: top})
			}
		}},
		{name: "report", size: 10_000, steps: queries, prepare: limitJob.entries, run: func(j limitJob, _ int) {
			for range queries {
				Heaviest(j.State) // of one user for each 100 files
			}
		}},
	} {
		for _, n := range []int{job.size, 10 * job.size} {
			b.Run(fmt.Sprint(job.name, "/", n), func(b *testing.B) {
				var cpu time.Duration
				for b.Loop() {
					j := limitJob{b, New()}
					j.do(&Init{Cluster: proto.ClusterID{1}, ChunkSize: testChunk, Replicas: 1, MinReplicas: 1})
					j.do(&RaiseFeatureLevel{Level: proto.SupportedLevels().Max})
					j.do(&SetAttr{Inode: top, Set: SetMode, Mode: 0o777})
					if job.prepare != nil {
						job.prepare(j, n)
					}
					before := cputime.Process()
					job.run(j, n)
					cpu += cputime.Process() - before
				}
				b.ReportMetric(float64(cpu.Nanoseconds())/float64(b.N*cmp.Or(job.steps, n)), "cpu-ns/step")
			})
		}
	}
}
