package filelock

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Offer is the state of the exclusive lease under which a request offers to take over a file's
// locks. The zero value means no offer.
type Offer struct {
	Lease                   fstypes.Lease
	Downgrades, Suspensions uint64
}

// Delegator is the lease table, which knows whose locks are delegated. It calls Table.Decide and
// Table.Test under its own lock, so that a recall cannot come between the check and the decision.
type Delegator interface {
	// SetLocalLock is Table.Decide if the file's locks are delegated. Otherwise done is false.
	SetLocalLock(ino proto.InodeID, l fstypes.Lock, wait bool) (done bool, err error)
	// TestLocalLock is Table.Test under the same condition.
	TestLocalLock(ino proto.InodeID, l fstypes.Lock) (other fstypes.Lock, ok, done bool)
	// OfferLocks returns an offer if the file is leased exclusively and Table.CanDelegate.
	OfferLocks(ino proto.InodeID) Offer
	// AcceptLocks starts the delegation that the master agreed to, and is then SetLocalLock. done is
	// false if the lease has changed since the offer.
	AcceptLocks(offer Offer, ino proto.InodeID, l fstypes.Lock, wait bool) (done bool, err error)
	// DelegateLocks starts a delegation that came with an exclusive lease, unless that has changed since
	// or the file has locks.
	DelegateLocks(ino proto.InodeID, g *pb.Grants)
	// HandOverLocks ends a delegation, if there is one, and gives its locks to the master.
	HandOverLocks(ctx context.Context, ino proto.InodeID) error
}

// File is the open inode that a request is for.
type File interface {
	Inode() proto.InodeID
	// Commit writes and commits the buffered data, and has the master receive all queued operations.
	Commit(ctx context.Context) error
	// Revalidate takes the attributes that came with a lock, and drops cached data if they show a
	// change by another client.
	Revalidate(fstypes.Attr) fstypes.Seen
	// ExpectLease precedes a request for an exclusive lock. It returns nil unless the exclusive lease
	// should come with the lock; admit then takes it from the reply.
	ExpectLease() (admit func(*pb.SetLockReply))
	// SetPeers takes what a reply says of other clients. foreign: it names a lock of one.
	SetPeers(peers *pb.LockPeers, foreign bool)
	// Hold keeps the inode open until release is called.
	Hold() (release func())
}

// Config holds the dependencies of a Manager.
type Config struct {
	Table      *Table
	Sessions   *session.Manager
	Delegator  Delegator
	Background context.Context // ends when the client closes
	Go         func(func())    // starts a goroutine that the client's Close waits for
}

// Manager sets and tests locks.
type Manager struct {
	cfg Config

	mu       sync.Mutex
	requests map[proto.InodeID]*requests // of the files that have any
}

// requests serializes the requests for one file, in order of arrival.
type requests struct {
	semaphore *semaphore.Weighted
	users     int // holder and waiters; guarded by Manager.mu
}

// New returns a Manager.
func New(cfg Config) *Manager {
	return &Manager{cfg: cfg, requests: map[proto.InodeID]*requests{}}
}

// Set acquires, converts or releases a lock. With wait it blocks until the lock is granted or ctx
// ends; a lock that was granted just as ctx ended is returned as success.
func (m *Manager) Set(ctx context.Context, f File, l fstypes.Lock, wait bool) (fstypes.Seen, error) {
	if done, err := m.cfg.Delegator.SetLocalLock(f.Inode(), l, wait); done {
		return fstypes.SeenLeased, err
	}
	if m.cfg.Table.releasesExclusive(f.Inode(), l) {
		commit := ctx
		if l.Mode == fstypes.LockNone { // even a killed process must release its lock, and its data first
			commit = context.WithoutCancel(ctx)
		}
		if err := f.Commit(commit); err != nil {
			return fstypes.SeenChanged, err
		}
	}
	var reply *pb.SetLockReply
	var err error
	switch {
	case l.Mode == fstypes.LockNone:
		_, err = m.requestEventually(context.WithoutCancel(ctx), f, l, 0)
		return fstypes.SeenSame, err
	case wait:
		reply, err = m.wait(ctx, f, l)
	default:
		reply, err = m.request(ctx, f, l, false, 0)
	}
	if err != nil {
		return fstypes.SeenChanged, err
	}
	if f.SetPeers(reply.Peers, false); reply.Alone {
		return fstypes.SeenLeased, nil
	}
	return f.Revalidate(wire.Attr(reply.Attr)), nil
}

