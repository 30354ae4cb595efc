package coherence

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/ranges"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/locks"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// lockLimits bound the memory for locks: about 130 B for a range, and 1 KB for a locked file.
var lockLimits = locks.Limits{Held: 1 << 20, HeldBySession: 1 << 17, Waits: 1 << 16, WaitsOfSession: 1 << 14}

const maxHandedOver = 1 << 16

// Locks is the table of POSIX and flock locks of one term. No call waits for a lock: the caller is
// queued, and its stream announces the grant.
//
// The locks of a file that the table does not know may be delegated to the holder of its exclusive
// lease, which hands them over before that lease is downgraded. Any other caller therefore recalls
// the lease first. While the table knows a file, its locks are never delegated. Locks.mu is held
// while the lease table is consulted, so that both facts are read at one moment.
type Locks struct {
	leases   *Leases
	sessions *session.Table

	mu    sync.Mutex // protects the fields below
	table *locks.Table
	// lastAbsent is the last session that ended without stating which locks it held.
	lastAbsent proto.SessionID
	// handedOver has the files whose locks one session had alone in this term. No session that was lost
	// in an earlier term can have held one since. Forgetting a file only makes Peers more cautious.
	handedOver *simplelru.LRU[proto.InodeID, struct{}]
}

// NewLocks returns an empty table, in its grace period if any session is absent.
func NewLocks(leases *Leases) *Locks {
	l := &Locks{leases: leases, sessions: leases.cfg.Sessions, table: locks.New(lockLimits)}
	l.handedOver, _ = simplelru.NewLRU[proto.InodeID, struct{}](maxHandedOver, nil) // the size is valid
	l.CheckGrace()
	return l
}

// update runs fn on the table and announces the locks that it granted.
func (l *Locks) update(fn func(t *locks.Table)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.table.SetTime(l.sessions.Now())
	fn(l.table)
	l.sessions.NotifyLockGrants(l.table.TakeTurns())
}

// updateFor is update on behalf of a session. It refuses an ended one, whose EndSession may have
// run already.
func (l *Locks) updateFor(s *session.Session, fn func(t *locks.Table) proto.Kind) proto.Kind {
	kind := proto.SessionExpired
	l.update(func(t *locks.Table) {
		if !s.Ended() {
			kind = fn(t)
		}
	})
	return kind
}

// EndSession frees the locks of a session whose end is logged.
func (l *Locks) EndSession(s *session.Session) {
	unknown := l.sessions.IsAbsent(s)
	l.update(func(t *locks.Table) {
		t.EndSession(s.ID)
		if unknown {
			l.lastAbsent = s.ID
		}
	})
}

// Inherit gives the successor of a crashed process the locks that it states, in place of those of
// its predecessors. It fails if none of those is alive, because others may have had the locks since.
func (l *Locks) Inherit(heir *session.Session, predecessors []*session.Session, held []*pb.Lock) (ok bool) {
	var claims []locks.Lock
	for _, stated := range held {
		lock, valid := parseLock(stated, heir)
		if !valid || lock.Mode == 0 {
			return false
		}
		claims = append(claims, lock)
	}
	l.updateFor(heir, func(t *locks.Table) proto.Kind {
		var alive []proto.SessionID
		for _, s := range predecessors {
			if !s.Ended() {
				alive = append(alive, s.ID)
			}
		}
		ok = len(alive) > 0 && t.Replace(alive, claims)
		return proto.OK
	})
	return ok
}

