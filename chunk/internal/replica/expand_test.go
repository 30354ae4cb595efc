package replica_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// history is what chunk 1 may hold after a crash: each byte as it was at the last sync or later.
type history struct {
	states  []Model       // since the last sync; the last one may be in progress
	acked   int           // index of the last acknowledged state
	version proto.Version // confirmed; 0: nothing was ever synced
}

func (h *history) begin(off uint64, data []byte) {
	next := slices.Clone(h.states[len(h.states)-1])
	next.Write(off, data)
	h.states = append(h.states, next)
}

func (h *history) synced(v proto.Version) {
	*h = history{states: []Model{h.states[len(h.states)-1]}, version: v}
}

// examiner is a store that loads chunk 1's file from other disks as a start would. That is far
// cheaper than a start, with its 256 subdirectories.
type examiner struct {
	*store.Store
	mem *disk.Mem
}

func newExaminer(t *testing.T, together int) examiner {
	mem := disk.NewMem()
	o := DirOptions(mem, "/data")
	o.Together = together
	s := CompactStore(t, o)
	for b := range 256 {
		if b != 1 {
			Must(t, mem.Remove(s.Volumes()[0].Subdir(proto.ChunkID(b))))
		}
	}
	Must(t, mem.SyncDir("/data"))
	return examiner{s, mem}
}

func (e examiner) takeIn(t *testing.T, from *disk.Mem) {
	Must(t, e.Delete(1, 99, 1))
	e.Volumes()[0].UnlinkNext()
	source, err := from.OpenFile(ChunkFile(1), os.O_RDONLY, 0)
	if errors.Is(err, os.ErrNotExist) {
		return
	}
	Must(t, err)
	defer source.Close()
	file, err := e.mem.OpenFile(ChunkFile(1), os.O_RDWR|os.O_CREATE|os.O_EXCL, disk.PrivateFile)
	Must(t, err)
	buffer := make([]byte, 3*chunkfile.BlockSize)
	for _, off := range []int64{0, Capacity} { // the rest is a hole
		n, _ := source.ReadAt(buffer, off)
		_, err = file.WriteAt(buffer[:n], off)
		Must(t, err)
	}
	size, err := source.Size()
	Must(t, errors.Join(err, file.Truncate(size), file.Close(), e.mem.SyncDir(e.Volumes()[0].Subdir(1))))
	Must(t, e.Volumes()[0].LoadFile(1))
}

// check judges the replica on a disk. After a kill, nothing acknowledged may be missing either.
func (e examiner) check(t *testing.T, what string, h *history, from *disk.Mem, killed bool) {
	t.Helper()
	e.takeIn(t, from)
	states := h.states
	if killed {
		states = states[h.acked:]
	}
	st := e.Replicas().State(1)
	if st == nil || st.Corrupt {
		if h.version != 0 || killed && h.acked > 0 {
			t.Fatalf("%s: the replica is %v", what, st)
		}
		return
	}
	if st.Version < uint64(h.version) || st.Version > uint64(h.version)+1 {
		t.Fatalf("%s: version %d, but %d was confirmed", what, st.Version, h.version)
	}
	Must(t, e.MakeAuthoritative(1, proto.Version(st.Version)))
	got, err := Read(t, e.Store, Chunk(1), proto.Version(st.Version), 0, 3*chunkfile.BlockSize)
	Must(t, err)
	if len(got) < len(states[0]) || !st.Unclean && !bytes.Equal(got, h.states[h.acked]) {
		t.Fatalf("%s: %d bytes, at least %d wanted; unclean: %v", what, len(got), len(states[0]), st.Unclean)
	}
	if !slices.ContainsFunc(states, func(m Model) bool { return bytes.Equal(m, got) }) {
		wantMixture(t, what, got, states)
	}
	_, err = e.Replicas().Find(1).Verify(make([]byte, chunkfile.BlockSize), unpaced)
	Must(t, err)
}

func wantMixture(t *testing.T, what string, got []byte, states []Model) {
	t.Helper()
	for i, c := range got {
		if !slices.ContainsFunc(states, func(m Model) bool { return i < len(m) && m[i] == c || i >= len(m) && c == 0 }) {
			t.Fatalf("%s: byte %d is %q", what, i, c)
		}
	}
}

