package datadir_test

import (
	"context"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// inCondition lists what is reported as slow, or as failing.
func inCondition(s *store.Store) (slow, failing []proto.ChunkID) {
	for _, r := range s.Replicas().BucketStates(0, 1) {
		if r.Slow {
			slow = append(slow, proto.ChunkID(r.Chunk))
		}
		if r.Failing {
			failing = append(failing, proto.ChunkID(r.Chunk))
		}
	}
	return slow, failing
}

// newOnesGoTo fails unless ten new replicas go to the directory.
func newOnesGoTo(t *testing.T, s *store.Store, first int, path string) {
	t.Helper()
	for n := first; n < first+10; n++ {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("new"), true))
		if got := VolumeOf(s, proto.ChunkID(n)).Path(); got != path {
			t.Errorf("a new replica went to %s", got)
		}
	}
}

// A disk that fails any operation leaves service: it gets no new replicas, the master is told to
// re-replicate its own, and they stay readable as long as possible.
func TestDiskFails(t *testing.T) {
	for name, fault := range map[string]disk.Fault{
		"write": {Op: disk.OpWrite, Path: "/b/*/*"}, "sync": {Op: disk.OpSync, Path: "/b/*"}, "remounted read-only": {Op: disk.OpOpen, Path: "/b/" + datadir.ProbeName, Err: syscall.EROFS},
	} {
		t.Run(name, func(t *testing.T) {
			mem := disk.NewMem()
			s, inB := Spread(t, mem)
			mem.Inject(fault)
			if name == "write" { // found by a request
				WantKind(t, "write", Write(s, Chunk(int(inB[0])), 1, 0, []byte("x"), false), proto.IO)
			} else if took := s.Volumes()[1].ProbeOnce(); took >= 0 { // found on an idle disk
				t.Errorf("the probe took %v", took)
			}
			s.ReportConditions()
			if ids, _ := s.Replicas().Changes().Take(100); !slices.Equal(ids, inB) || len(s.Replicas().Changes().Woken()) != 1 {
				t.Errorf("told with the next heartbeat: %v", ids)
			}
			if s.ReportConditions(); s.Replicas().Changes().Len() > 0 {
				t.Error("told twice")
			}
			if slow, failing := inCondition(s); len(slow) > 0 || !slices.Equal(failing, inB) {
				t.Errorf("slow %v, failing %v", slow, failing)
			}
			if a, b := s.Volumes()[0].Status(), s.Volumes()[1].Status(); a.Fault != "" || a.Sick || !strings.Contains(b.Fault, "/b: ") || strings.Count(b.Fault, "input/output error") != 1 || strings.Contains(b.Fault, "/b /b") || !b.Sick || b.FreeBytes != 0 {
				t.Errorf("status %v, %v", a, b)
			}
			if got, err := Read(t, s, Chunk(int(inB[1])), 1, 0, 100); err != nil || string(got) != "content" {
				t.Errorf("read %q, %v", got, err)
			}
			newOnesGoTo(t, s, 21, "/a")
		})
	}
}

// The background sync does not retry a failed disk every second, but a stop does try it.
func TestFailingDiskIsLeftAlone(t *testing.T) {
	mem := disk.NewMem()
	s, inB := Spread(t, mem)
	mem.Inject(disk.Fault{Op: disk.OpWrite, Path: "/b/*/*"})
	WantKind(t, "write", Write(s, Chunk(int(inB[0])), 1, 0, []byte("x"), false), proto.IO)
	wrote := false
	mem.SetHook(func(op disk.Op, name string) error {
		wrote = wrote || op == disk.OpWrite && strings.HasPrefix(name, "/b/")
		return nil
	})
	if err := s.Replicas().SyncIdle(time.Nanosecond, 1); err != nil || wrote {
		t.Errorf("settling in service: %v, wrote there: %v", err, wrote)
	}
	if err := s.Replicas().SyncIdle(0, 1); err == nil || !wrote {
		t.Errorf("settling at a stop: %v, wrote there: %v", err, wrote)
	}
}

// If one disk has failed, the stop is still clean in the other directories.
func TestStopWithAFailedDisk(t *testing.T) {
	mem := disk.NewMem()
	s, inB := Spread(t, mem)
	mem.Inject(disk.Fault{Op: disk.OpSyncAll, Path: "/b/*", Err: syscall.ENOSYS}) // EIO would hit /a too
	lift := mem.Inject(disk.Fault{Op: disk.OpSync, Path: "/b/*/*"})
	for n := 1; n <= 20; n++ {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("changed"), false))
	}
	if err := s.Close(); err == nil {
		t.Error("the stop says nothing of what could not be saved")
	}
	lift()
	s = OpenJoined(t, DirOptions(mem, "/a", "/b"))
	for _, vol := range s.Volumes() {
		if clean := vol.Path() == "/a"; vol.Intact() != clean {
			t.Errorf("the last stop of %s was clean: %v", vol.Path(), vol.Intact())
		}
	}
	for n := 1; n <= 20; n++ {
		id := proto.ChunkID(n)
		if unclean := s.Replicas().State(id).Unclean; unclean && !slices.Contains(inB, id) {
			t.Errorf("replica %d is unclean", n)
		}
	}
}

