package state

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// newHighFixture has so many slots left, and they are the highest.
func newHighFixture(t *testing.T, left uint32) *fixture {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 15})
	f.SkipSlots(left)
	return f
}

// untilFull applies commands until one fails, which must be for lack of room, and returns how many
// succeeded. A master that has loaded a checkpoint must stop at the same one.
func (f *fixture) untilFull(command func(i int) Command) int {
	f.t.Helper()
	twin := reload(f.t, f.State)
	twin.limits = f.limits
	for i := 0; ; i++ {
		c := command(i)
		kind, other := f.Apply(0, c).Kind, twin.Apply(0, c).Kind
		switch {
		case kind != other:
			f.t.Fatalf("command %d: %v, and after a load %v", i, kind, other)
		case kind == proto.NoSpace:
			f.want(proto.NoSpace, c)
			reload(f.t, f.State)
			return i
		case kind != proto.OK:
			f.t.Fatalf("command %d: %v", i, kind)
		}
	}
}

func (f *fixture) wantFullest(table string, full bool) {
	f.t.Helper()
	if fill, _ := Fullest(f.State); fill.Table != table || fill.Share() >= 1 != full {
		f.t.Errorf("the fullest table is %+v, want %q and full %v", fill, table, full)
	}
}

func numbered(i int) []byte { return fmt.Append(nil, i) }

func newFile(i int) Command { return &Make{Parent: top, Name: numbered(i), Mode: typeFile} }

func TestIdsNearTheLimit(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	f := newHighFixture(t, 100)
	dir := f.make(root, top, "dir", typeDir)
	f.make(root, dir, "link", typeLink)
	file, chunks := f.written("file", 3*testChunk)
	f.ok(&SetXattr{Inode: file, Name: []byte("user.a"), Value: []byte("b")})
	f.ok(&Link{Inode: file, Parent: dir, Name: []byte("second")})
	if file.Slot() < 1<<31-3000 || file.InSnapshot() || chunks[0].ID.Slot() < 1<<31-3000 {
		t.Fatalf("file %v has chunk %v", file, chunks[0].ID)
	}
	before, _ := f.photograph(top)
	id := f.snapshot(0, "s")
	f.resize(file, testChunk)
	f.remove(dir, "link")
	f.make(root, dir, "new", typeFile)
	golden(t, "testdata/checkpoint18-gaps.golden", checkpointOf(t, f.State))

	f.State = reload(t, f.State)
	if after, kept := f.photograph(proto.SnapshotInode(top, id)); fmt.Sprint(after) != fmt.Sprint(before) || !kept[chunks[2].ID] {
		t.Errorf("the snapshot has\n%v, want\n%v", after, before)
	}
	if got := f.survey()[0].Bytes; got[ByFiles] != testChunk || got[BySnapshots] != 2*testChunk {
		t.Errorf("the survey finds %v", got)
	}
	if freed := f.dropSnapshot(id); len(freed) != 2 || !slices.Contains([]proto.ChunkID{freed[0].ID, freed[1].ID}, chunks[2].ID) {
		t.Errorf("deleting the snapshot frees %v", freed)
	}
	if _, kind := f.State.Attr(proto.InodeID(1 << 30)); kind != proto.Stale {
		t.Errorf("an inode in the gap: %v", kind)
	}
}

// withShortGaps has gaps of 7 inodes and 8 chunks.
func withShortGaps(t *testing.T) *fixture {
	f := newHighFixture(t, MaxInodes-9)
	f.written("file", 1)
	return f
}

