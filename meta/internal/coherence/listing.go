package coherence

import (
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
)

// A listing recalls the leases on its entries together, and may wait for them, so that one round
// trip replaces a lookup and a recall for each. The client may not need every entry, so the wait
// lasts only while the holders keep answering. What is still held then is left out of the reply.
const (
	listingPatience = 500 * time.Millisecond // for the next answer
	maxListingWait  = 4 * time.Second        // well within one attempt of a client's call
)

// recalledLease is an inode whose leases were in the way of a listing.
type recalledLease struct {
	ino  proto.InodeID
	want leases.Want
}

// recallForListing recalls the leases that prevent one of this mode. It needs Leases.mu.
func (c *Claim) recallForListing(t *leases.Table, ino proto.InodeID, mode leases.Mode) {
	keep, want := leases.Shared, leases.Read
	if mode == leases.Exclusive {
		keep, want = leases.None, leases.Write
	}
	id := c.call.SessionID()
	if t.AskOthers(id, ino, keep); !t.Free(id, ino, keep) && !t.HoldsRanges(id, ino) {
		c.Listing.recalled = append(c.Listing.recalled, recalledLease{ino, want})
	}
}

// AwaitListing waits for the recalls that an admitted listing has started, and reports whether any
// was answered. The caller then admits the request again. It releases the claim first, so that it
// holds up nobody.
func (c *Claim) AwaitListing(ctx context.Context) (answered bool) {
	if len(c.Listing.recalled) == 0 {
		return false
	}
	c.Release()
	ctx, cancel := context.WithTimeout(ctx, maxListingWait)
	defer cancel()
	patience := time.NewTimer(listingPatience)
	defer patience.Stop()
	for _, r := range c.leases.withoutStalled(c.Listing.recalled) {
		if patience.Reset(listingPatience); !c.awaitRecalled(ctx, r, patience.C) {
			break
		}
		answered = true
	}
	return answered
}

// withoutStalled drops the inodes of sessions that have left earlier recalls unanswered.
func (l *Leases) withoutStalled(recalled []recalledLease) []recalledLease {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range l.table.Owing() {
		if since, _ := l.table.OwesSince(id); l.cfg.Sessions.Now().Sub(since) >= listingPatience {
			recalled = slices.DeleteFunc(recalled, func(r recalledLease) bool { return l.table.Holds(id, r.ino) != leases.None })
		}
	}
	return recalled
}

func (c *Claim) awaitRecalled(ctx context.Context, r recalledLease, timeout <-chan time.Time) (free bool) {
	claim := &leases.Claim{Session: c.call.SessionID()}
	claim.Add(r.ino, r.want)
	c.leases.update(func(t *leases.Table) {
		if free = t.Make(claim); free {
			t.Release(claim)
		}
	})
	if free {
		return true
	}
	defer c.leases.update(func(t *leases.Table) { t.Release(claim) })
	select {
	case <-claim.Granted():
		return true
	case <-timeout:
	case <-ctx.Done():
	case <-c.leases.cfg.Stopping:
	}
	return false
}
