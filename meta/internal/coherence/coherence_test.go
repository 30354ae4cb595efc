package coherence

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// fixture is one term's tables over a store with one file.
type fixture struct {
	t        *testing.T
	store    *store.Store
	file     proto.InodeID
	sessions *session.Table
	leases   *Leases
	locks    *Locks
	stop     chan struct{}
}

func withFixture(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, store: storetest.New(t)}
		made := storetest.AddFile(t, f.store, "f", storetest.AddNodes(t, f.store, 3)...)
		f.file = made.Inode
		storetest.Apply(t, f.store, &state.Commit{Inode: f.file, Size: 1, Chunks: []proto.ChunkID{made.Chunks[0].ID}})
		f.newTerm()
		test(f)
	})
}

func (f *fixture) newTerm() {
	f.sessions, f.stop = session.NewTable(f.store, session.NewClock(time.Now)), make(chan struct{})
	f.leases = NewLeases(LeaseConfig{
		Store: f.store, Sessions: f.sessions, Lengths: unreachable{}, Period: time.Second, Stopping: f.stop,
		Tombstones: session.LoadTombstones(f.store, time.Now, slog.New(slog.DiscardHandler)),
	})
	f.locks = NewLocks(f.leases)
}

// unreachable is a cluster whose chunkservers are all down.
type unreachable struct{}

func (unreachable) RecoverLength(context.Context, proto.InodeID) (bool, error) { return false, nil }
func (unreachable) OutOfReach(proto.InodeID) bool                              { return true }
func (unreachable) TailIsZero(context.Context, proto.InodeID) bool             { return false }

type peer struct {
	*fixture
	session *session.Session
	feed    *session.Feed
}

func (f *fixture) connect() *peer {
	s, err := f.sessions.Open(&pb.Hello{Client: "test"})
	if err != nil {
		f.t.Fatal(err)
	}
	f.leases.OpenSession(s, nil)
	return &peer{f, s, f.sessions.Attach(s)}
}

func (p *peer) claim() *Claim {
	c := p.leases.NewClaim(&session.Call{Session: p.session})
	return &c
}

func (p *peer) own() {
	c := p.claim()
	defer c.Release()
	if err := c.Acquire(p.t.Context(), true, c.Exists(p.file)); err != nil || len(c.Grants.GetExclusive()) != 1 {
		p.t.Fatalf("acquire: %v, %v", c.Grants, err)
	}
}

// answer expects one recall down to keep and answers it.
func (p *peer) answer(keep leases.Mode) {
	p.t.Helper()
	recalls := p.leases.TakeRecalls(p.session, p.feed)
	if len(recalls) != 1 || recalls[0].Keep != keep {
		p.t.Fatalf("recalls %+v, want one that keeps %v", recalls, keep)
	}
	p.leases.Return(p.session, p.feed, &pb.Returned{Number: recalls[0].Number, Keep: pb.LeaseMode(keep), Inodes: []uint64{uint64(p.file)}})
}

// blocked starts fn and requires it to wait.
func (f *fixture) blocked(fn func() error) <-chan error {
	f.t.Helper()
	done := make(chan error, 1)
	go func() { done <- fn() }()
	if synctest.Wait(); len(done) > 0 {
		f.t.Fatalf("the request did not wait: %v", <-done)
	}
	return done
}

func TestWritersWaitForTheWriteBackOfASuccessor(t *testing.T) { // G3
	for name, end := range map[string]func(*peer){
		"it is done":       func(a *peer) { a.leases.NoteWriteBack(a.session, &pb.Hello{}) },
		"its session ends": func(a *peer) { a.leases.EndSession(a.session) },
		"it is stuck":      func(*peer) { time.Sleep(RecallTimeout) },
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(f *fixture) {
				a, b := f.connect(), f.connect()
				a.own()
				write := b.claim()
				defer write.Release()
				done := f.blocked(func() error { return write.Acquire(f.t.Context(), true, write.Exists(f.file)) })
				f.leases.NoteWriteBack(a.session, &pb.Hello{WritingBack: true, Open: []*pb.OpenCount{{Inode: uint64(f.file), Use: pb.OpenUse_USE_WRITE}}})
				a.answer(leases.None)
				if synctest.Wait(); len(done) > 0 {
					t.Fatal("the writer goes first")
				}
				own := a.claim()
				if err := own.AdmitWrite(f.t.Context(), own.Exists(f.file)); err != nil {
					t.Fatal(err)
				}
				own.Release()
				if end(a); <-done != nil {
					t.Error("the writer fails")
				}
			})
		})
	}
}