// Peers describes the other holders of a file's locks to a session. It is nil if there is no news.
func (l *Locks) Peers(s *session.Session, ino proto.InodeID) *pb.LockPeers {
	l.mu.Lock()
	holders, abandoned := l.table.Peers(ino)
	_, known := l.handedOver.Get(ino)
	if !known {
		abandoned += l.lastAbsent
	}
	l.mu.Unlock()
	if cfg := &l.leases.cfg; abandoned == 0 && !known && cfg.Tombstones.Inherited() {
		cfg.Store.Read(func(st *state.State) { // of an earlier term, only the dead writers are known
			if !cfg.Tombstones.Reclaimable(st, ino) {
				return
			}
			abandoned = math.MaxUint64
			if dead := st.Tombstones(); len(dead) > 0 {
				abandoned -= dead[len(dead)-1].Session // each expiry is news, whatever the term
			}
		})
	}
	incoherent := slices.ContainsFunc(holders, func(id proto.SessionID) bool {
		other := l.sessions.Find(id)
		return other != nil && other != s && (l.leases.disabled() || !s.UsesLeases() || !other.UsesLeases())
	})
	if abandoned == 0 && !incoherent {
		return nil
	}
	return &pb.LockPeers{Abandoned: uint64(abandoned), Incoherent: incoherent}
}

// Restore enters the locks that an absent session states when it resumes, and returns how many it
// cannot have. For any other session the table is authoritative.
func (l *Locks) Restore(s *session.Session, held []*pb.Lock) (lost int) {
	if l.sessions.IsAbsent(s) {
		lost, _ = l.claim(context.Background(), s, held, false)
	}
	return lost
}

// HandOver enters locks that were delegated to a session, and returns how many it cannot have. It waits
// for no lease, because a recall is waiting for it.
func (l *Locks) HandOver(ctx context.Context, s *session.Session, held []*pb.Lock) (lost int, kind proto.Kind) {
	return l.claim(ctx, s, held, true)
}

func (l *Locks) claim(ctx context.Context, s *session.Session, held []*pb.Lock, delegated bool) (lost int, kind proto.Kind) {
	kind = l.updateFor(s, func(t *locks.Table) proto.Kind {
		if ctx.Err() != nil { // the client has retried, and may have unlocked since
			return proto.Interrupted
		}
		for _, stated := range held {
			if ino := proto.InodeID(stated.GetInode()); delegated && !t.Knows(ino) {
				l.handedOver.Add(ino, struct{}{})
			}
			if lock, ok := parseLock(stated, s); !ok || lock.Mode == 0 || t.Claim(lock) != proto.OK {
				lost++
			}
		}
		t.Claimed(s.ID)
		return proto.OK
	})
	return lost, kind
}

// IsLocked reports whether the table has locks or waiters on a file. It fails with Unavailable if
// an absent session may have some.
func (l *Locks) IsLocked(asker *session.Session, ino proto.InodeID) (locked bool, kind proto.Kind) {
	if l.frozen(ino, true) {
		return false, proto.Unavailable
	}
	kind = l.updateFor(asker, func(t *locks.Table) proto.Kind {
		locked = t.Knows(ino)
		return proto.OK
	})
	return locked, kind
}

// Unused reports whether the table has neither locks nor waiters on a file, and no absent session may.
func (l *Locks) Unused(ino proto.InodeID) (unused bool) {
	if !l.frozen(ino, false) {
		l.update(func(t *locks.Table) { unused = !t.Knows(ino) })
	}
	return unused
}

// Delegable reports whether a file's locks may be delegated with the exclusive lease that a claim has
// just been granted.
func (l *Locks) Delegable(c *Claim, ino proto.InodeID) (ok bool) {
	if !slices.Contains(c.Grants.GetExclusive(), uint64(ino)) {
		return false
	}
	l.leases.cfg.Store.Read(func(st *state.State) { // the expiry of a lock's holder is logged before its release
		ok = l.Unused(ino) && !c.MustAsk(st, ino)
	})
	return ok && !l.leases.lockAwaitsWriteBack(c.call.SessionID(), ino)
}

