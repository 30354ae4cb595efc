package metacache

import (
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Moving a lease between writers takes several round trips, in which nobody writes. So a client that
// has just acquired one, and keeps writing, postpones its recall for a moment.
const (
	turnTime   = 10 * time.Millisecond // from the grant
	turnCheck  = time.Millisecond      // without a write; then the turn is over
	busyWrites = 2                     // under the lease before the recall
)

// turn is the beginning of an acquired lease. Its methods accept nil.
type turn struct {
	ends     time.Time
	writes   uint64
	recalled bool
}

func newTurn() *turn { return &turn{ends: time.Now().Add(turnTime)} }

func (t *turn) wrote() {
	if t != nil {
		t.writes++
	}
}

// postpone reports whether a recall will be started when the turn is over. A downgrade for a reader
// never waits.
func (c *Cache) postpone(t *turn, ino proto.InodeID, r *pb.Recall) bool {
	if t == nil || t.recalled || r.Keep != noLease || t.writes < busyWrites || !time.Now().Before(t.ends) {
		return false
	}
	t.recalled = true
	resumes, oldest := c.session.resumes, c.session.oldest
	c.cfg.Go(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		for busy := true; busy && time.Now().Before(t.ends); {
			before := t.writes
			c.unlocked(func() { time.Sleep(turnCheck) })
			busy = t.writes > before
		}
		if c.session.resumes == resumes && c.session.oldest == oldest { // otherwise it is repeated, or void
			c.startRecall(&pb.Recall{Number: r.Number, Inodes: []uint64{uint64(ino)}, Keep: r.Keep})
		}
	})
	return true
}
