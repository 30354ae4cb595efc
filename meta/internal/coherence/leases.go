package coherence

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// MaxLeases is the limit on all leases for a master with so many bytes of memory. They may take a
// sixteenth of it, or an eighth to reach the usual number. 0 is an unknown amount.
func MaxLeases(memory int64) int {
	const usual, most = 4 << 20, 32 << 20
	if memory <= 0 {
		return usual
	}
	return int(min(max(memory/16/leaseBytes, usual), memory/8/leaseBytes, most))
}

const (
	leaseBytes       = 80 // of memory, with its map entry
	maxSessionLeases = 256 << 10
	// RecallTimeout is how long a session that still sends keepalives may ignore a recall.
	RecallTimeout = time.Minute
	// batchSize is how many inodes are processed before the table's lock is released.
	batchSize = 1 << 12
)

// LengthRecoverer finds the length of a file under construction whose writer is gone, and logs it.
// found is false if no chunkserver that may know the length is reachable.
type LengthRecoverer interface {
	RecoverLength(ctx context.Context, ino proto.InodeID) (found bool, err error)
	// OutOfReach reports whether only chunkservers that are down can tell a file's length.
	OutOfReach(ino proto.InodeID) bool
	// TailIsZero reports whether the replicas are known to store nothing beyond the end of a file.
	TailIsZero(ctx context.Context, ino proto.InodeID) bool
}

// UnsyncedData is durability.Service.
type UnsyncedData interface {
	InDoubt(*state.State, proto.InodeID) bool
	Resolve(context.Context, proto.InodeID)
}

// LeaseConfig holds the dependencies of Leases.
type LeaseConfig struct {
	Store      *store.Store
	Sessions   *session.Table
	Lengths    LengthRecoverer
	Unsynced   UnsyncedData // may be nil
	Tombstones Tombstones
	Period     time.Duration // how long leases outlive an answered keepalive; 0 disables them
	// Inherited is the Period of earlier terms. With a Period of 0 their leases are still honored.
	Inherited time.Duration
	Stopping  <-chan struct{} // closed when the term ends
	Memory    int64           // see MaxLeases
	// JournalSeed is random, so that journal IDs differ from those of other terms.
	JournalSeed uint64
	Random      func() uint64 // for cache epochs
	// Fencing reports whether a dead writer may still change the replicas of a file.
	Fencing func(proto.InodeID) bool
}

// Leases is the lease table of one term.
type Leases struct {
	*Journal
	mutations mutations
	offers    offers

	cfg       LeaseConfig
	graceOver chan struct{} // closed when all leases of earlier terms are known or void
	endGrace  sync.Once

	awaitingAbsent atomic.Int32 // requests that wait outside the table

	mu          sync.Mutex // protects the fields below
	table       *leases.Table
	contention  contention
	waiting     map[proto.SessionID]waitRecord
	changers    map[proto.InodeID]*Claim // the last claim that had to wait to change it (changers.go)
	writingBack map[proto.SessionID]writeBack
	// orphans were not open in the reaper's last round. They are leased only to sessions that have
	// them open; otherwise repeated lookups could keep one alive forever.
	orphans map[proto.InodeID]bool
	empty   chan struct{} // closed when no lease is held; nil unless RevokeAll has waited for that
	pause   *writePause   // nil: there is none
	// restated has the exclusive leases that sessions have resumed with. It is nil after the grace
	// period, and without footprints.
	restated map[proto.InodeID]bool
	watched  map[proto.InodeID]chan struct{} // each is closed when its inode is restated
}

// NewLeases returns an empty table, in its grace period if any session is absent.
func NewLeases(cfg LeaseConfig) *Leases {
	limits := leases.Limits{Held: MaxLeases(cfg.Memory), HeldBySession: maxSessionLeases}
	l := &Leases{
		Journal: newJournal(cfg.JournalSeed), cfg: cfg, graceOver: make(chan struct{}),
		table: leases.New(limits, cfg.Sessions.Now), contention: newContention(cfg.Sessions.Now),
		changers: map[proto.InodeID]*Claim{}, waiting: map[proto.SessionID]waitRecord{},
		restated: map[proto.InodeID]bool{}, watched: map[proto.InodeID]chan struct{}{},
		writingBack: map[proto.SessionID]writeBack{},
	}
	l.mutations.current.Store(new(atomic.Int64))
	l.CheckGrace()
	return l
}

// disabled reports whether there are no leases at all, and granting whether there are new ones.
func (l *Leases) disabled() bool { return l.cfg.Period == 0 && l.cfg.Inherited == 0 }
func (l *Leases) granting() bool { return l.cfg.Period > 0 }

