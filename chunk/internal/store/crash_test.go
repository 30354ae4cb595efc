package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"syscall"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// G1: whatever was synced is there after a power cut at any moment, and every
// block that a read returns after it matches its checksum. Blocks that were not
// written since the last sync hold what was synced.
func TestPowerCut(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	for seed := range uint64(80) {
		random := rand.New(rand.NewPCG(seed, 9))
		mem := disk.NewMem()
		options := DirOptions(mem, "/data")
		options.Together = 1 + random.IntN(3)
		s := OpenJoined(t, options)
		synced, written := map[uuid.UUID]Model{}, map[uuid.UUID]Model{}
		touched := map[uuid.UUID]map[int]bool{} // blocks written since the last sync
		for range 5 + random.IntN(40) {
			chunk := Chunk(random.IntN(3))
			off, n := RandomRange(random)
			switch random.IntN(8) {
			case 0, 1:
				if written[chunk] == nil {
					continue
				}
				Must(t, s.Sync(chunk, 1))
				synced[chunk], touched[chunk] = bytes.Clone(written[chunk]), nil
				continue
			case 2:
				Must(t, s.Replicas().SyncIdle(0, 2))
				writeBack(t, mem, written)
				for chunk, m := range written {
					synced[chunk], touched[chunk] = bytes.Clone(m), nil
				}
				continue
			case 3:
				Must(t, s.Zero(chunk, 1, 0, off, uint64(n), true))
				m := written[chunk]
				m.Write(off, make([]byte, n))
				written[chunk] = m
			default:
				data := RandomBytes(random, n)
				Must(t, Write(s, chunk, 1, off, data, true))
				m := written[chunk]
				m.Write(off, data)
				written[chunk] = m
			}
			if touched[chunk] == nil {
				touched[chunk] = map[int]bool{}
			}
			for b := int(off) / chunkfile.BlockSize; b <= (int(off)+n-1)/chunkfile.BlockSize; b++ {
				touched[chunk][b] = true
			}
		}
		after := AcceptUnclean(t, Reopen(t, mem.CrashClone(seed)))
		for chunk, m := range synced {
			checkSynced(t, after, seed, chunk, m, touched[chunk])
		}
		Must(t, after.Close())
	}
}

// writeBack syncs the files as the kernel would by itself, so that the flag of the last dirty
// interval is gone from the disk.
func writeBack(t *testing.T, mem *disk.Mem, chunks map[uuid.UUID]Model) {
	for chunk := range chunks {
		id, _ := Cluster.ChunkOf(chunk)
		f, err := mem.OpenFile(ChunkFile(int(id)), os.O_RDWR, 0)
		Must(t, err)
		Must(t, f.Sync())
		Must(t, f.Close())
	}
}