// Set takes, queues for or releases a lock, or delegates the file's locks to the caller. The
// claim's call must have a session.
func (l *Locks) Set(ctx context.Context, c *Claim, req *pb.SetLockRequest) (queued, delegated bool, err error) {
	lock, ok := parseLock(req.Lock, c.call.Session)
	switch {
	case !ok || req.Wait && req.Ticket == 0:
		return false, false, c.call.Fail(proto.Invalid, "")
	case lock.Mode == 0:
		kind := l.updateFor(c.call.Session, func(t *locks.Table) proto.Kind { return t.Unlock(lock) })
		return false, false, c.call.Fail(kind, "")
	}
	err = l.withAllLocks(ctx, c, lock.Inode, func(t *locks.Table, owner bool) (kind proto.Kind) {
		if delegated = req.Keep && owner && !t.Knows(lock.Inode); !delegated {
			queued, kind = t.Set(lock, req.Wait, req.Ticket)
		}
		return kind
	})
	if queued || proto.KindOf(err) == proto.Unavailable {
		l.frozen(lock.Inode, true)
	}
	if !delegated {
		c.Give(footprint.Locked, uint64(lock.Inode))
	}
	return queued, delegated, err
}

// Test finds a lock that conflicts with the given one or, for mode none, one that its owner holds.
// The claim's call must have a session.
func (l *Locks) Test(ctx context.Context, c *Claim, wanted *pb.Lock) (*pb.TestLockReply, error) {
	lock, ok := parseLock(wanted, c.call.Session)
	switch {
	case !ok:
		return nil, c.call.Fail(proto.Invalid, "")
	case l.frozen(lock.Inode, true):
		return nil, lockError(c, proto.Unavailable)
	}
	reply := &pb.TestLockReply{}
	err := l.withAllLocks(ctx, c, lock.Inode, func(t *locks.Table, _ bool) proto.Kind {
		other, conflict := t.Test(lock)
		if reply.Conflict = conflict; conflict {
			reply.Foreign = other.Owner.Session != lock.Owner.Session
			reply.Lock = wireLock(other)
		}
		return proto.OK
	})
	reply.Peers = l.Peers(c.call.Session, lock.Inode)
	return reply, err
}

// withAllLocks runs fn once no other session can have delegated locks on a file. owner reports
// whether the caller holds the file's exclusive lease.
func (l *Locks) withAllLocks(ctx context.Context, c *Claim, ino proto.InodeID, fn func(t *locks.Table, owner bool) proto.Kind) error {
	s := c.call.Session
	for {
		var kind proto.Kind
		delegated := false
		l.leases.cfg.Store.Read(func(st *state.State) {
			if _, kind = st.Attr(ino); kind != proto.OK {
				return
			}
			kind = l.updateFor(s, func(t *locks.Table) proto.Kind {
				if l.leases.lockAwaitsWriteBack(s.ID, ino) {
					return proto.Unavailable
				}
				self, other := l.leases.exclusiveHolder(s.ID, ino)
				if delegated = other && !t.Knows(ino); delegated {
					return proto.OK
				}
				return fn(t, self)
			})
		})
		if !delegated {
			return lockError(c, kind)
		}
		if err := c.AdmitRead(ctx, c.Exists(ino)); err != nil {
			return err
		}
	}
}

func lockError(c *Claim, kind proto.Kind) error {
	if kind == proto.Unavailable {
		return c.call.Fail(kind, "clients are still reclaiming their locks after a restart of the master or a crash; try again")
	}
	return c.call.Fail(kind, "")
}

// parseLock converts a session's lock from its wire form. Mode 0 means unlock.
func parseLock(l *pb.Lock, s *session.Session) (lock locks.Lock, ok bool) {
	r := ranges.Range{Start: l.GetStart(), End: l.GetEnd()}
	if l == nil || r.Start > r.End || r.End > math.MaxInt64 || l.Mode < 0 || l.Mode > pb.LockMode_LOCK_EXCLUSIVE {
		return locks.Lock{}, false
	}
	lock = locks.Lock{
		Inode: proto.InodeID(l.Inode), Owner: locks.Owner{Session: s.ID, ID: l.Owner},
		Mode: locks.Mode(l.Mode), Range: r, Process: l.Process, User: l.User,
	}
	if l.Flock {
		lock.Space, lock.Range = locks.Flock, ranges.All
	}
	return lock, true
}