// Any reports whether some session may hold a lease.
func (l *Leases) Any() bool { return l.inGrace() || l.Stats().Held > 0 }

// update runs fn on the table and wakes the sessions that have new recalls.
func (l *Leases) update(fn func(t *leases.Table)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fn(l.table)
	if l.empty != nil && l.table.Stats().Held == 0 {
		close(l.empty)
		l.empty = nil
	}
	for _, id := range l.table.News() {
		l.cfg.Sessions.NotifyRecalls(id)
	}
}

// OpenSession starts granting leases to a session. If it is absent, it gets back the exclusive
// leases and range leases that its Hello states.
func (l *Leases) OpenSession(s *session.Session, hello *pb.Hello) {
	if l.disabled() {
		return
	}
	if l.granting() {
		s.EnableLeases()
	}
	chunkSize := l.cfg.Store.Config().ChunkSize
	l.update(func(t *leases.Table) {
		if s.Ended() { // nothing would free its leases
			return
		}
		t.Open(s.ID)
		if l.cfg.Sessions.IsAbsent(s) {
			exclusive := hello.GetExclusive()
			for _, ino := range exclusive[:min(len(exclusive), maxSessionLeases)] {
				l.restore(s.ID, proto.InodeID(ino))
			}
			restoreRanges(t, s.ID, hello, chunkSize)
		}
	})
}

// EndSession frees the leases of a session whose end is logged.
func (l *Leases) EndSession(s *session.Session) {
	l.update(func(t *leases.Table) {
		t.End(s.ID)
		delete(l.waiting, s.ID)
		l.endWriteBack(s.ID)
	})
}

// Exclusive lists the inodes on which a session holds an exclusive lease or a range lease.
func (l *Leases) Exclusive(s *session.Session) []proto.InodeID {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.table.Exclusive(s.ID)
}