// A write that arrives during a sync belongs to the dirty interval, so the flag must stay.
func TestWriteDuringSettle(t *testing.T) {
	for seed := range uint64(40) {
		mem := disk.NewMem()
		options := DirOptions(mem, "/data")
		options.Together = 1 + int(seed%2)
		s := OpenJoined(t, options)
		Must(t, Write(s, Chunk(1), 1, 0, bytes.Repeat([]byte("a"), 20_000), true))
		Must(t, s.Sync(Chunk(1), 1))
		Must(t, Write(s, Chunk(1), 1, 0, []byte("c"), false))
		mem.SetHook(func(op disk.Op, _ string) error {
			if op == disk.OpSyncAll { // it does not cover this write, so the file's own sync follows
				return Write(s, Chunk(1), 1, 0, []byte("d"), false)
			}
			if op == disk.OpSyncDir || op == disk.OpSync {
				mem.SetHook(func(op disk.Op, name string) error {
					if op == disk.OpWrite { // the footer that would end the dirty interval
						writeBack(t, mem, map[uuid.UUID]Model{Chunk(1): nil})
					}
					return nil
				})
				return Write(s, Chunk(1), 1, 4096, bytes.Repeat([]byte("b"), 12_000), false)
			}
			return nil
		})
		Must(t, s.Replicas().SyncIdle(0, 2))
		mem.SetHook(nil)
		after := Reopen(t, mem.CrashClone(seed))
		if !after.Replicas().State(1).Unclean {
			t.Fatal("the flag was taken away under a write")
		}
		if _, err := Read(t, AcceptUnclean(t, after), Chunk(1), 1, 0, 20_000); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func checkSynced(t *testing.T, s *store.Store, seed uint64, chunk uuid.UUID, m Model, touched map[int]bool) {
	t.Helper()
	got, err := Read(t, s, chunk, 1, 0, Capacity)
	if err != nil || len(got) < len(m) {
		t.Fatalf("seed %d: chunk %v: %d bytes of %d, %v", seed, chunk, len(got), len(m), err)
	}
	for b := 0; b*chunkfile.BlockSize < len(m); b++ {
		end := min((b+1)*chunkfile.BlockSize, len(m))
		if !touched[b] && !bytes.Equal(got[b*chunkfile.BlockSize:end], m[b*chunkfile.BlockSize:end]) {
			t.Fatalf("seed %d: chunk %v block %d is not what was synced", seed, chunk, b)
		}
	}
}

// A power cut within any single operation: the hook takes the clone there.
func TestPowerCutWithinAWrite(t *testing.T) {
	testsize.Exhaustive(t)
	for at := range 30 {
		for seed := range uint64(6) {
			mem := disk.NewMem()
			s := OpenJoined(t, DirOptions(mem, "/data"))
			before := bytes.Repeat([]byte("a"), 20_000)
			Must(t, Write(s, Chunk(1), 1, 0, before, true))
			Must(t, s.Replicas().SyncIdle(0, 2))
			var clone *disk.Mem
			calls := 0
			mem.SetHook(func(disk.Op, string) error {
				if calls++; calls == at {
					clone = mem.CrashClone(seed)
				}
				return nil
			})
			Must(t, Write(s, Chunk(1), 1, 5000, bytes.Repeat([]byte("b"), 9000), false))
			Must(t, s.Zero(Chunk(1), 1, 0, 10_000, 20_000, false))
			Must(t, s.SetVersion(1, 2, false))
			mem.SetHook(nil)
			if clone == nil {
				continue
			}
			after := Reopen(t, clone)
			v := proto.Version(after.Replicas().State(1).Version)
			got, err := Read(t, AcceptUnclean(t, after), Chunk(1), v, 0, Capacity)
			if err != nil || len(got) < 20_000 || string(got[:4096]) != string(before[:4096]) {
				t.Fatalf("operation %d seed %d: %d bytes, %v", at, seed, len(got), err)
			}
			for i, c := range got[:20_000] {
				if c != 'a' && c != 'b' && c != 0 {
					t.Fatalf("operation %d seed %d: byte %d is %q, which nobody wrote", at, seed, i, c)
				}
			}
		}
	}
}

// After a power cut a replica lacks acknowledged writes that were not synced. It must
// not pass for one that has them: not for a reader, nor for a sync (G1, G3).
func TestUncleanReplicaServesNobody(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, bytes.Repeat([]byte("a"), 20_000), true))
	Must(t, s.Sync(Chunk(1), 1))
	Must(t, Write(s, Chunk(1), 1, 0, bytes.Repeat([]byte("b"), 20_000), false))
	s = Reopen(t, mem.CrashClone(1))
	_, err := Read(t, s, Chunk(1), 1, 0, 20_000)
	WantKind(t, "read", err, proto.NoReplica)
	WantKind(t, "sync", s.Sync(Chunk(1), 1), proto.NoReplica)
	WantKind(t, "write", Write(s, Chunk(1), 1, 0, []byte("c"), false), proto.NoReplica)
	WantKind(t, "zero", s.Zero(Chunk(1), 1, 0, 0, 10, false), proto.NoReplica)
	WantKind(t, "set version", s.SetVersion(1, 2, false), proto.Unavailable)
	Must(t, s.MakeAuthoritative(1, 1)) // no better replica is left
	got, err := Read(t, s, Chunk(1), 1, 0, 20_000)
	if err != nil || len(got) != 20_000 {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	Must(t, s.Close())
}

// After kill -9, acknowledged writes are there, unacknowledged ones are readable, and the replica
// is reported as unclean until the master says otherwise.
func TestKilled(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, bytes.Repeat([]byte("a"), 20_000), true))
	Must(t, Write(s, Chunk(2), 1, 0, []byte("settled"), true))
	Must(t, s.Replicas().SyncIdle(0, 2))
	Must(t, Write(s, Chunk(1), 1, 10_000, []byte("acknowledged"), false))
	Must(t, Write(s, Chunk(3), 1, 0, []byte("new"), true))
	// A write that dies between table and data.
	errKilled := errors.New("killed")
	writes := 0
	mem.SetHook(func(op disk.Op, _ string) error {
		if op == disk.OpWrite {
			if writes++; writes > 1 {
				return errKilled
			}
		}
		return nil
	})
	if err := Write(s, Chunk(1), 1, 4096, bytes.Repeat([]byte("x"), 4096), false); err == nil {
		t.Fatal("the write should have died")
	}
	mem.SetHook(nil)
	Abandon(s)
	s = Reopen(t, mem)
	for id, unclean := range map[proto.ChunkID]bool{1: true, 2: false, 3: true} {
		if st := s.Replicas().State(id); st.Unclean != unclean || st.Corrupt {
			t.Errorf("chunk %v: %v, want unclean %v", id, st, unclean)
		}
	}
	Must(t, s.Close())
	s = Reopen(t, mem)
	if !s.Replicas().State(1).Unclean {
		t.Error("a clean stop made an unclean replica clean")
	}
	Must(t, s.MakeAuthoritative(1, 2))
	if s.Replicas().State(1).Unclean {
		t.Error("unclean after the master has settled it")
	}
	got, err := Read(t, s, Chunk(1), 2, 0, Capacity)
	want := bytes.Repeat([]byte("a"), 20_000)
	copy(want[10_000:], "acknowledged")
	if err != nil || !bytes.Equal(got, want) {
		t.Fatalf("after the kill: %d bytes, %v", len(got), err)
	}
	Must(t, s.Close())
}

