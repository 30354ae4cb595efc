package state

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

func atLevel13(t *testing.T) *fixture {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 13})
	return f
}

func (f *fixture) volumeAt(parent proto.InodeID, name string) (proto.InodeID, uint32) {
	dir := f.make(root, parent, name, typeDir|0o777)
	return dir, f.ok(&MakeVolume{Directory: dir}).Attr.Volume
}

func (f *fixture) dataFile(dir proto.InodeID, name string, size uint64) proto.InodeID {
	ino := f.make(root, dir, name, typeFile|0o644)
	f.ok(f.commitOf(ino, 0, size))
	return ino
}

func (f *fixture) survey() map[uint32]*Space {
	frozen := f.State.Snapshot()
	defer frozen.Release()
	return frozen.Survey(f.t.Context(), nil)
}

func TestWhatAVolumeRetains(t *testing.T) {
	f := atLevel13(t)
	dir, v := f.volumeAt(top, "v")
	want := func(what string, r Retained, files uint64) {
		t.Helper()
		for _, s := range []*State{f.State, reload(t, f.State)} {
			if got, total := s.Retained(v), s.Usage(Account{Volume: v, Scope: ScopeTotal}).Bytes; got != r || total != files+r.Sum() {
				t.Errorf("%s: retains %+v of %d, want %+v beside %d", what, got, total, r, files)
			}
		}
	}
	file := f.dataFile(dir, "file", 2*testChunk)
	f.ok(&SetXattr{Header: f.header(root), Inode: file, Name: []byte("user.a"), Value: []byte("1234")})
	want("an attribute", Retained{Xattrs: 10}, 2*testChunk)
	f.ok(&RemoveXattr{Header: f.header(root), Inode: file, Name: []byte("user.a")})

	first, second := f.snapshot(v, "first"), f.snapshot(v, "second")
	want("two snapshots", Retained{}, 2*testChunk)
	if cost := f.CopyCost(file, blockset.Covering(testChunk-1, testChunk+1)); cost != 2*testChunk {
		t.Errorf("a write across two chunks costs %d", cost)
	}
	if cost := f.CopyCost(file, blockset.Covering(testChunk, 1<<62)); cost != testChunk {
		t.Errorf("a range far beyond the last chunk costs %d", cost)
	}
	f.ok(f.commitOf(file, 0, 1))
	want("an overwrite", Retained{Snapshots: testChunk}, 2*testChunk)
	if cost := f.CopyCost(file, blockset.Covering(0, 1)); cost != 0 {
		t.Errorf("a second overwrite costs %d", cost)
	}
	f.resize(file, testChunk+1)
	want("a truncation within a shared chunk", Retained{Snapshots: 2*testChunk - block}, testChunk+block)

	f.ok(&SetTrash{Volume: v, TrashSetting: TrashSetting{Keep: time.Hour}})
	f.remove(dir, "file")
	want("a removal", Retained{Snapshots: 2*testChunk - block, Trash: testChunk + block, Pinned: block}, 0)
	space := f.survey()[v]
	if space.Bytes != [holders]uint64{ByTrash: testChunk + block, BySnapshots: 2*testChunk - block} || space.TrashInSnapshots != block {
		t.Errorf("the survey finds %+v", space)
	}
	f.dropSnapshot(second)
	want("one snapshot less", Retained{Snapshots: 2*testChunk - block, Trash: testChunk + block, Pinned: block}, 0)
	f.ok(&DeleteSnapshot{ID: first})
	if space := f.survey()[0]; space.Bytes != [holders]uint64{ByTrash: testChunk + block, ByDeleting: 2*testChunk - block} {
		t.Errorf("with a deleted snapshot, the survey finds %+v", space)
	}
	f.dropSnapshot(first)
	want("no snapshot", Retained{Trash: testChunk + block}, 0)
}

