package coherence

import (
	"cmp"
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/callstream"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A request that waits for another client tells its caller which one, for 'distrifs trace'.

// noteDelay is the time until each look. Later ones find the holder that does not answer.
var noteDelay = backoff.Policy{Min: 4 * time.Millisecond, Max: time.Second}

// recallNotes follows one wait of a claim. A holder is reported during the wait only if two looks in
// a row find it. Otherwise each client in a moving queue would be woken for every look.
type recallNotes struct {
	*time.Timer
	began  time.Time
	delays backoff.Backoff
	seen   *pb.BlockingClient // at the last look that found one
	stuck  *pb.BlockingClient // of the last note
}

func newRecallNotes() *recallNotes {
	n := &recallNotes{began: time.Now(), delays: noteDelay.Start()}
	n.Timer = time.NewTimer(n.delays.Next())
	return n
}

// look is called when the timer has fired.
func (n *recallNotes) look(ctx context.Context, c *Claim) {
	switch id := c.awaitedSession(); uint64(id) {
	case 0, n.stuck.GetSession():
	case n.seen.GetSession():
		n.stuck = n.seen
		callstream.NoteRecall(ctx, &pb.RecallWait{Holder: n.stuck, WaitedNs: int64(time.Since(n.began))})
	default:
		n.seen = c.describeHolder(id, 0)
	}
	n.Reset(n.delays.Next())
}

func (n *recallNotes) end(ctx context.Context) {
	if n.Stop(); n.seen != nil {
		callstream.NoteRecall(ctx, &pb.RecallWait{Holder: cmp.Or(n.stuck, n.seen), WaitedNs: int64(time.Since(n.began)), Over: true})
	}
}

func (c *Claim) awaitedSession() proto.SessionID {
	l := c.leases
	if c.absent == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.table.Awaited(&c.queued)
	}
	return l.cfg.Sessions.AbsenceOf(c.absent)
}

func (c *Claim) describeHolder(id proto.SessionID, process uint32) *pb.BlockingClient {
	holder := &pb.BlockingClient{Session: uint64(id)}
	if !c.call.Peer.Restricted() || id == c.call.SessionID() {
		holder.Client, _ = c.leases.cfg.Sessions.ClientOf(id)
		holder.Process = process
	}
	return holder
}

// Holder describes who holds a lock that conflicts with a queued one, or returns nil.
func (l *Locks) Holder(c *Claim, wanted *pb.Lock) *pb.BlockingClient {
	lock, _ := parseLock(wanted, c.call.Session) // Set has accepted it
	l.mu.Lock()
	other, conflict := l.table.Test(lock)
	l.mu.Unlock()
	if !conflict {
		return nil
	}
	return c.describeHolder(other.Owner.Session, other.Process)
}