// A step changes chunk 1, and notes in the history what it promises.
type step func(*store.Store, *history) error

func versionOf(h *history) proto.Version { return max(1, h.version) }

func writeStep(off uint64, data []byte) step {
	return func(s *store.Store, h *history) (err error) {
		if h.begin(off, data); chunkfile.IsZero(data) {
			err = s.Zero(Chunk(1), versionOf(h), 0, off, uint64(len(data)), true)
		} else {
			err = Write(s, Chunk(1), versionOf(h), off, data, true)
		}
		if err == nil {
			h.acked = len(h.states) - 1
		}
		return err
	}
}

func syncStep(s *store.Store, h *history) error {
	err := s.Sync(Chunk(1), versionOf(h))
	if err == nil {
		h.synced(versionOf(h))
	}
	return err
}

func settleStep(s *store.Store, h *history) error {
	err := s.Replicas().SyncIdle(0, 1)
	if err == nil {
		h.synced(versionOf(h))
	}
	return err
}

func raiseStep(s *store.Store, h *history) error {
	err := s.SetVersion(1, h.version+1, true)
	if err == nil {
		h.version++
	}
	return err
}

func level16Step(s *store.Store, _ *history) error {
	s.Identity().LearnLevel(proto.OldestLevel)
	s.Identity().StoreLevel()
	return nil
}

// The growth overwrites the footer's place with a valid footer of this chunk, at version 5.
func smallLives(t *testing.T) map[string][]step {
	small := writeStep(0, bytes.Repeat([]byte("a"), 3700))
	grow := writeStep(chunkfile.CompactEntryAt, append(goldenCompact(t)[chunkfile.CompactEntryAt:], "more"...))
	return map[string][]step{
		"never synced": {small, grow, syncStep},
		"synced":       {small, syncStep, grow, raiseStep, syncStep},
		"at rest":      {small, settleStep, writeStep(3000, make([]byte, 2000)), settleStep},
		"empty":        {raiseStep, grow, syncStep},
		"two blocks": {level16Step, writeStep(0, bytes.Repeat([]byte("a"), 5000)), settleStep,
			writeStep(4000, bytes.Repeat([]byte("b"), 4120)), syncStep, writeStep(8100, bytes.Repeat([]byte("c"), 200)), syncStep},
		"stays small": {small, settleStep, writeStep(3500, bytes.Repeat([]byte("b"), 528)), raiseStep, syncStep,
			writeStep(100, make([]byte, chunkfile.MaxCompact-100)), settleStep},
	}
}

// G1: a kill or a power cut before any disk operation of a small replica's life, and after it.
func TestSmallReplicaSurvivesEveryCrash(t *testing.T) {
	after := newExaminer(t, 0)
	for name, steps := range smallLives(t) {
		e := newExaminer(t, 1)
		s, mem := e.Store, e.mem
		h := &history{states: []Model{nil}}
		seed, checking := uint64(0), false
		crash := func(op disk.Op, _ string) error {
			if op == disk.OpRead || checking {
				return nil
			}
			checking = true // reading the file calls the hook too
			defer func() { checking = false }()
			for range 12 {
				seed++
				after.check(t, fmt.Sprintf("%s: power cut %d before %s", name, seed, op), h, mem.CrashClone(seed), false)
			}
			after.check(t, fmt.Sprintf("%s: kill before %s", name, op), h, mem, true)
			return nil
		}
		mem.SetHook(crash)
		for _, step := range steps {
			Must(t, step(s, h))
		}
		Must(t, crash("the end", ""))
	}
}