func TestReadDowngradesAndWriteRevokes(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a, b := f.connect(), f.connect()
		a.own()
		read := b.claim()
		done := f.blocked(func() error { return read.AdmitRead(f.t.Context(), read.Exists(f.file)) })
		a.answer(leases.Shared)
		if err := <-done; err != nil || len(read.Grants.GetShared()) != 1 {
			t.Fatalf("read: %v, %v", read.Grants, err)
		}
		read.Release()

		var release func()
		done = f.blocked(func() (err error) { release, err = f.leases.Revoke(f.t.Context(), "test", f.file); return err })
		a.answer(leases.None)
		b.answer(leases.None)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		for _, want := range []int{0, 1} {
			c := a.claim()
			if err := c.AdmitRead(f.t.Context(), c.Exists(f.file)); err != nil || len(c.Grants.GetShared()) != want {
				t.Errorf("grants %v (%v), want %d", c.Grants, err, want)
			}
			release()
		}
	})
}

func TestUnansweredRecallMakesASessionOverdue(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a, c := f.connect(), f.connect().claim()
		a.own()
		done := f.blocked(func() error { return c.AdmitWrite(f.t.Context(), c.Exists(f.file)) })
		if len(f.leases.Overdue()) != 0 {
			t.Error("overdue within the lease time")
		}
		time.Sleep(time.Second)
		if overdue := f.leases.Overdue(); len(overdue) != 1 || overdue[0] != a.session {
			t.Errorf("overdue: %v", overdue)
		}
		close(f.stop)
		if err := <-done; proto.KindOf(err) != proto.Unavailable {
			t.Errorf("at the end of the term: %v", err)
		}
	})
}

func TestRequestsWaitForLeasesOfTheLastTerm(t *testing.T) {
	withFixture(t, func(f *fixture) {
		id := f.connect().session.ID
		storetest.Apply(t, f.store, &state.SetFootprint{Session: id, Footprint: footprint.Everything()})
		f.newTerm()
		c := f.connect().claim()
		done := f.blocked(func() error { return c.AdmitRead(f.t.Context(), c.Exists(f.file)) })
		if len(f.leases.Awaited()) != 1 {
			t.Error("the wait was not recorded")
		}
		a := &peer{fixture: f, session: f.sessions.Find(id)}
		f.leases.OpenSession(a.session, &pb.Hello{Exclusive: []uint64{uint64(f.file)}})
		a.feed = f.sessions.Attach(a.session)
		f.leases.CheckGrace()
		synctest.Wait()
		a.answer(leases.Shared)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestFileOfUnknownLengthIsReadWithoutALeaseAndNotWritten(t *testing.T) {
	withFixture(t, func(f *fixture) {
		storetest.Apply(t, f.store, &state.Commit{Inode: f.file, Growing: true})
		a := f.connect()
		read, write := a.claim(), a.claim()
		if err := read.AdmitRead(f.t.Context(), read.Exists(f.file)); err != nil || read.Grants != nil {
			t.Errorf("read: %v, %v", read.Grants, err)
		}
		write.NeedLength = true
		if err := write.AdmitWrite(f.t.Context(), write.Exists(f.file)); proto.KindOf(err) != proto.Unavailable {
			t.Errorf("write: %v", err)
		}
	})
}

func TestDelegatedLocksAreHandedOverBeforeOthersLock(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a, b := f.connect(), f.connect()
		a.own()
		lock := &pb.Lock{Inode: uint64(f.file), Mode: pb.LockMode_LOCK_EXCLUSIVE, End: 9}
		if _, delegated, err := f.locks.Set(f.t.Context(), a.claim(), &pb.SetLockRequest{Lock: lock, Keep: true}); !delegated {
			t.Fatalf("not delegated: %v", err)
		}
		var queued bool
		done := f.blocked(func() (err error) {
			queued, _, err = f.locks.Set(f.t.Context(), b.claim(), &pb.SetLockRequest{Lock: lock, Wait: true, Ticket: 5})
			return err
		})
		if lost, kind := f.locks.HandOver(f.t.Context(), a.session, []*pb.Lock{lock}); lost != 0 || kind != proto.OK {
			t.Fatalf("hand over: %d lost, %v", lost, kind)
		}
		a.answer(leases.Shared)
		if err := <-done; err != nil || !queued {
			t.Fatalf("queued %v, %v", queued, err)
		}
		f.locks.EndSession(a.session)
		if tickets, _ := b.feed.TakeLockGrants(); !slices.Equal(tickets, []uint64{5}) {
			t.Errorf("granted %v", tickets)
		}
	})
}
