package agent

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/identity"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// G3: a chunkserver that returns with an older copy of its directories, while the master's log
// knows a later start, reports nothing until all its replicas are durably marked unclean.
func TestFoldersAreSetBack(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoinedAs(t, DirOptions(mem, "/data"), 7, 1)
	for n := range 40 {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("old"), true))
	}
	Must(t, s.Close())
	copied := mem.CrashClone(1)

	s = Reopen(t, mem)
	newest := s.Identity().Incarnation()
	Must(t, Write(s, Chunk(1), 1, 0, []byte("new"), false))
	Must(t, s.Close())

	s = Reopen(t, copied)
	if proto.Incarnation(s.Identity().Incarnation()).Start() != proto.Incarnation(newest).Start() || s.Identity().Incarnation() == newest {
		t.Fatalf("incarnations %d and %d: this shows nothing", newest, s.Identity().Incarnation())
	}
	m, address := StartMaster(t, "127.0.0.1:0", Cluster, 1)
	m.Newest = newest
	stop, _ := startAgent(t, s, address, nil, nil)
	m.Wait(func() bool { return m.Reports > 0 && len(m.Replicas) == 40 })
	stop()
	defer m.Hold()()
	if len(m.Registered) != 2 || proto.Incarnation(m.Registered[1].Incarnation).Start() != proto.Incarnation(newest).Start()+1 {
		t.Errorf("registered %v", m.Registered)
	}
	doubted := func(where string, list map[uint64]*pb.ReplicaState) {
		for id, r := range list {
			if !r.Unclean || r.Complete {
				t.Errorf("%s: chunk %d is %v", where, id, r)
			}
		}
	}
	doubted("reported", m.Replicas)
	Abandon(s)
	s = Reopen(t, copied.CrashClone(2)) // a power cut
	again := map[uint64]*pb.ReplicaState{}
	for _, r := range s.Replicas().BucketStates(0, 1) {
		again[r.Chunk] = r
	}
	if len(again) != 40 {
		t.Errorf("%d replicas are left", len(again))
	}
	doubted("after a power cut", again)
}

// L15: a registered chunkserver that learns of a later start of itself has a clone, and does not
// take the clone's place.
func TestTwinIsRefused(t *testing.T) {
	s := OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
	a := New(s, Options{})
	a.joined = true
	before := s.Identity().Incarnation()
	WantKind(t, "registered again", a.handleRollback(uint64(proto.Incarnation(before).Next(1))), proto.OldEpoch)
	if s.Identity().Incarnation() != before || s.Replicas().State(1).Unclean {
		t.Error("it doubts what it has")
	}
}

func TestStartsAreListedUntilRegistration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		var s *store.Store
		var all []uint64
		for range identity.MaxStarts + 2 {
			mem = mem.CrashClone(1)
			s = Reopen(t, mem)
			all = append(all, s.Identity().Incarnation())
		}
		m := NewFakeMaster()
		runAgent(t, s, m)
		time.Sleep(time.Second)
		m.Update(func() {
			if got, want := m.Registered[0].Starts, slices.Delete(all, 1, 3); !slices.Equal(got, want) {
				t.Errorf("registered with %v, want %v", got, want)
			}
		})
		left, err := disk.DecodeWords("DFSSTRT1", identity.MaxStarts, ContentOf(t, mem, "/data/"+datadir.StartsName))
		if err != nil || left[0][0] != 0 {
			t.Errorf("after the registration: %v, %v", left, err)
		}
	})
}