// Test returns a lock that conflicts with l. For LockNone it returns one that l's owner holds.
func (m *Manager) Test(ctx context.Context, f File, l fstypes.Lock) (other fstypes.Lock, ok bool, err error) {
	ino := f.Inode()
	if other, ok, done := m.cfg.Delegator.TestLocalLock(ino, l); done {
		return other, ok, nil
	}
	if err := m.cfg.Delegator.HandOverLocks(ctx, ino); err != nil {
		return other, false, err
	}
	reply, _, err := session.Read(ctx, m.cfg.Sessions, fstypes.Cred{}, "test lock", wire.InodeName(ino), ino, func(ctx context.Context, who *pb.Caller) (*pb.TestLockReply, error) {
		return m.cfg.Sessions.Master().TestLock(ctx, &pb.TestLockRequest{Caller: who, Lock: toWire(ino, l)})
	})
	if err != nil {
		return other, false, err
	}
	if f.SetPeers(reply.Peers, reply.Foreign); !reply.Conflict {
		return other, false, nil
	}
	found := reply.Lock
	other = fstypes.Lock{Flock: found.GetFlock(), Mode: fstypes.LockMode(found.GetMode()), Start: found.GetStart(), End: found.GetEnd()}
	if !reply.Foreign {
		other.Owner, other.Process = found.GetOwner(), found.GetProcess()
	}
	return other, true, nil
}

// wait queues a request at the master, and repeats it whenever the waiter is woken.
func (m *Manager) wait(ctx context.Context, f File, l fstypes.Lock) (*pb.SetLockReply, error) {
	ticket, wake := m.cfg.Table.addWaiter(f.Inode(), l)
	defer m.cfg.Table.removeWaiter(ticket)
	var reason error
	for reason == nil {
		reply, err := m.request(ctx, f, l, true, ticket)
		switch {
		case wire.Transient(err):
			reason = err
		case err != nil || !reply.Queued:
			return reply, err
		default:
			wait := waits.Of(ctx).Begin(waits.HeldBy(waits.Lock, reply.Holder))
			select {
			case <-wake:
			case <-ctx.Done():
				reason = wire.Interrupted(ctx, "wait for a lock on "+wire.InodeName(f.Inode()).String())
			}
			wait.End()
		}
	}
	// A request without wait leaves the queue, or gets the lock if that was granted meanwhile. If the
	// master grants it only during the background retries, its owner keeps it until unlock or close.
	soon, cancel := context.WithTimeout(context.WithoutCancel(ctx), session.InterruptGrace)
	defer cancel()
	if reply, err := m.requestEventually(soon, f, l, ticket); err == nil {
		return reply, nil
	}
	return nil, reason
}

// requestEventually sends a request that does not wait. After a transient error it keeps trying in
// the background, because an unlock or the end of a wait must reach the master.
func (m *Manager) requestEventually(ctx context.Context, f File, l fstypes.Lock, ticket uint64) (*pb.SetLockReply, error) {
	reply, err := m.request(ctx, f, l, false, ticket)
	if wire.Transient(err) {
		release := f.Hold()
		m.enter(f.Inode()) // for Busy
		m.cfg.Go(func() {
			defer release()
			defer m.leave(f.Inode())
			for m.cfg.Background.Err() == nil {
				if _, err := m.request(m.cfg.Background, f, l, false, ticket); !wire.Transient(err) {
					return
				}
			}
		})
	}
	return reply, err
}