func TestAReflinkedChunkCountsForTheOldestVolume(t *testing.T) {
	f := atLevel13(t)
	older, a := f.volumeAt(top, "a")
	newer, b := f.volumeAt(top, "b")
	from, to := f.dataFile(newer, "file", testChunk), f.make(root, older, "copy", typeFile)
	f.ok(&CopyChunks{Header: f.header(root), From: from, To: to, Count: 1, Size: testChunk, FromChange: f.attr(from).Change})
	all := f.survey()
	if want := (Space{Bytes: [holders]uint64{testChunk}, Stored: 3 * replicaBytes(testChunk)}); *all[0] != want || *all[a] != want || all[b] != nil {
		t.Errorf("the cluster has %+v, and its volumes %+v and %+v", all[0], all[a], all[b])
	}
}

// The history compares the counters with a fresh count after each command.
func TestSpaceOfRandomHistories(t *testing.T) {
	testsize.Long(t)
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h, r := newHistory(t, 100+seed), rand.New(rand.NewPCG(seed, 67))
			h.apply(&RaiseFeatureLevel{Level: 13})
			for range 1000 {
				switch v := h.attrOrZero(h.pick(typeDir)).Volume; r.IntN(40) {
				case 0:
					h.apply(&DissolveVolume{Volume: v})
				case 1, 2:
					h.apply(&MakeVolume{Directory: h.pick(typeDir)})
				case 3:
					h.apply(&SetTrash{Volume: v, TrashSetting: TrashSetting{Keep: time.Duration(1+r.IntN(2)) * time.Hour}})
				case 4:
					h.checkSurvey()
				default:
					h.step()
				}
			}
			h.check()
			h.finish()
		})
	}
}

func (h *history) attrOrZero(ino proto.InodeID) Attr {
	attr, _ := h.State.Attr(ino)
	return attr
}

// checkSurvey wants each chunk counted once, with the most that any file or frozen copy has of it.
func (h *history) checkSurvey() {
	longest := map[uint32]uint64{}
	for slot := uint32(1); slot < h.State.inodes.length; slot++ {
		if h.State.inodes.get(slot).kind() != typeFile {
			continue
		}
		for chunk, at := h.committedFrom(slot, 0); chunk != 0; chunk, at = h.committedFrom(slot, at+1) {
			longest[chunk] = max(longest[chunk], h.bytesInChunk(slot, at))
		}
	}
	var want, got uint64
	for _, bytes := range longest {
		want += bytes
	}
	for _, bytes := range spaceIn(h.survey(), 0).Bytes {
		got += bytes
	}
	if total := h.Usage(Account{Scope: ScopeTotal}).Bytes; got != want || total < got {
		h.t.Fatalf("the survey finds %d bytes and a total counts %d, but the chunks have %d", got, total, want)
	}
}

func TestTheLargestTrashGivesWayFirst(t *testing.T) {
	f := atLevel13(t)
	f.ok(&SetTrash{TrashSetting: TrashSetting{Keep: time.Hour}})
	trash := func(dir proto.InodeID, name string, chunks uint64) TrashID {
		f.dataFile(dir, name, chunks*testChunk)
		defer f.reapOrphans()
		return f.trashName(root, dir, name)
	}
	wantNext := func(what string, e Eviction, want ...TrashID) {
		t.Helper()
		if got := f.planEviction(e); !slices.Equal(got, want) {
			t.Errorf("%s: %v gives way, want %v", what, got, want)
		}
	}
	small, v := f.volumeAt(top, "small")
	oldest := trash(small, "oldest", 3)
	tenant, _ := f.volumeAt(top, "tenant")
	a, _ := f.volumeAt(tenant, "a")
	b, inB := f.volumeAt(tenant, "b")
	first, second, third := trash(a, "1", 1), trash(a, "2", 1), trash(b, "3", 2)
	wantNext("a tenant with two volumes", Eviction{Take: 1}, first)
	wantNext("more", Eviction{Take: 2 * testChunk}, first, second)
	wantNext("within a volume", Eviction{Volume: inB, Take: 1}, third)
	wantNext("on a chunkserver without any", Eviction{Take: 1, Gain: storedOn(4)})
	f.ok(&DropTrash{Entries: []TrashID{first, second}})
	wantNext("afterwards", Eviction{Take: 1, Gain: storedOn(2)}, oldest)

	f.ok(&DropTrash{Entries: []TrashID{oldest}})
	f.dataFile(small, "held", 5*testChunk)
	f.snapshot(v, "s")
	f.remove(small, "held")
	wantNext("beside what a snapshot has too", Eviction{Take: 1}, third)
}