// Owns reports whether a session holds exclusive leases on all the inodes, ignoring 0. It is always
// true if none are granted, so that operations pending from an earlier term can be written back.
func (l *Leases) Owns(id proto.SessionID, inodes [4]proto.InodeID) bool {
	if !l.granting() {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ino := range inodes {
		if ino != 0 && l.table.Holds(id, ino) != leases.Exclusive {
			return false
		}
	}
	return true
}

// Spend lets the reaper free an inode without recalling a session's lease on it.
func (l *Leases) Spend(id proto.SessionID, ino proto.InodeID) {
	l.update(func(t *leases.Table) { t.Spend(id, ino) })
}

// AtLimit reports whether a session, or all together, hold as many leases as they may.
func (l *Leases) AtLimit(id proto.SessionID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.table.AtLimit(id)
}

// HoldsRanges reports whether a session holds a range lease on a file.
func (l *Leases) HoldsRanges(id proto.SessionID, ino proto.InodeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.table.HoldsRanges(id, ino)
}

// exclusiveHolder reports whether a session holds an inode exclusively, or another one may.
func (l *Leases) exclusiveHolder(id proto.SessionID, ino proto.InodeID) (self, other bool) {
	if l.disabled() {
		return false, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	self = l.table.Holds(id, ino) == leases.Exclusive
	return self, !self && (l.absentConflict(id, ino, leases.Read) || !l.table.Free(id, ino, leases.Shared))
}

func (l *Leases) heldExclusively(ino proto.InodeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.table.Free(0, ino, leases.Shared)
}

// Strongest returns the highest mode in which a session holds an inode.
func (l *Leases) Strongest(ino proto.InodeID) leases.Mode {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.table.Free(0, ino, leases.None):
		return leases.None
	case l.table.Free(0, ino, leases.Shared):
		return leases.Shared
	}
	return leases.Exclusive
}

// Forget drops the leases on inodes that were reaped.
func (l *Leases) Forget(inodes []proto.InodeID) {
	l.update(func(t *leases.Table) {
		for _, ino := range inodes {
			t.Forget(ino)
		}
	})
}

// Recall asks for the leases on inodes without waiting, and returns the inodes that have none. No
// session expires for ignoring such a recall.
func (l *Leases) Recall(inodes []proto.InodeID) (unleased []proto.InodeID) {
	for batch := range slices.Chunk(inodes, batchSize) {
		var leased []proto.InodeID // a subsequence of batch
		l.update(func(t *leases.Table) { leased = t.Ask(batch) })
		for _, ino := range batch {
			if len(leased) > 0 && leased[0] == ino {
				leased = leased[1:]
			} else {
				unleased = append(unleased, ino)
			}
		}
	}
	return unleased
}

// RecallOrphans is Recall for the reaper. Until its next call, the orphans are leased only to
// sessions that have them open.
func (l *Leases) RecallOrphans(orphans []proto.InodeID) (unleased []proto.InodeID) {
	set := make(map[proto.InodeID]bool, len(orphans))
	for _, ino := range orphans {
		set[ino] = true
	}
	l.update(func(*leases.Table) { l.orphans = set })
	return l.Recall(orphans)
}

// awaitsReaper reports whether an orphan of the reaper's last round still has no name. A round can
// see reserved inodes before they count as open, and those soon become files. It needs l.mu.
func (l *Leases) awaitsReaper(st *state.State, ino proto.InodeID) bool {
	return l.orphans[ino] && state.TransientsOf(st).IsOrphan(ino)
}

// Revoke waits until no session has a lease on an inode, and grants none until release is called.
// It is AdmitWrite for the master's own work.
func (l *Leases) Revoke(ctx context.Context, op string, ino proto.InodeID) (release func(), err error) {
	c := l.NewClaim(&session.Call{Op: op, Subject: wire.InodeName(ino)})
	c.ignoresDoubt = true
	if err := c.AdmitWrite(ctx, c.Exists(ino)); err != nil {
		c.Release()
		return nil, err
	}
	return c.Release, nil
}

// EndKeptOpen waits until no client has an exclusive lease on the inode, and so has kept no open of it
// after its close. The holder keeps its cache.
func (l *Leases) EndKeptOpen(ctx context.Context, ino proto.InodeID) {
	c := l.NewClaim(&session.Call{Op: "recall the lease on", Subject: wire.InodeName(ino)})
	defer c.Release()
	c.ignoresDoubt = true
	_ = c.AdmitRead(ctx, c.Exists(ino)) // a kept open also ends by itself
}

// TakeRecalls returns the recalls that a stream must send. A replaced stream gets none, because
// the client no longer reads it.
func (l *Leases) TakeRecalls(s *session.Session, f *session.Feed) []leases.Recall {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.cfg.Sessions.IsAttached(s, f) {
		return nil
	}
	return l.table.Take(s.ID)
}

// OutstandingRecalls returns the recalls that a new stream must send: those that earlier streams
// sent without an answer, then the new ones.
func (l *Leases) OutstandingRecalls(s *session.Session) []leases.Recall {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append(l.table.Unanswered(s.ID), l.table.Take(s.ID)...)
}

// Return processes a client's answer to a recall, or its voluntary release of leases.
func (l *Leases) Return(s *session.Session, from *session.Feed, answer *pb.Returned) {
	l.cfg.Sessions.ReportDelegated(s, from, answer)
	if answer.Keep < 0 || answer.Keep > pb.LeaseMode_LEASE_EXCLUSIVE {
		return
	}
	for inodes := range slices.Chunk(wire.IDs[proto.InodeID](answer.Inodes), batchSize) {
		l.update(func(t *leases.Table) {
			// An eviction from a replaced stream could end a lease that was acquired since.
			if answer.Number != 0 || l.cfg.Sessions.IsAttached(s, from) {
				t.Return(s.ID, answer.Number, leases.Mode(answer.Keep), inodes)
			}
		})
	}
}

// Overdue lists the sessions with outstanding recalls or pushed sizes whose leases have run out.
func (l *Leases) Overdue() (list []*session.Session) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range append(l.table.Owing(), l.cfg.Sessions.OwingSizes()...) {
		if s := l.cfg.Sessions.Unrenewed(id, l.cfg.Period); s != nil {
			list = append(list, s)
		}
	}
	return list
}

// IgnoresRecall reports whether a session has left a recall or a pushed size unanswered for RecallTimeout.
// Its keepalives must not be answered, so that its leases run out and it becomes overdue.
func (l *Leases) IgnoresRecall(s *session.Session) bool {
	age, outstanding := l.RecallAge(s.ID)
	return outstanding && age >= RecallTimeout || l.cfg.Sessions.PushAge(s.ID) >= RecallTimeout
}

// RecallAge returns the age of the oldest recall that a session is obliged to answer.
func (l *Leases) RecallAge(id proto.SessionID) (age time.Duration, outstanding bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	since, outstanding := l.table.OwesSince(id)
	if !outstanding {
		return 0, false
	}
	return l.cfg.Sessions.Now().Sub(since), true
}

// Stats counts leases, waiting claims and recalls.
func (l *Leases) Stats() leases.Stats {
	l.mu.Lock()
	defer l.mu.Unlock()
	stats := l.table.Stats()
	stats.Waiting += int(l.awaitingAbsent.Load())
	return stats
}