// Blocks of a chunk that was not being written are never given a new checksum.
func TestUncleanStopBlessesNothingElse(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("settled"), true))
	Must(t, s.Replicas().SyncIdle(0, 2))
	Abandon(s)
	Flip(t, mem, ChunkFile(1), 3)
	s = Reopen(t, mem)
	_, err := Read(t, s, Chunk(1), 1, 0, 7)
	WantKind(t, "read", err, proto.DataCorrupt)
}

// faultScript runs a store in which any disk operation may fail. Every failure must surface as an
// error, and acknowledged data must be read back or refused.
func faultScript(t *testing.T, mem *disk.Mem, what string) {
	s, err := store.Open(DirOptions(mem, "/data"))
	if err != nil {
		return
	}
	if err := s.Identity().Join(Cluster, 1, Capacity, 1); err != nil {
		return
	}
	acked := map[int]Model{}
	put := func(n int, off uint64, data []byte) {
		m := bytes.Clone(acked[n])
		if err := Write(s, Chunk(n), 1, off, data, true); err != nil {
			for i := int(off); i < min(len(m), int(off)+len(data)); i++ {
				m[i] = '?' // either
			}
			acked[n] = m
			return
		}
		(*Model)(&m).Write(off, data)
		acked[n] = m
	}
	put(1, 0, bytes.Repeat([]byte("a"), 10_000))
	put(1, 9_000, bytes.Repeat([]byte("b"), 10_000))
	_ = s.Replicas().SyncIdle(0, 2) // may fail like everything here
	put(1, 4_096, bytes.Repeat([]byte("c"), 8_192))
	put(2, 100_000, []byte("d"))
	if m := acked[1]; s.Zero(Chunk(1), 1, 0, 3_000, 12_000, false) == nil {
		(*Model)(&m).Write(3_000, make([]byte, 12_000))
		acked[1] = m
	} else {
		for i := 3_000; i < min(15_000, len(m)); i++ {
			m[i] = '?'
		}
	}
	_ = s.Sync(Chunk(1), 1)
	put(1, 5, []byte("e"))
	for n, m := range acked {
		got, err := Read(t, s, Chunk(n), 1, 0, Capacity)
		if err != nil {
			continue
		}
		if len(got) < len(m) {
			t.Fatalf("%s: chunk %d has %d bytes of %d", what, n, len(got), len(m))
		}
		for i, c := range m {
			if c != '?' && got[i] != c || c == '?' && !bytes.ContainsRune([]byte("abcde\x00"), rune(got[i])) {
				t.Fatalf("%s: chunk %d byte %d is %q, want %q", what, n, i, got[i], c)
			}
		}
	}
	_ = s.Close()
}