// A failure at any step of an expansion leaves the synced bytes, and a full disk also leaves the
// replica in service.
func TestFailedExpansion(t *testing.T) {
	after := newExaminer(t, 0)
	for _, cause := range []error{syscall.ENOSPC, syscall.EIO} {
		for _, content := range []string{"", goldenContent} {
			for at := 1; ; at++ {
				e := newExaminer(t, 0)
				s, mem := e.Store, e.mem
				h := &history{states: []Model{nil}}
				for _, step := range []step{raiseStep, writeStep(0, []byte(content)), syncStep} {
					Must(t, step(s, h))
				}
				Must(t, s.Replicas().Find(1).ResyncWrite(func() error { return nil })) // begins a dirty interval
				calls := 0
				mem.SetHook(func(op disk.Op, _ string) error {
					if op == disk.OpRead {
						return nil
					}
					if calls++; calls == at {
						return cause
					}
					return nil
				})
				err := writeStep(5000, []byte("grown"))(s, h)
				mem.SetHook(nil)
				if err == nil {
					break
				}
				what := fmt.Sprintf("%v at operation %d", cause, at)
				if files, _ := disk.ReadNames(mem, s.Volumes()[0].Subdir(1)); len(files) != 1 {
					t.Errorf("%s: the files are %q", what, files)
				}
				after.check(t, what, h, mem.CrashClone(uint64(at)), false)
				if cause == syscall.ENOSPC {
					WantKind(t, what, err, proto.NoSpace)
					Must(t, s.Zero(Chunk(1), 1, 0, 50, 1, false))
					Must(t, s.Replicas().SyncIdle(0, 1))
					after.takeIn(t, mem)
					got, err := Read(t, after.Store, Chunk(1), 1, 0, chunkfile.BlockSize)
					if err != nil || !bytes.HasPrefix(got, []byte(content)) {
						t.Errorf("%s: read %q, %v", what, got, err)
					}
				}
			}
		}
	}
}

// A sync of the compact file that ends after the expansion has not made the new name durable.
func TestExpansionDuringSync(t *testing.T) {
	after := newExaminer(t, 0)
	for _, together := range []bool{false, true} {
		e := newExaminer(t, 1)
		s, mem := e.Store, e.mem
		h := &history{states: []Model{nil}}
		Must(t, writeStep(0, []byte("small"))(s, h))
		Must(t, syncStep(s, h))
		Must(t, writeStep(5, []byte("er"))(s, h))
		mem.SetHook(func(op disk.Op, _ string) error {
			switch op {
			case disk.OpSyncAll: // it does not cover this write, so the file's own sync follows
				return writeStep(7, []byte("!"))(s, h)
			case disk.OpSync:
				mem.SetHook(nil)
				return writeStep(5000, []byte("grown"))(s, h)
			}
			return nil
		})
		if together {
			Must(t, s.Replicas().SyncIdle(0, 1))
		} else {
			Must(t, s.Sync(Chunk(1), 1))
		}
		if compact, oldOpen, fresh := s.Replicas().Find(1).Expansion(); compact || oldOpen || !fresh {
			t.Fatalf("compact %v, old file open %v, name in doubt %v", compact, oldOpen, fresh)
		}
		Must(t, syncStep(s, h))
		for seed := range uint64(6) {
			after.check(t, "after the next sync", h, mem.CrashClone(seed), false)
		}
	}
}

func TestExpansionDuringScrub(t *testing.T) {
	s := CompactStore(t, DirOptions(disk.NewMem(), "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("small"), true))
	paced := 0
	found, err := s.Replicas().Find(1).Verify(make([]byte, replica.VerifyPiece), func(int) bool {
		if paced++; paced == 2 { // the scrub has opened the file
			Must(t, Write(s, Chunk(1), 1, 5000, []byte("grown"), false))
		}
		return true
	})
	if found || err != nil || paced < 2 {
		t.Errorf("found damage %v, %v, after %d steps", found, err, paced)
	}
}

// A file that is written in pieces must not wait for the disk.
func TestExpansionSyncsOnlyWhatWasSynced(t *testing.T) {
	mem := disk.NewMem()
	s := CompactStore(t, DirOptions(mem, "/data"))
	before := mem.Calls(disk.OpSync) + mem.Calls(disk.OpSyncDir)
	Must(t, Write(s, Chunk(1), 1, 0, []byte("header"), true))
	Must(t, Write(s, Chunk(1), 1, 5000, []byte("body"), false))
	if syncs := mem.Calls(disk.OpSync) + mem.Calls(disk.OpSyncDir) - before; syncs != 0 {
		t.Errorf("%d syncs", syncs)
	}
}