func TestANewKeepTimeAppliesToEarlierRemovals(t *testing.T) {
	f := atLevel13(t)
	keep := func(volume uint32, d time.Duration) {
		f.ok(&SetTrash{Volume: volume, TrashSetting: TrashSetting{Keep: d}})
	}
	wantDue := func(what string, want ...TrashID) {
		t.Helper()
		for _, s := range []*State{f.State, reload(t, f.State)} {
			if got := s.DueTrash(time.Unix(f.now.Sec, 0).Add(2 * time.Hour)); !slices.Equal(got, want) {
				t.Errorf("%s: %v is due, want %v", what, got, want)
			}
		}
	}
	keep(0, time.Hour)
	work := f.make(root, top, "work", typeDir|0o777)
	sub := f.make(root, work, "sub", typeDir|0o777)
	f.dataFile(sub, "file", 1)
	f.dataFile(top, "outside", 1)
	file, dir, outside := f.trashName(root, sub, "file"), f.trashName(root, work, "sub"), f.trashName(root, top, "outside")
	f.reapOrphans()
	v := f.ok(&MakeVolume{Directory: work}).Attr.Volume
	keep(v, 30*time.Hour)
	wantDue("a longer time for a new volume", outside)
	if f.MayUseTrash(file, root, v) {
		t.Error("an export gets what was removed before it began")
	}
	f.ok(&DropTrash{Entries: []TrashID{outside}})

	removed := f.trashName(root, top, "work")
	keep(0, time.Hour)
	wantDue("the same time around a removed volume")
	wantLoss := func(d time.Duration, want uint64) {
		t.Helper()
		frozen := f.Snapshot()
		defer frozen.Release()
		if got, _ := frozen.TrashLoss(top, TrashSetting{Keep: d}, agesByTimestamp(time.Unix(f.now.Sec, 0)), 2*time.Hour); got != want {
			t.Errorf("%v would end %d names, want %d", d, got, want)
		}
	}
	wantLoss(90*time.Minute, 0)
	keep(0, 90*time.Minute)
	wantDue("a longer time around it, which is shorter than its own")
	wantLoss(time.Minute, 3)
	keep(0, time.Minute)
	wantDue("a shorter time around it", file, dir, removed)
}

func TestDissolveVolume(t *testing.T) {
	old := newTrashFixture(t)
	old.want(proto.Invalid, &DissolveVolume{Volume: 1})
	old.want(proto.Invalid, limitOf(Account{Scope: ScopeTotal}, 0, 1))

	f := atLevel13(t)
	dir, v := f.volumeAt(top, "v")
	inner, nested := f.volumeAt(dir, "nested")
	file := f.dataFile(dir, "file", block)
	f.dataFile(inner, "file", block)
	f.dataFile(dir, "removed", block)
	f.ok(&SetTrash{Volume: v, TrashSetting: TrashSetting{Keep: time.Hour}})
	removed := f.trashName(root, dir, "removed")
	f.reapOrphans()
	unnamed := f.ok(&MakeUnnamed{Header: f.header(root), Parent: dir, Mode: 0o644}).Inode
	f.ok(limitOf(Account{Volume: v}, 9, 0))
	around := f.snapshot(0, "around")
	info, _ := f.SnapshotByID(around)
	before, _ := f.photograph(f.SnapshotRoot(info))

	own := f.snapshot(v, "own")
	f.want(proto.Busy, &DissolveVolume{Volume: v})
	f.dropSnapshot(own)
	f.want(proto.Invalid, &DissolveVolume{})
	f.ok(&DissolveVolume{Volume: v})
	f.want(proto.NotFound, &DissolveVolume{Volume: v})

	f.State = reload(t, f.State)
	if now, _ := f.Volume(nested); f.IsVolumeRoot(dir) || now.Parent != 0 || f.QuotaCount() != 0 {
		t.Errorf("the nested volume is %+v, and there are %d quotas", now, f.QuotaCount())
	}
	f.ok(&Link{Header: f.header(root), Inode: file, Parent: top, Name: []byte("link")})
	f.ok(&Link{Header: f.header(root), Inode: unnamed, Parent: dir, Name: []byte("named")})
	f.ok(&Untrash{Header: f.header(root), Entry: removed, Parent: dir, Name: []byte("removed")})
	if after, _ := f.photograph(f.SnapshotRoot(info)); fmt.Sprint(after) != fmt.Sprint(before) {
		t.Errorf("the snapshot around it has changed from\n%v to\n%v", before, after)
	}
}

