package replica_test

import (
	"bytes"
	"strings"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

func TestVersionFencing(t *testing.T) {
	s := OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
	Must(t, Write(s, Chunk(1), 5, 0, []byte("five"), true))
	for _, c := range []struct {
		name string
		do   func() error
		want proto.Kind
	}{
		{"write older", func() error { return Write(s, Chunk(1), 4, 0, []byte("x"), false) }, proto.WrongVersion},
		{"write newer", func() error { return Write(s, Chunk(1), 6, 0, []byte("x"), false) }, proto.WrongVersion},
		{"create newer", func() error { return Write(s, Chunk(1), 6, 0, []byte("x"), true) }, proto.WrongVersion},
		{"zero older", func() error { return s.Zero(Chunk(1), 4, 0, 0, 1, false) }, proto.WrongVersion},
		{"sync older", func() error { return s.Sync(Chunk(1), 4) }, proto.WrongVersion},
		{"read older", func() error { _, err := Read(t, s, Chunk(1), 4, 0, 1); return err }, proto.WrongVersion},
		{"set older", func() error { return s.SetVersion(1, 4, false) }, proto.WrongVersion}, // L3
		{"set the same", func() error { return s.SetVersion(1, 5, false) }, proto.OK},
		{"set absent", func() error { return s.SetVersion(2, 5, false) }, proto.NoReplica},
		{"create by set", func() error { return s.SetVersion(2, 5, true) }, proto.OK},
		{"write to it", func() error { return Write(s, Chunk(2), 5, 0, []byte("x"), false) }, proto.OK},
		{"set newer", func() error { return s.SetVersion(1, 8, false) }, proto.OK},
		{"write the old", func() error { return Write(s, Chunk(1), 5, 0, []byte("x"), false) }, proto.WrongVersion},
		{"write the new", func() error { return Write(s, Chunk(1), 8, 4, []byte("+"), false) }, proto.OK},
		{"copy older", func() error { return s.Copy(t.Context(), 1, 7, SourceOf(s, 2)) }, proto.WrongVersion}, // L1
		{"delete older", func() error { return s.Delete(1, 7, 1) }, proto.WrongVersion},
		{"delete by old master", func() error { return s.Delete(1, 8, 0) }, proto.OldEpoch}, // G10
		{"still there", func() error { _, err := Read(t, s, Chunk(1), 8, 0, 1); return err }, proto.OK},
		{"delete by new master", func() error { return s.Delete(1, 8, 3) }, proto.OK},
		{"delete again", func() error { return s.Delete(1, 8, 3) }, proto.OK},
		{"gone", func() error { _, err := Read(t, s, Chunk(1), 8, 0, 1); return err }, proto.NoReplica},
		{"order of the master before", func() error { return s.Delete(2, 8, 2) }, proto.OldEpoch},
	} {
		err := c.do()
		WantKind(t, c.name, err, c.want)
		if c.want == proto.WrongVersion && !strings.Contains(err.Error(), "version 5") && !strings.Contains(err.Error(), "version 8") {
			t.Errorf("%s: %q does not tell the replica's version", c.name, err)
		}
	}
	Must(t, s.Close())
}

func TestVersionAndEpochAreDurable(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("hello"), true))
	Must(t, s.SetVersion(1, 2, false))
	Must(t, s.Identity().AcceptEpoch(7))
	for seed := range uint64(50) {
		s := AcceptUnclean(t, Reopen(t, mem.CrashClone(seed)))
		if got, err := Read(t, s, Chunk(1), 2, 0, 10); err != nil || string(got) != "hello" {
			t.Fatalf("after a crash: %q, %v", got, err)
		}
		WantKind(t, "old master", s.Delete(1, 2, 6), proto.OldEpoch)
	}
}

