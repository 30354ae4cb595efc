package metacache

import (
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Moving a lease takes several round trips, in which nobody works. So a client that has just got one,
// and keeps using it, postpones its recall for a moment.
//
// Between a reader and a writer, that applies only once a recall has interrupted a read or a write.
// Programs that alternate by themselves never wait for a timer.
const (
	turnTime     = 10 * time.Millisecond // from the grant
	readTurnTime = 3 * turnTime          // reads are not buffered, so each takes a round trip
	turnCheck    = time.Millisecond      // without a use; then the turn is over
	busyWrites   = 2                     // under the lease before the recall
)

// turn is the beginning of a lease. Its methods accept nil.
type turn struct {
	ends     time.Time
	reader   bool
	uses     uint64
	reading  int // reads in progress
	recalled bool
}

func newTurn() *turn { return &turn{ends: time.Now().Add(turnTime)} }

// newReadTurn returns the turn of a new shared lease, or nil.
func (h *hints) newReadTurn(ino proto.InodeID) *turn {
	if !h.interrupted.Has(ino) {
		return nil
	}
	return &turn{ends: time.Now().Add(readTurnTime), reader: true}
}

func (t *turn) wrote() {
	if t != nil {
		t.uses++
	}
}

// BeginRead reports a read of a file's data, which lasts until end is called. It locks c.mu itself.
func (c *Cache) BeginRead(ino proto.InodeID) (end func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.held[ino]
	var t *turn
	if l != nil && l.turn != nil && l.turn.reader {
		t = l.turn
		t.reading++
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if t != nil {
			t.reading--
			t.uses++
		}
		if c.Enabled() && (l == nil || l.removed || l.ending()) {
			c.hints.interrupted.Add(ino)
		}
	}
}

// deserved reports whether a recall that leaves the client this much should wait for the turn.
func (h *hints) deserved(t *turn, ino proto.InodeID, keep pb.LeaseMode) bool {
	if t == nil || t.recalled || !time.Now().Before(t.ends) {
		return false
	}
	// After an interruption the other client is queued, so the recall may precede the first use.
	return h.interrupted.Has(ino) || !t.reader && keep == noLease && t.uses >= busyWrites
}

// postpone reports whether a recall will be started when the turn is over.
func (c *Cache) postpone(t *turn, ino proto.InodeID, r *pb.Recall) bool {
	if !c.hints.deserved(t, ino, r.Keep) {
		return false
	}
	t.recalled = true
	c.turns++
	resumes, oldest := c.session.resumes, c.session.oldest
	c.cfg.Go(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		for busy := true; busy && time.Now().Before(t.ends); {
			before := t.uses
			c.unlocked(func() { time.Sleep(turnCheck) })
			busy = t.uses > before || t.reading > 0
		}
		if c.session.resumes == resumes && c.session.oldest == oldest { // otherwise it is repeated, or void
			c.startRecall(&pb.Recall{Number: r.Number, Inodes: []uint64{uint64(ino)}, Keep: r.Keep})
		}
	})
	return true
}