func TestWrongGapsAreRefused(t *testing.T) {
	good := checkpointOf(t, withShortGaps(t).State)
	for _, record := range [][]byte{{formGap, 7, 0, 0, 0}, {formGap, 8, 0, 0, 0}} {
		for _, count := range []uint32{0, 1, 9, MaxInodes, 1 << 31, math.MaxUint32} {
			image := bytes.Replace(good, record, binary.LittleEndian.AppendUint32([]byte{formGap}, count), 1)
			reseal(image)
			harmless := record[1] == 8 && (count == 1 || count == 9) // the one chunk only gets another id
			if loads := tryImage(t, image); loads != harmless {
				t.Errorf("a gap of %d in place of %d loads: %v", count, record[1], loads)
			}
		}
	}
}

func TestSlotsRunOutAndComeBack(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	f := newHighFixture(t, 100)
	if n := f.untilFull(newFile); n != 100 || f.lookup(top, "99").Slot() != MaxInodes-1 {
		t.Fatalf("%d files, the last is %v", n, f.lookup(top, "99"))
	}
	f.wantFullest("inodes", true)
	f.want(proto.NoSpace, &CreateSnapshot{Name: "s"})
	f.ok(&OpenSession{Client: "one that will delete"})
	f.remove(top, "0")
	f.wantFullest("inodes", false)

	// The last command that is admitted may pass the limit.
	chains := slices.Repeat([][]proto.NodeID{{1, 2}}, MaxAssign)
	f.ok(&AssignChunks{Inode: f.lookup(top, "1"), Chains: chains})
	f.wantFullest("chunks", true)
	f.State = reload(t, f.State)
	f.want(proto.NoSpace, newFile(0))
	f.remove(top, "1")
	f.ok(newFile(0))
}

// A copy takes two more slots for each chunk, so a change of all files does not fit.
func TestSnapshotsStopCommandsInStages(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	const slots, files = 1600, 1000
	f := newHighFixture(t, slots-1)
	var inodes []proto.InodeID
	for i := range files {
		ino, _ := f.written(fmt.Sprint(i), 1)
		inodes = append(inodes, ino)
	}
	id := f.snapshot(0, "s")
	next := func() (ino proto.InodeID) { ino, inodes = inodes[0], inodes[1:]; return ino }
	for _, stage := range []struct {
		slots   uint32
		command func(int) Command
	}{
		{slots * 12 / 16, func(int) Command { return &SetXattr{Inode: next(), Name: []byte("user.a")} }},
		{slots * 14 / 16, func(int) Command { return &SetAttr{Inode: next(), Set: SetMode} }},
		{slots * 15 / 16, func(int) Command { return &Commit{Inode: next(), Size: 2} }},
	} {
		if f.untilFull(stage.command); f.chunks.taken() != stage.slots+1 {
			t.Errorf("%T stops at %d slots, want %d", stage.command(0), f.chunks.taken(), stage.slots+1)
		}
		f.wantFullest("chunks", true)
	}
	f.want(proto.NoSpace, &Unlink{Parent: top, Name: numbered(files - 1)})
	f.dropSnapshot(id)
	f.remove(top, fmt.Sprint(files-1))
	f.ok(newFile(files))
}

func TestCopiesOfHugeFilesCountInAdvance(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	f := newHighFixture(t, 4*hugeFile-1)
	ino := f.make(root, top, "huge", typeFile)
	chains := slices.Repeat([][]proto.NodeID{{1, 2}}, MaxAssign)
	for first := uint64(0); first < hugeFile; first += MaxAssign {
		commit := &Commit{Inode: ino, Size: (first + MaxAssign) * testChunk}
		for _, c := range f.ok(&AssignChunks{Inode: ino, First: first, Chains: chains}).Chunks {
			commit.Chunks = append(commit.Chunks, c.ID)
		}
		f.ok(commit)
	}
	f.State = reload(t, f.State)
	f.want(proto.NoSpace, &CreateSnapshot{Name: "s"})
	f.limits.slots += spareSlots / 2
	f.snapshot(0, "s")
	f.ok(&SetAttr{Inode: ino, Set: SetMode})
	if f.counts.huge != hugeFile || reload(t, f.State).counts.huge != hugeFile {
		t.Errorf("%d chunks count as huge beside a copy", f.counts.huge)
	}
	f.limits.slots = MaxInodes + 4*hugeFile
	if f.remove(top, "huge"); f.counts.huge != 0 {
		t.Errorf("%d chunks count as huge after the removal", f.counts.huge)
	}
}

