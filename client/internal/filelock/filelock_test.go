package filelock

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/session/sessiontest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

func lock(owner uint64, mode fstypes.LockMode, start, end uint64) fstypes.Lock {
	return fstypes.Lock{Owner: owner, Mode: mode, Start: start, End: end}
}

func TestDecide(t *testing.T) {
	table := NewTable()
	for k, step := range []struct {
		lock       fstypes.Lock
		wait, done bool
		want       proto.Kind
	}{
		{lock(1, fstypes.LockShared, 0, 9), false, true, proto.OK},
		{lock(2, fstypes.LockShared, 5, 5), false, true, proto.OK},
		{lock(2, fstypes.LockExclusive, 9, 20), false, true, proto.Conflict},
		{lock(2, fstypes.LockExclusive, 9, 20), true, false, proto.OK},
		{fstypes.Lock{Owner: 3, Flock: true, Mode: fstypes.LockExclusive}, false, true, proto.OK},
		{lock(1, fstypes.LockNone, 9, 9), false, true, proto.OK},
		{lock(2, fstypes.LockExclusive, 9, 20), true, true, proto.OK},
	} {
		if done, err := table.Decide(7, step.lock, step.wait); done != step.done || proto.KindOf(err) != step.want {
			t.Errorf("step %d: %v, %v", k, done, err)
		}
	}
	if n := len(table.All()); n != 4 {
		t.Errorf("%d locks", n)
	}
}

func TestUnansweredRequestPreventsDelegation(t *testing.T) {
	table := NewTable()
	table.record(7, lock(1, fstypes.LockExclusive, 0, 0), false, proto.Timeout)
	unlock := lock(1, fstypes.LockNone, 0, fstypes.LockEnd)
	if table.CanDelegate(7) || !table.HasAny(7) || !table.releasesExclusive(7, unlock) {
		t.Error("the lock may be held, but counts as absent")
	}
	if table.record(7, unlock, false, nil); !table.CanDelegate(7) || table.HasAny(7) {
		t.Error("an unlock of the whole file left doubt")
	}
}

func TestExpireKeepsLostLocksUntilForgotten(t *testing.T) {
	table, l := NewTable(), lock(1, fstypes.LockExclusive, 0, 9)
	table.record(7, l, false, nil)
	table.Expire()
	table.Expire()
	if held := table.Lost(7)[OwnerOf(l)]; held == nil || !held.Overlaps(lock(1, 0, 9, 9)) || table.HasAny(7) {
		t.Errorf("lost: %v", held)
	}
	if table.ForgetLost(); table.Lost(7) != nil {
		t.Error("the loss is still recorded")
	}
}

// file is an open file whose locks are never delegated.
type file struct {
	Delegator
	ino     proto.InodeID
	commits int
}

func (f *file) Inode() proto.InodeID                                       { return f.ino }
func (f *file) Commit(context.Context) error                               { f.commits++; return nil }
func (*file) Revalidate(fstypes.Attr) fstypes.Seen                         { return fstypes.SeenSame }
func (*file) ExpectLease() func(*pb.SetLockReply)                          { return nil }
func (*file) Hold() func()                                                 { return func() {} }
func (*file) SetLocalLock(proto.InodeID, fstypes.Lock, bool) (bool, error) { return false, nil }
func (*file) OfferLocks(proto.InodeID) Offer                               { return Offer{} }
func (*file) HandOverLocks(context.Context, proto.InodeID) error           { return nil }

func TestWaiterGetsTheLockAfterTheCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, table := t.Context(), NewTable()
		sessions := session.New(sessiontest.Config(t, memcluster.Start(t, memcluster.Options{Replicas: 1}).Conn()))
		sessiontest.Run(t, sessions, session.Handler{Locks: table})
		created, _, err := session.Mutate(ctx, sessions, fstypes.Cred{}, "create", proto.Ref{Text: "f"}, func(ctx context.Context, who *pb.Caller) (*pb.CreateReply, error) {
			return sessions.Master().Create(ctx, &pb.CreateRequest{Caller: who, Parent: 1, Name: []byte("f"), Open: true})
		})
		if err != nil {
			t.Fatal(err)
		}
		f := &file{ino: proto.InodeID(created.Attr.Inode)}
		m := New(Config{Table: table, Sessions: sessions, Delegator: f, Background: ctx, Go: func(fn func()) { go fn() }})
		results := make(chan error, 3)
		set := func(owner uint64, mode fstypes.LockMode) {
			_, err := m.Set(ctx, f, lock(owner, mode, 0, 9), true)
			results <- err
		}
		set(1, fstypes.LockExclusive)
		go set(2, fstypes.LockShared)
		if synctest.Wait(); len(results) != 1 || f.commits != 0 {
			t.Fatalf("%d requests have ended, %d commits", len(results), f.commits)
		}
		set(1, fstypes.LockNone)
		for range 3 {
			if err := <-results; err != nil {
				t.Error(err)
			}
		}
		if held := table.Of(f.ino); len(held) != 1 || held[0].Owner != 2 || f.commits != 1 || len(m.requests) != 0 {
			t.Errorf("held: %v; %d commits; %d semaphores", held, f.commits, len(m.requests))
		}
	})
}

func TestHelloClaimsNothingThatARequestInFlightGivesUp(t *testing.T) {
	flock := func(mode fstypes.LockMode) fstypes.Lock { return fstypes.Lock{Owner: 1, Flock: true, Mode: mode} }
	exclusive := lock(1, fstypes.LockExclusive, 0, 9)
	for _, test := range []struct {
		held, request fstypes.Lock
		want          string
	}{
		{exclusive, lock(1, fstypes.LockNone, 5, 20), "0-4:2 "},
		{exclusive, lock(1, fstypes.LockShared, 5, 20), "0-4:2 5-9:1 "},
		{lock(1, fstypes.LockShared, 0, 9), exclusive, "0-9:1 "},
		{flock(fstypes.LockShared), flock(fstypes.LockExclusive), ""},
	} {
		table := NewTable()
		check := func(when string) {
			claimed := ""
			for _, l := range table.All() {
				claimed += fmt.Sprintf("%d-%d:%d ", l.Start, l.End, l.Mode)
			}
			if claimed != test.want {
				t.Errorf("%+v %s: claims %q, want %q", test.request, when, claimed, test.want)
			}
		}
		table.record(7, test.held, false, nil)
		before := table.begin(7, test.request)
		check("in flight")
		table.record(7, test.request, false, proto.Timeout)
		check("unanswered")
		table.record(7, test.request, false, nil)
		table.undo(7, test.request, before)
		check("answered by the old master")
	}
}

func (*file) SetPeers(*pb.LockPeers, bool) {}

func TestGreedyUserLeavesDelegationToOthers(t *testing.T) {
	table := NewTable()
	decide := func(user uint32) (granted int) {
		for ; ; granted++ {
			l := lock(uint64(user), fstypes.LockShared, 2*uint64(granted), 2*uint64(granted))
			l.User = user
			if done, _ := table.Decide(proto.InodeID(user), l, false); !done {
				return granted
			}
		}
	}
	for n := range uint64(2 * maxDelegatedByAll) { // granted by the master
		table.Note(9, lock(1, fstypes.LockShared, 2*n, 2*n))
	}
	for user, want := range []int{0, MaxDelegated, MaxDelegated, MaxDelegated, 0} {
		if got := decide(uint32(user)); got != want {
			t.Errorf("user %d got %d locks locally, want %d", user, got, want)
		}
	}
	if table.Note(9, lock(1, fstypes.LockNone, 0, fstypes.LockEnd)); decide(4) != MaxDelegated {
		t.Error("an unlock made no room")
	}
}
