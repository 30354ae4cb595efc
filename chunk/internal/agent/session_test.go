package agent

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The agent renews the lease with every acknowledged heartbeat.
func TestHeartbeatsRenewTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &session{agent: New(Reopen(t, disk.NewMem()), Options{}), terms: terms{deadAfter: time.Minute}}
		now := time.Now()
		s.acknowledged() // of nothing
		if s.Lease.Valid() {
			t.Error("renewed by nothing")
		}
		for i := range 3 {
			s.sending(now.Add(time.Duration(i) * time.Second))
		}
		s.acknowledged()
		s.acknowledged()
		if time.Sleep(time.Minute + time.Second - time.Nanosecond); !s.Lease.Valid() {
			t.Error("the lease ends before a minute has passed since the second heartbeat")
		}
		if time.Sleep(time.Nanosecond); s.Lease.Valid() {
			t.Error("the lease outlasts the second heartbeat by more than a minute")
		}
	})
}

// A hung disk delays neither heartbeats nor their reports of other replicas. Changes that wait
// for it are reported when it responds again.
func TestHangingDiskDelaysNoHeartbeat(t *testing.T) {
	mem := disk.NewMem()
	s, inB := Spread(t, mem)
	Must(t, s.Identity().AcceptEpoch(3))
	hung, goOn := make(chan struct{}), make(chan struct{})
	mem.SetHook(func(op disk.Op, name string) error {
		if op == disk.OpRename && strings.HasPrefix(name, "/b/") {
			close(hung)
			<-goOn
		}
		return nil
	})
	deleted := make(chan error)
	go func() { deleted <- s.Delete(inB[0], 1, 3) }()
	<-hung
	MakeSlow(t, s.Volumes()[1])
	beats := make(chan *pb.HeartbeatRequest)
	a := &session{agent: New(s, Options{})}
	go func() {
		s.ReportConditions()
		for range 2 {
			request, _ := a.compose(t.Context())
			beats <- request
		}
	}()
	next := func() (slow, removed []proto.ChunkID) {
		t.Helper()
		select {
		case request := <-beats:
			for _, r := range request.Changed {
				if r.Slow {
					slow = append(slow, proto.ChunkID(r.Chunk))
				}
			}
			for _, id := range request.Removed {
				removed = append(removed, proto.ChunkID(id))
			}
		case <-time.After(20 * time.Second):
			t.Fatal("the heartbeat waits for the disk")
		}
		return slow, removed
	}
	if slow, removed := next(); !slices.Equal(slow, inB) || len(removed) > 0 {
		t.Errorf("while the disk hangs: slow %v, removed %v; want %v", slow, removed, inB)
	}
	next()
	close(goOn)
	Must(t, <-deleted)
	for removed := []proto.ChunkID(nil); len(removed) == 0; { // the goroutine that waits for the replica may not have run yet
		go func() {
			request, _ := a.compose(t.Context())
			beats <- request
		}()
		if _, removed = next(); len(removed) > 0 && removed[0] != inB[0] {
			t.Errorf("removed: %v", removed)
		}
	}
}