// request sends one request and records its outcome. If the reply says Alone, the file's locks are
// now delegated and the request was decided locally.
func (m *Manager) request(ctx context.Context, f File, l fstypes.Lock, wait bool, ticket uint64) (*pb.SetLockReply, error) {
	ino := f.Inode()
	sem := m.enter(ino)
	defer m.leave(ino)
	if !syncx.Acquire(ctx, sem) {
		return nil, wire.Interrupted(ctx, "lock")
	}
	defer sem.Release(1)
	sessions, delegator := m.cfg.Sessions, m.cfg.Delegator
	if done, err := delegator.SetLocalLock(ino, l, wait); done { // delegated while this one waited
		return &pb.SetLockReply{Alone: true}, err
	}
	var offer Offer
	if l.Mode != fstypes.LockNone {
		offer = delegator.OfferLocks(ino)
	}
	var admit func(*pb.SetLockReply)
	if l.Mode == fstypes.LockExclusive && offer.Lease == nil && m.cfg.Table.CanDelegate(ino) {
		admit = f.ExpectLease()
	}
	for {
		if err := delegator.HandOverLocks(ctx, ino); err != nil {
			return nil, err
		}
		hellos, before := sessions.Ticket(ctx), m.cfg.Table.begin(ino, l)
		reply, s, err := session.MutateLocks(ctx, sessions, l.User, ino, func(ctx context.Context, who *pb.Caller) (*pb.SetLockReply, error) {
			return sessions.Master().SetLock(ctx, &pb.SetLockRequest{
				Caller: who, Lock: toWire(ino, l), Wait: wait, Ticket: ticket, Keep: offer.Lease != nil, Lease: admit != nil,
			})
		})
		if err != nil {
			m.cfg.Table.record(ino, l, false, err)
			return nil, err
		}
		if admit != nil && reply.Grants != nil {
			admit(reply)
		}
		if reply.Alone {
			if done, err := m.accept(offer, reply.Grants, ino, l, wait); done {
				return reply, err
			}
			offer, admit = Offer{}, nil
			continue
		}
		sessions.WhileCurrent(s, func() { m.cfg.Table.record(ino, l, reply.Queued, nil) })
		if !s.Expired() && !sessions.Overlaps(hellos) {
			return reply, nil
		}
		sessions.WhileCurrent(s, func() { m.cfg.Table.undo(ino, l, before) })
	}
}

// accept starts the delegation in a reply, and decides the request. done is false if it is too late.
func (m *Manager) accept(offer Offer, g *pb.Grants, ino proto.InodeID, l fstypes.Lock, wait bool) (done bool, err error) {
	if offer.Lease != nil {
		return m.cfg.Delegator.AcceptLocks(offer, ino, l, wait)
	}
	m.cfg.Delegator.DelegateLocks(ino, g)
	return m.cfg.Delegator.SetLocalLock(ino, l, wait)
}

// Open runs the request that opens a file, and takes the delegation in its reply. It keeps lock requests
// from overlapping it, or else ignores the delegation. open must have admitted the reply's grants.
func (m *Manager) Open(ino proto.InodeID, open func() *pb.OpenReply) {
	sem := m.enter(ino)
	defer m.leave(ino)
	if m.cfg.Table.HasAny(ino) || !sem.TryAcquire(1) { // an unlock must not wait for the open
		open()
		return
	}
	defer sem.Release(1)
	if reply := open(); reply.GetAlone() {
		m.cfg.Delegator.DelegateLocks(ino, reply.Grants)
	}
}

// Busy reports whether a request is in progress, or is being retried in the background.
func (m *Manager) Busy() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.requests) > 0
}

// enter returns the file's request semaphore, which exists until the matching leave.
func (m *Manager) enter(ino proto.InodeID) *semaphore.Weighted {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.requests[ino]
	if r == nil {
		r = &requests{semaphore: semaphore.NewWeighted(1)}
		m.requests[ino] = r
	}
	r.users++
	return r.semaphore
}

func (m *Manager) leave(ino proto.InodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.requests[ino].users--; m.requests[ino].users == 0 {
		delete(m.requests, ino)
	}
}
