package session

import (
	"log/slog"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// expiries is a master with a file of one byte.
type expiries struct {
	*Tombstones
	t     *testing.T
	store *store.Store
	file  proto.InodeID
}

func newExpiries(t *testing.T) *expiries {
	e := &expiries{t: t, store: storetest.New(t)}
	e.file = storetest.AddFile(t, e.store, "f", storetest.AddNodes(t, e.store, 3)...).Inode
	storetest.Apply(t, e.store, &state.Commit{Inode: e.file, Size: 1})
	e.newTerm()
	return e
}

func (e *expiries) newTerm() {
	ts := LoadTombstones(e.store, time.Now, slog.New(slog.DiscardHandler))
	e.Tombstones = ts
	e.store.Observe(func(st *state.State, c state.Command, _ []state.Chunk, _ *state.Result) { ts.Applied(st, c) })
}

// expire ends a session with leases, which is absent if it has no inodes.
func (e *expiries) expire(inodes ...proto.InodeID) proto.SessionID {
	s := mustOpen(e.t, NewTable(e.store, NewClock(time.Now)))
	s.EnableLeases()
	if err := e.LogExpiry(s, inodes, len(inodes) == 0); err != nil {
		e.t.Fatal(err)
	}
	return s.ID
}

// conflict reclaims the file for a client that does not know its change counter.
func (e *expiries) conflict(id proto.SessionID) (why string) {
	e.store.Read(func(st *state.State) { why = e.Conflict(st, e.Find(id), &pb.ReclaimRequest{Inode: uint64(e.file)}) })
	return why
}

func (e *expiries) reclaimable() (yes bool) {
	e.store.Read(func(st *state.State) { yes = e.Reclaimable(st, e.file) })
	return yes
}

func TestTombstoneKeepsItsInodesInTheNextTerm(t *testing.T) {
	e := newExpiries(t)
	id := e.expire(e.file)
	e.newTerm()
	if !e.Inherited() || !e.Retains(e.file, false) || e.Retains(e.file+1, true) {
		t.Error("the tombstone must retain exactly the session's files")
	}
	if why := e.conflict(id); why != "" {
		t.Error(why)
	}
}

func TestOtherExpiriesNeitherSupersedeNorEvictATombstone(t *testing.T) {
	e := newExpiries(t)
	id := e.expire(e.file)
	e.newTerm()
	for range 1 << 10 {
		e.expire()
	}
	released := e.expire(e.file)
	e.Release(e.Find(released))
	for _, fenced := range []bool{false, true} {
		if e.Prune(state.Ages{}, time.Hour, func() bool { return fenced }); (e.Find(released) == nil) != fenced {
			t.Errorf("fenced %v, and the released tombstone is %v", fenced, e.Find(released))
		}
	}
	if e.Find(id) == nil || e.conflict(id) != "" {
		t.Error("the first session can no longer reclaim its file")
	}
}

func TestWritesAreAnnouncedOnceForEachExpiry(t *testing.T) {
	e := newExpiries(t)
	if e.expire(e.file + 1); e.reclaimable() {
		t.Error("a file that no tombstone lists is reclaimable")
	}
	for _, inodes := range [][]proto.InodeID{{e.file}, nil, {e.file}} {
		id := e.expire(inodes...)
		if !e.reclaimable() {
			t.Errorf("not reclaimable after an expiry with the inodes %v", inodes)
		}
		storetest.Apply(t, e.store, &state.AnnounceWrite{Inode: e.file})
		if e.reclaimable() || e.conflict(id) == "" {
			t.Errorf("reclaimable after an announced write, with the inodes %v", inodes)
		}
	}
}

func TestTombstoneWithTooManyInodesRetainsAll(t *testing.T) {
	e := newExpiries(t)
	inodes := make([]proto.InodeID, state.MaxExpiredInodes+1)
	for i := range inodes {
		inodes[i] = e.file + proto.InodeID(i)
	}
	id := e.expire(inodes...)
	if _, listed := e.Find(id).Find(e.file); listed || !e.Retains(e.file, false) || !e.reclaimable() {
		t.Errorf("listed %v, retained %v, reclaimable %v", listed, e.Retains(e.file, false), e.reclaimable())
	}
}