func TestEveryOperationFailsInTurn(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	for _, fault := range []struct {
		err     error
		partial bool
		times   int
	}{{syscall.EIO, false, 1}, {syscall.EIO, true, 1}, {syscall.ENOSPC, true, 1}, {syscall.ENOSPC, false, 3}, {syscall.EIO, false, 0}} {
		for _, op := range []disk.Op{disk.OpOpen, disk.OpRead, disk.OpWrite, disk.OpSync, disk.OpSyncDir, disk.OpRename, disk.OpTruncate, disk.OpPunchHole, disk.OpRemove, disk.OpUsage, disk.OpStat} {
			for after := 0; ; after++ {
				mem := disk.NewMem()
				mem.Inject(disk.Fault{Op: op, After: after, Times: fault.times, Err: fault.err, Partial: fault.partial})
				faultScript(t, mem, fmt.Sprintf("%s fails after %d with %v (%d times, partial %v)", op, after, fault.err, fault.times, fault.partial))
				if mem.Calls(op) <= after {
					break
				}
			}
		}
	}
}

// A restart after the failure returns no wrong byte either.
func TestFaultThenRestart(t *testing.T) {
	for after := range 28 {
		kill := after%2 == 0
		after := after / 2
		for _, partial := range []bool{false, true} {
			mem := disk.NewMem()
			s := OpenJoined(t, DirOptions(mem, "/data"))
			Must(t, Write(s, Chunk(1), 1, 0, bytes.Repeat([]byte("a"), 30_000), true))
			Must(t, s.Replicas().SyncIdle(0, 2))
			remove := mem.Inject(disk.Fault{Op: disk.OpWrite, Path: "chunk-*", After: after, Times: 2, Err: syscall.ENOSPC, Partial: partial})
			for i := range uint64(3) {
				_ = Write(s, Chunk(1), 1, 1000+i*9000, bytes.Repeat([]byte("b"), 9_000), false)
			}
			remove()
			RefreshAll(s)
			if kill {
				Abandon(s)
			} else {
				Must(t, s.Close())
			}
			s = AcceptUnclean(t, Reopen(t, mem))
			got, err := Read(t, s, Chunk(1), 1, 0, Capacity)
			if err != nil || len(got) != 30_000 {
				t.Fatalf("after %d: %d bytes, %v", after, len(got), err)
			}
			if i := bytes.IndexFunc(got, func(c rune) bool { return c != 'a' && c != 'b' }); i >= 0 {
				t.Fatalf("after %d: byte %d is %q", after, i, got[i])
			}
			Must(t, s.Close())
		}
	}
}

// L9: a failed sync is never followed by a successful one.
func TestFailedSyncLosesTheReplica(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
	mem.Inject(disk.Fault{Op: disk.OpSync, Path: "chunk-*", Times: 1})
	WantKind(t, "sync", s.Sync(Chunk(1), 1), proto.DataCorrupt)
	WantKind(t, "sync again", s.Sync(Chunk(1), 1), proto.DataCorrupt)
	if !s.Replicas().State(1).Corrupt || s.Disks()[0].Fault == "" {
		t.Errorf("not reported: %v, %v", s.Replicas().State(1), s.Disks())
	}
	_ = s.Close()
	s = Reopen(t, mem)
	if !s.Replicas().State(1).Unclean {
		t.Error("after a restart it passes for clean")
	}
}
