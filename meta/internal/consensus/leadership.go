package consensus

import (
	"context"
	"encoding/binary"
	"math"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// A round of heartbeats that a majority answers shows that no later leader had been elected when
	// it was sent. That leader waits for successorWait, so the round gives authority for leaseTime.
	roundTicks    = 2
	leaseTime     = 250 * time.Millisecond
	successorWait = 300 * time.Millisecond

	// released marks a handover by a leader that has given up its lease and waited out earlier ones.
	released = "released"

	forever = math.MaxInt64
)

// Leadership is the right to propose and to answer during one term.
type Leadership struct {
	Term uint64

	ctx     context.Context
	cancel  context.CancelFunc
	clock   func() time.Duration
	until   atomic.Int64                  // end of the lease, by clock
	renewed atomic.Pointer[chan struct{}] // closed when until changes
}

// Context is canceled when the Leadership ends.
func (l *Leadership) Context() context.Context { return l.ctx }

// Ended reports whether the Leadership is over.
func (l *Leadership) Ended() bool { return l.ctx.Err() != nil }

// Sole reports whether this member is the only voter, so that it commits a record by writing it.
func (l *Leadership) Sole() bool { return l.until.Load() == forever }

// Confirm reports whether this member was still the only leader when it was called, so that
// whatever it has read until then may be sent. While the lease holds it returns at once. Otherwise
// it waits for the next round, or for the election timeout that ends the Leadership.
func (l *Leadership) Confirm() bool {
	if l.Sole() {
		return true
	}
	for now := int64(l.clock()); ; {
		renewed := *l.renewed.Load()
		if l.until.Load() > now {
			return true
		}
		select {
		case <-renewed:
		case <-l.ctx.Done():
			return false
		}
	}
}

func (l *Leadership) setLease(until time.Duration) {
	l.until.Store(int64(until))
	if old := l.renewed.Swap(new(make(chan struct{}))); old != nil {
		close(*old)
	}
}

// tenure lasts while Raft regards this member as the leader. Its Leadership begins later, and ends
// earlier in a handover.
type tenure struct {
	term       uint64
	first      uint64    // index of its Empty record
	notBefore  time.Time // when all earlier leases have run out
	leadership *Leadership
	giveUp     uint64 // the tick at which a handover has failed; 0: none has begun
	successor  uint64 // of that handover
	outdone    uint64 // the tick since which another member would be a better leader; 0: none would
	cutOff     bool   // the reason is that far more peers reach that one
}

// Leadership returns the current Leadership, or nil.
func (n *Node) Leadership() *Leadership {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.tenure == nil {
		return nil
	}
	return n.tenure.leadership
}

func (n *Node) clock() time.Duration { return n.cfg.Now().Sub(n.started) }

func (n *Node) setLeader(id uint64) {
	n.leader = id
	n.endTenure()
	term := n.raft.BasicStatus().GetTerm()
	if id == n.cfg.Self && n.unplanned {
		n.noteElection(term, 0)
	}
	if id != raft.None {
		n.election, n.silence.ticks, n.unplanned = election{term: term}, 0, true
		n.report(func(*pb.MemberReport) {}) // the leader needs the position before it sends a snapshot
	}
	if id == n.cfg.Self {
		n.tenure = &tenure{term: term, first: n.last, notBefore: n.cfg.Now()}
		if n.releasedTerm == 0 || term != n.releasedTerm+1 {
			n.tenure.notBefore = n.tenure.notBefore.Add(successorWait)
		}
	}
	if member, known := n.members.Find(id); known && len(n.members.Members) > 1 {
		event.Routine(n.cfg.Logger, "the masters have a leader", "leader", member.Address, "term", term)
	}
	n.broadcast()
}

func (n *Node) endTenure() {
	n.endLeadership()
	n.tenure = nil
}

func (n *Node) endLeadership() {
	if t := n.tenure; t != nil && t.leadership != nil {
		t.leadership.until.Store(math.MinInt64)
		t.leadership.cancel()
		t.leadership = nil
		n.broadcast()
	}
}

// checkTenure begins the Leadership when it is due.
func (n *Node) checkTenure() {
	t := n.tenure
	if t == nil || t.leadership != nil || t.giveUp != 0 || n.applied < t.first || n.cfg.Now().Before(t.notBefore) {
		return
	}
	t.leadership = &Leadership{Term: t.term, clock: n.clock}
	t.leadership.ctx, t.leadership.cancel = context.WithCancel(context.Background())
	n.resetLease()
	n.broadcast()
}

// resetLease follows a change of the voters. Nobody else can be elected while there is only one.
func (n *Node) resetLease() {
	if n.tenure == nil || n.tenure.leadership == nil {
		return
	}
	if l := n.tenure.leadership; n.soleVoter() {
		l.setLease(forever)
	} else if l.renewed.Load() == nil || l.until.Load() == forever {
		l.setLease(0)
		n.beginRound()
	}
}

func (n *Node) beginRound() {
	n.raft.ReadIndex(binary.LittleEndian.AppendUint64(nil, uint64(n.clock())))
}

// finishRound extends the lease. Raft forgets its rounds when it steps down, so this one is of the
// current tenure.
func (n *Node) finishRound(round []byte) {
	if n.tenure == nil || n.tenure.leadership == nil {
		return
	}
	n.silence.ticks = 0
	l, until := n.tenure.leadership, time.Duration(binary.LittleEndian.Uint64(round))+leaseTime
	if int64(until) > l.until.Load() {
		l.setLease(until)
	}
}

func (n *Node) tickTenure() {
	n.checkTenure()
	switch t := n.tenure; {
	case t == nil:
	case t.giveUp != 0:
		n.continueHandover()
	case n.own.Fault != "" && n.stepAside(n.own.Fault), n.ticks%reviewTicks == 0 && n.yieldToBetter():
		n.noteElection(t.term+1, 0)
	case n.ticks%roundTicks == 0 && n.applied >= t.first && !n.soleVoter():
		n.beginRound()
	}
}