func TestLevel15SpreadsBlocksOverArenas(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	long := strings.Repeat("x", 200)
	for name, command := range map[string]func(dir proto.InodeID, i int) Command{
		"names": func(dir proto.InodeID, i int) Command {
			return &Make{Parent: dir, Name: fmt.Append(nil, long, i), Mode: typeFile}
		},
		"targets": func(_ proto.InodeID, i int) Command {
			return &Make{Parent: top, Name: numbered(i), Mode: typeLink, Target: []byte(strings.Repeat(long, 10))}
		},
	} {
		t.Run(name, func(t *testing.T) {
			fits := func(level proto.FeatureLevel, snapshot bool) int {
				f := newFixture(t)
				f.ok(&RaiseFeatureLevel{Level: level})
				var dirs []proto.InodeID
				for i := range 128 {
					dirs = append(dirs, f.make(root, top, fmt.Sprint("d", i), typeDir))
				}
				if snapshot {
					f.snapshot(0, "s")
				}
				f.limits.pages = 3
				n := f.untilFull(func(i int) Command { return command(dirs[i%len(dirs)], i) })
				f.wantFullest("names and attributes", true)
				return n
			}
			before, after, withSnapshot := fits(14, false), fits(15, false), fits(15, true)
			if after < 20*before || withSnapshot < 8*before {
				t.Errorf("%d fit at level 14, %d at level 15, and %d with a snapshot", before, after, withSnapshot)
			}
		})
	}
}

func TestFrozenStateStaysAndFindsFaults(t *testing.T) {
	f := newSnapshotFixture(t)
	file, _ := f.written("file", testChunk)
	id := f.snapshot(0, "s")
	frozen, image := Freeze(f.State), checkpointOf(t, f.State)
	defer frozen.Release()
	frozen.Snapshot().Release() // must leave the pages pinned
	f.remove(top, "file")
	f.dropSnapshot(id)
	snapshotted := false
	frozen.FileChunks(file, 0, 1, func(c Chunk) bool { snapshotted = c.Snapshotted; return false })
	if !snapshotted || len(frozen.SnapshotsOf(0)) != 1 || !bytes.Equal(checkpointOf(t, frozen.State), image) {
		t.Error("the frozen state has changed")
	}

	for want, damage := range map[string]func(*State){
		"link count":         func(s *State) { s.inodes.mut(2).nlink++ },
		"usage of volume 0":  func(s *State) { s.usage.counters[0].total.Bytes++ },
		"size of the trash ": func(s *State) { s.trash.putQueue(0, trashQueue{entries: 1}) },
	} {
		s, _ := Load(bytes.NewReader(image))
		damage(s)
		if damaged := Freeze(s); !strings.Contains(fmt.Sprint(damaged.CheckNames(), damaged.CheckCounters()), want) {
			t.Errorf("%s: the checks say %v and %v", want, damaged.CheckNames(), damaged.CheckCounters())
		}
	}
}

func TestHollowStateCannotBeSaved(t *testing.T) {
	f := newSnapshotFixture(t)
	f.written("file", 1)
	h := Hollow(f.State)
	if h.Config() != f.Config() || h.FeatureLevel() != f.FeatureLevel() || fmt.Sprint(h.Nodes()) != fmt.Sprint(f.Nodes()) || h.Stats().Memory.Chunks != 0 {
		t.Errorf("the stand-in has %+v, %v and %+v", h.Config(), h.Nodes(), h.Stats())
	}
	if _, err := h.Snapshot().WriteTo(io.Discard); err == nil {
		t.Error("it was written")
	}
}