// Confirming a version again costs no sync, however much was written meanwhile, because a writer is
// waiting. A version that no sync has made durable yet costs one.
func TestConfirmingAVersionAgainSyncsNothing(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("one"), true))
	syncs := 0
	mem.SetHook(func(op disk.Op, _ string) error {
		if op == disk.OpSync {
			syncs++
		}
		return nil
	})
	for i, want := range []int{1, 1, 2, 2} {
		Must(t, s.SetVersion(1, proto.Version(1+i/2), false))
		if syncs != want {
			t.Fatalf("order %d: %d syncs, want %d", i, syncs, want)
		}
		Must(t, Write(s, Chunk(1), proto.Version(1+i/2), 0, []byte("more"), false))
	}
	mem.Inject(disk.Fault{Op: disk.OpSync, Times: 1})
	if err := s.SetVersion(1, 3, false); err == nil {
		t.Error("confirmed without a sync")
	}
	WantKind(t, "confirm after a failed sync", s.SetVersion(1, 3, false), proto.DataCorrupt) // L9
	mem.SetHook(nil)
	Must(t, s.Close())
}

// A writer waits while its chain is replaced, so a clean replica that moves to the next version
// syncs only that. One that skipped a version may have missed a sync, and an unclean one may have
// lost data, so those are synced in full (G1).
func TestWhatAVersionMakesDurable(t *testing.T) {
	content := bytes.Repeat([]byte("b"), 20_000)
	for name, c := range map[string]struct {
		to    proto.Version
		crash bool
		all   bool
	}{"next": {to: 2}, "skipped": {to: 3, all: true}, "unclean": {to: 2, crash: true, all: true}} {
		kept := 0
		const seeds = 40
		for seed := range uint64(seeds) {
			mem := disk.NewMem()
			s := OpenJoined(t, DirOptions(mem, "/data"))
			Must(t, Write(s, Chunk(1), 1, 0, bytes.Repeat([]byte("a"), 20_000), true))
			Must(t, s.Sync(Chunk(1), 1))
			Must(t, Write(s, Chunk(1), 1, 0, content, false))
			if c.crash {
				mem = mem.CrashClone(1)
				s = Reopen(t, mem)
				Must(t, s.MakeAuthoritative(1, c.to))
				content, _ = Read(t, s, Chunk(1), c.to, 0, 20_000)
			} else {
				Must(t, s.SetVersion(1, c.to, false))
			}
			after := Reopen(t, mem.CrashClone(seed))
			if v := after.Replicas().State(1).Version; v != uint64(c.to) {
				t.Fatalf("%s, seed %d: version %d", name, seed, v)
			}
			got, err := Read(t, AcceptUnclean(t, after), Chunk(1), c.to, 0, 20_000)
			Must(t, err)
			if bytes.Equal(got, content) {
				kept++
			}
		}
		if c.all != (kept == seeds) {
			t.Errorf("%s: what was written is there after %d of %d crashes", name, kept, seeds)
		}
	}
}

// AdoptUnclean leaves a replica unclean at the new version, also across stops and power losses: its
// bytes may differ from other replicas of that version, and the master has not made them
// authoritative (G3). It keeps all its data.
func TestTakenOnIsUnclean(t *testing.T) {
	data := bytes.Repeat([]byte("a"), 20_000)
	for name, stop := range map[string]func(*testing.T, *disk.Mem, *store.Store) *disk.Mem{
		"goes on":       nil,
		"stopped":       func(t *testing.T, mem *disk.Mem, s *store.Store) *disk.Mem { Must(t, s.Close()); return mem },
		"without power": func(t *testing.T, mem *disk.Mem, s *store.Store) *disk.Mem { return mem.CrashClone(1) },
	} {
		t.Run(name, func(t *testing.T) {
			mem := disk.NewMem()
			s := OpenJoined(t, DirOptions(mem, "/data"))
			Must(t, Write(s, Chunk(1), 1, 0, data, true))
			Must(t, s.Sync(Chunk(1), 1))
			Must(t, s.Replicas().SyncIdle(0, 1))
			Must(t, s.AdoptUnclean(1, 2))
			Must(t, s.Replicas().SyncIdle(0, 1))
			if stop != nil {
				s = Reopen(t, stop(t, mem, s))
			}
			if r := s.Replicas().State(1); r.GetVersion() != 2 || !r.GetUnclean() {
				t.Fatalf("the replica is %v", r)
			}
			_, err := Read(t, s, Chunk(1), 2, 0, 10)
			WantKind(t, "read", err, proto.NoReplica)
			WantKind(t, "take an older one on", s.AdoptUnclean(1, 1), proto.WrongVersion)
			Must(t, s.MakeAuthoritative(1, 2))
			if got, err := Read(t, s, Chunk(1), 2, 0, 20_000); err != nil || !bytes.Equal(got, data) {
				t.Errorf("%d bytes, %v", len(got), err)
			}
			Must(t, s.Close())
		})
	}
}

