package session

import (
	"context"
	"maps"
	"slices"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Pending is the metadata write-back that a session left unfinished.
type Pending struct {
	Ops     []*pb.ChangeBehind       // not known to be durable
	Durable uint64                   // the sequence number before that of Ops[0]
	Changes map[proto.InodeID]uint64 // change counters after all Ops, for exclusively leased inodes
}

// Expiry is an expired session that has not been recovered.
type Expiry struct {
	Session proto.SessionID
	Pending
}

func (m *Manager) expire(h Handler) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.current
	if s == nil {
		return
	}
	m.cfg.Logger.Error("session expired at the master; opening a new one", "session", uint64(s.ID()))
	close(s.gone)
	m.ended++
	m.current, m.delegated = nil, delegatedOpens{}
	clear(m.opens)
	clear(m.closed)
	clear(m.kept)
	clear(m.stopped)
	m.expiries = append(m.expiries, &Expiry{s.ID(), h.Leases.Expire()})
	h.Locks.Expire() // after the leases, so that no delegated lock is added later
	m.broadcast()
	syncx.Notify(m.expired)
}

// ExpiredSessions counts the sessions that the master has ended.
func (m *Manager) ExpiredSessions() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.ended
}

// NextExpiry waits for the oldest expiry that has not been recovered. It returns nil if ctx ends.
// Only one goroutine may call it.
func (m *Manager) NextExpiry(ctx context.Context) *Expiry {
	for ctx.Err() == nil {
		if all := m.Expiries(); len(all) > 0 {
			return all[0]
		}
		select {
		case <-m.expired:
		case <-ctx.Done():
		}
	}
	return nil
}

// Expiries lists the expiries that have not been recovered, oldest first. All but the first are
// sessions that expired during the recovery.
func (m *Manager) Expiries() []*Expiry {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.expiries)
}

// Recovered removes the oldest count expiries. Calls resume once none is left.
func (m *Manager) Recovered(count int) {
	m.update(func() { m.expiries = slices.Delete(m.expiries, 0, count) })
}

// Reclaim repeats a request until it is answered or s has expired. It has no time limit, because
// nobody could be told that the data was given up, and waiting callers have their own.
//
// A granted inode comes with an exclusive lease, which s keeps until ReleaseReclaimed.
func (m *Manager) Reclaim(ctx context.Context, s *Session, req *pb.ReclaimRequest) (*pb.ReclaimReply, error) {
	req.Caller = m.baseCaller(s, fstypes.Cred{})
	ino := proto.InodeID(req.Inode)
	for delays := retry.Backoff(); ; {
		ticket := m.Ticket(ctx)
		m.beginReclaim(s, ino)
		attempt, cancel := context.WithTimeout(ctx, AttemptTimeout)
		reply, err := pb.NewRecoveryClient(m.cfg.Conn).Reclaim(attempt, req)
		cancel()
		switch err = m.checkRefusal(proto.FromStatus(err)); {
		case err == nil && m.endReclaim(s, ino, req.Open, ticket):
			return reply, nil
		case err != nil && !wire.Transient(err):
			m.ReleaseReclaimed(s, ino)
			return nil, err
		case s.Expired() || delays.Wait(ctx) != nil:
			return nil, wire.InodeName(ino).E(proto.SessionExpired, "reclaim", "the new session expired too")
		}
	}
}

// Within sends an idempotent request in s, which may not be recovered yet, until it is answered. It
// fails with SessionExpired once s has.
func Within[R any](ctx context.Context, m *Manager, s *Session, send func(context.Context, *pb.Caller) (R, error)) (reply R, err error) {
	for delays := retry.Backoff(); ; {
		attempt, cancel := context.WithTimeout(ctx, AttemptTimeout)
		reply, err = send(attempt, m.baseCaller(s, fstypes.Cred{}))
		cancel()
		switch err = m.checkRefusal(proto.FromStatus(err)); {
		case s.Expired():
			return reply, proto.SessionExpired
		case !wire.Transient(err):
			return reply, err
		case delays.Wait(ctx) != nil:
			return reply, &proto.Error{Kind: proto.KindOf(ctx.Err()), Op: "wait for the master", Err: err}
		}
	}
}

// beginReclaim precedes the request, because a recall may overtake the reply.
func (m *Manager) beginReclaim(s *Session, ino proto.InodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s.reclaimed.granted == nil {
		s.reclaimed.granted = map[proto.InodeID]bool{}
	}
	if ino != 0 {
		s.reclaimed.granted[ino] = false
	}
}

// endReclaim records a grant. It returns false if a Hello that lacks it was sent meanwhile.
func (m *Manager) endReclaim(s *Session, ino proto.InodeID, open bool, ticket Ticket) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.current != s || m.hellos != ticket {
		return false
	}
	if ino != 0 {
		s.reclaimed.granted[ino] = true
	}
	if open {
		m.opens[ino] = 1
	}
	return true
}

// Reclaimed lists the inodes whose reclaimed leases s holds.
func (m *Manager) Reclaimed(s *Session) []proto.InodeID {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Keys(s.reclaimed.granted))
}

// ReleaseReclaimed lets recalls of the inodes be answered.
func (m *Manager) ReleaseReclaimed(s *Session, inodes ...proto.InodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, ino := range inodes {
		delete(s.reclaimed.granted, ino)
	}
	m.SendReturned()
}

// reclaimedLeases are the exclusive leases that came with Reclaim. Nothing is cached under them, so
// they are not in the lease table. The session keeps them by withholding replies to their recalls,
// and by claiming them after a restart of the master. Guarded by Manager.mu.
type reclaimedLeases struct {
	granted  map[proto.InodeID]bool // false while the request is in flight
	withheld []*pb.Returned
}

// resume lists the leases for a Hello. The master then repeats its recalls.
func (r *reclaimedLeases) resume() (exclusive []uint64) {
	r.withheld = nil
	for ino, granted := range r.granted {
		if granted {
			exclusive = append(exclusive, uint64(ino))
		}
	}
	return exclusive
}

// withhold returns the replies to recalls that may be sent now, earlier ones included.
func (m *Manager) withhold(replies []*pb.Returned) (send []*pb.Returned) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.current == nil {
		return replies
	}
	r := &m.current.reclaimed
	replies, r.withheld = append(r.withheld, replies...), nil
	if len(r.granted) == 0 {
		return replies
	}
	for _, reply := range replies {
		later := &pb.Returned{Number: reply.Number, Keep: reply.Keep}
		reply.Inodes = slices.DeleteFunc(reply.Inodes, func(ino uint64) bool {
			_, held := r.granted[proto.InodeID(ino)]
			if held {
				later.Inodes = append(later.Inodes, ino)
			}
			return held
		})
		if len(later.Inodes) > 0 {
			r.withheld = append(r.withheld, later)
		}
		if len(reply.Inodes) > 0 {
			send = append(send, reply)
		}
	}
	return send
}