func TestTotalsAndDefaultsSurviveACheckpoint(t *testing.T) {
	f := atLevel13(t)
	_, v := f.volumeAt(top, "v")
	total, user := Account{Volume: v, Scope: ScopeTotal}, Account{v, ScopeUser, 7}
	f.want(proto.Invalid, limitOf(total, 1, 1))
	f.want(proto.Invalid, limitOf(Account{v, ScopeEveryUser, 7}, 1, 1))
	f.ok(limitOf(total, 0, 1<<30))
	f.ok(limitOf(Account{Volume: v, Scope: ScopeEveryUser}, 5, 1<<20))
	f.ok(limitOf(user, 0, 1<<21))
	golden(t, "testdata/checkpoint17-quotas.golden", checkpointOf(t, f.State))
	s := reload(t, f.State)
	accounts, byOwner := s.Limited(Payer{Volume: v, UID: 8})
	if !slices.Equal(accounts, []Account{total, {v, ScopeUser, 8}}) || !byOwner || s.TotalCount() != 1 {
		t.Errorf("a user counts in %v; by owner: %v", accounts, byOwner)
	}
	if own, other := s.Limit(user), s.Limit(accounts[1]); own != (Usage{5, 1 << 21}) || other != (Usage{5, 1 << 20}) {
		t.Errorf("the users are limited to %v and %v", own, other)
	}
	ofRoot := Account{v, ScopeUser, 0}
	if accounts, _ := s.Limited(Payer{Volume: v}); slices.Contains(accounts, ofRoot) || s.Limit(ofRoot) != (Usage{}) {
		t.Errorf("the default limits root to %v", s.Limit(ofRoot))
	}
	f.ok(limitOf(ofRoot, 0, 1<<22))
	if accounts, _ := f.Limited(Payer{Volume: v}); !slices.Contains(accounts, ofRoot) || f.Limit(ofRoot) != (Usage{Bytes: 1 << 22}) {
		t.Errorf("its own quota limits root to %v", f.Limit(ofRoot))
	}
}

// A file with a chunk counts at least one block, so its own usage does not show this loss.
func TestTruncatingTheOnlyBlockLeavesItToTheSnapshot(t *testing.T) {
	f := atLevel13(t)
	dir, v := f.volumeAt(top, "v")
	file := f.make(root, dir, "file", typeFile|0o644)
	f.ok(f.commitOf(file, 3*block, 4*block))
	f.snapshot(v, "first")
	f.resize(file, block)
	if got, want := f.Retained(v), reload(t, f.State).Retained(v); got != want {
		t.Errorf("it is counted to retain %+v, but retains %+v", got, want)
	}
}

func TestTrashLossCountsWhatANewVolumeAdopts(t *testing.T) {
	f := atLevel13(t)
	work := f.make(root, top, "work", typeDir|0o777)
	v := f.ok(&MakeVolume{Directory: work}).Attr.Volume
	f.ok(&SetTrash{Volume: v, TrashSetting: TrashSetting{Keep: 30 * time.Hour}})
	f.dataFile(work, "file", 1)
	f.trashName(root, work, "file")
	f.reapOrphans()
	f.ok(&DissolveVolume{Volume: v})
	frozen := f.Snapshot()
	defer frozen.Release()
	if got, _ := frozen.TrashLoss(work, TrashSetting{Keep: time.Minute}, agesByTimestamp(time.Unix(f.now.Sec, 0)), time.Hour); got != 1 {
		t.Errorf("a minute would end %d names, want 1", got)
	}
	if got, _ := frozen.TrashLoss(work, TrashSetting{Keep: time.Minute}, Ages{}, time.Hour); got != 1 {
		t.Errorf("a minute would end %d names whose age has not started, want 1", got)
	}
}