// A replica that may lack acknowledged writes stays incomplete at the version that it adopts (L9).
func TestTakenOnStaysIncomplete(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("synced"), true))
	Must(t, s.Sync(Chunk(1), 1))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("acknowledged"), false))
	s = Reopen(t, mem.CrashClone(1))
	Must(t, s.AdoptUnclean(1, 2))
	if r := s.Replicas().State(1); !r.GetUnclean() || r.GetComplete() {
		t.Errorf("the replica is %v", r)
	}
	Must(t, s.Close())
}

// A write that failed elsewhere in the chain is reported until the version is raised. After a stop,
// clean or not, the replica counts as unclean (G3).
func TestBrokenUntilTheVersionIsRaised(t *testing.T) {
	for _, clean := range []bool{true, false} {
		mem := disk.NewMem()
		s := OpenJoined(t, DirOptions(mem, "/data"))
		Must(t, Write(s, Chunk(1), 1, 0, []byte("not acknowledged"), true))
		s.NoteBroken(Chunk(1), 2)
		if st := s.Replicas().State(1); st.Broken {
			t.Errorf("of another version: %v", st)
		}
		s.NoteBroken(Chunk(1), 1)
		s.NoteBroken(Chunk(9), 1)
		Must(t, s.Replicas().SyncIdle(0, 1))
		if st := s.Replicas().State(1); !st.Broken || st.Unclean {
			t.Errorf("after a failed write: %v", st)
		}
		if clean {
			Must(t, s.Close())
		} else {
			Abandon(s)
		}
		s = Reopen(t, mem)
		if st := s.Replicas().State(1); !st.Unclean || st.Complete != clean {
			t.Errorf("after a stop, clean %v: %v", clean, st)
		}
		Must(t, s.MakeAuthoritative(1, 2))
		Must(t, s.Close())
		s = Reopen(t, mem)
		if st := s.Replicas().State(1); st.Unclean || st.Broken {
			t.Errorf("settled: %v", st)
		}
		Must(t, s.Close())
	}
}

// The master syncs a replica before it becomes a chunk's only source. If that one then came back
// unclean from a power cut, its writers would get EIO for data that is durable.
func TestSyncedReplicaIsCleanAtItsNextVersion(t *testing.T) {
	for name, writtenAgain := range map[string]bool{"synced": false, "written again": true} {
		for seed := range uint64(20) {
			mem := disk.NewMem()
			s := OpenJoined(t, DirOptions(mem, "/data"))
			Must(t, Write(s, Chunk(1), 1, 0, []byte("synced"), true))
			s.NoteBroken(Chunk(1), 1)
			Must(t, s.Sync(Chunk(1), 1))
			if writtenAgain {
				Must(t, Write(s, Chunk(1), 1, 0, []byte("unsynced"), false))
			}
			Must(t, s.SetVersion(1, 2, false))
			after := Reopen(t, mem.CrashClone(seed))
			if r := after.Replicas().State(1); r.GetVersion() != 2 || r.GetUnclean() != writtenAgain {
				t.Fatalf("%s, seed %d: the replica is %v", name, seed, r)
			}
			if got, err := Read(t, after, Chunk(1), 2, 0, 10); !writtenAgain && (err != nil || string(got) != "synced") {
				t.Fatalf("seed %d: read %q, %v", seed, got, err)
			}
		}
	}
}