// A full disk is healthy: its replicas stay, and it takes writes again when it has space.
func TestFullDiskStaysInService(t *testing.T) {
	mem := disk.NewMem()
	s, inB := Spread(t, mem)
	lift := mem.Inject(disk.Fault{Op: disk.OpWrite, Path: "/b/*/*", Err: syscall.ENOSPC})
	Must(t, Write(s, Chunk(int(inB[0])), 1, 0, []byte("x"), false)) // moves that replica to the other disk
	s.ReportConditions()
	if slow, failing := inCondition(s); len(slow)+len(failing) > 0 || s.Volumes()[1].Status().Fault != "full" {
		t.Errorf("slow %v, failing %v, fault %q", slow, failing, s.Volumes()[1].Status().Fault)
	}
	newOnesGoTo(t, s, 21, "/a")
	lift()
	RefreshAll(s)
	Must(t, Write(s, Chunk(int(inB[1])), 1, 0, []byte("x"), false))
	if st := s.Volumes()[1].Status(); st.Fault != "" {
		t.Errorf("with space again: %v", st)
	}
}

// A disk that stays slow is reported after a while, and new replicas avoid it. It returns to
// service when it has been as fast as the others for long enough.
func TestSlowDiskIsAvoided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s, inB := Spread(t, mem)
		s.SetTypicalLatency(10 * time.Millisecond)
		mem.SetHook(func(op disk.Op, name string) error {
			if op == disk.OpSync && name == "/b/"+datadir.ProbeName {
				time.Sleep(datadir.HangLimit - time.Second)
			}
			return nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, vol := range s.Volumes() {
			go vol.RunProbes(ctx)
		}
		time.Sleep(datadir.ProbeEvery + datadir.SlowAfter)
		s.ReportConditions()
		if s.Replicas().Changes().Len() > 0 {
			t.Error("given up too early")
		}
		time.Sleep((datadir.MedianSamples + 2) * datadir.ProbeEvery)
		s.ReportConditions()
		if ids, _ := s.Replicas().Changes().Take(100); !slices.Equal(ids, inB) {
			t.Errorf("told with the next heartbeat: %v", ids)
		}
		if slow, failing := inCondition(s); !slices.Equal(slow, inB) || len(failing) > 0 {
			t.Errorf("slow %v, failing %v", slow, failing)
		}
		if st := s.Volumes()[1].Status(); !st.Sick || st.Fault != "" || st.FreeBytes == 0 || st.LatencyUs == 0 {
			t.Errorf("status %v", st)
		}
		newOnesGoTo(t, s, 21, "/a")
		Must(t, Write(s, Chunk(int(inB[0])), 1, 0, []byte("x"), false)) // what is there is served
		s.Replicas().Changes().Take(100)
		mem.SetHook(nil)
		time.Sleep(datadir.MinProbation + 3*datadir.ProbeEvery)
		if s.ReportConditions(); s.Replicas().Changes().Len() != len(inB) || s.Volumes()[1].Status().Sick {
			t.Errorf("not in service again: %v", s.Volumes()[1].Status())
		}
	})
}

// A suspected disk is probed. If it hangs, writes to it fail instead of waiting, and the other
// directories are unaffected.
func TestDiskInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s, inB := Spread(t, mem)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, vol := range s.Volumes() {
			go vol.RunProbes(ctx)
		}
		doubt := func() {
			s.SuspectHang()
			time.Sleep(2 * datadir.HangAfter)
		}
		inB1 := Chunk(int(inB[0]))
		if doubt(); s.Volumes()[0].IsHanging() || s.Volumes()[1].IsHanging() {
			t.Error("a doubt alone condemns no disk")
		}
		hung := make(chan struct{})
		mem.SetHook(func(op disk.Op, name string) error {
			if op == disk.OpSync && name == "/b/"+datadir.ProbeName {
				<-hung
			}
			return nil
		})
		doubt()
		WantKind(t, "a write that would hang", Write(s, inB1, 1, 0, []byte("x"), false), proto.Unavailable)
		newOnesGoTo(t, s, 21, "/a")
		if st := s.Volumes()[1].Status(); !st.Sick || st.Fault == "" || st.FreeBytes != 0 {
			t.Errorf("status %v", st)
		}
		s.Volumes()[0].SetFull()
		WantKind(t, "a replica for which no other folder has room", Write(s, Chunk(99), 1, 0, []byte("x"), true), proto.Unavailable)
		close(hung)
		synctest.Wait()
		Must(t, Write(s, inB1, 1, 0, []byte("x"), false))
		if st := s.Volumes()[1].Status(); st.Sick {
			t.Errorf("it goes on, and the status is %v", st)
		}
	})
}

// If every disk is slow, new replicas are still placed.
func TestSlowIsBetterThanNowhere(t *testing.T) {
	s := OpenJoined(t, DirOptions(disk.NewMem(), "/a"))
	MakeSlow(t, s.Volumes()[0])
	newOnesGoTo(t, s, 1, "/a")
}

// Incoming copies explain a moderately slow sync, or repair would empty the disk that it fills.
func TestDiskThatTakesCopiesIsNotSlow(t *testing.T) {
	s, _ := Spread(t, disk.NewMem())
	vol, now := s.Volumes()[0], time.Now()
	vol.SetTypicalLatency(time.Millisecond)
	slowAfterAWhile := func() bool {
		for range 20 {
			now = now.Add(datadir.ProbeEvery)
			vol.RecordLatency(now, 200*time.Millisecond)
		}
		return vol.Is(datadir.Slow)
	}
	release, err := vol.AcquireCopySlot(t.Context())
	Must(t, err)
	if slowAfterAWhile() {
		t.Error("slow during a copy")
	}
	if release(); !slowAfterAWhile() {
		t.Error("not slow after the copy")
	}
}
