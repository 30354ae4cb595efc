package metacache

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/stride"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// maxShareAttempts is for replies whose grants bring no shared lease.
	maxShareAttempts = 4
	// maxOvertakenShares is for those that a recall has overtaken, which is common among busy writers.
	// Without a lease, a mapping can show a page after another client has changed it.
	maxOvertakenShares = 64
)

// refusalDelay paces the requests to a master whose lease table is full.
var refusalDelay = backoff.Policy{Min: 10 * time.Millisecond, Max: 500 * time.Millisecond}

// acquisition is a request for a lease that is in flight. Only an exclusive lease is pinned.
type acquisition struct {
	write   stride.Write
	pin     fstypes.Pin // the lease is pinned on arrival, so that each grant serves at least one write
	settled bool        // the master has processed every eviction of the inode before this request
	grants  *pb.Grants  // of its reply
}

// vouchesFor reports whether grants hold although the inode is uncacheable. Such a lease still caches
// nothing, but it keeps other writers out. a may be nil.
func (a *acquisition) vouchesFor(g *pb.Grants) bool { return a != nil && a.settled && a.grants == g }

// Pin waits for the exclusive lease on an inode and holds off its recall until release is called.
// Set mapped for a write that a recall itself waits for, such as the write-back of mapped pages.
// No other client can write while the lease is held, so without it a write waits, and then fails.
// Only if leases are off, or the file has no name and is about to be freed, is held false. The write
// must then be committed at once.
func (c *Cache) Pin(ctx context.Context, files LeaseTaker, ino proto.InodeID, mapped bool) (release func(), held bool, err error) {
	p, err := c.pin(ctx, files, ino, mapped, stride.Write{})
	return p.Release, p.Held, err
}

// PinRange is Pin for one write. If other clients write to the file too, it may pin a range lease.
func (c *Cache) PinRange(ctx context.Context, files LeaseTaker, ino proto.InodeID, w stride.Write) (fstypes.Pin, error) {
	return c.pin(ctx, files, ino, false, w)
}

// pin locks c.mu itself.
func (c *Cache) pin(ctx context.Context, files LeaseTaker, ino proto.InodeID, mapped bool, w stride.Write) (fstypes.Pin, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.tryPin(ino, mapped, w); p.Held {
		return p, nil
	}
	defer waits.Begin(ctx, waits.Master).End()
	var limited context.Context
	var cancel context.CancelFunc
	c.unlocked(func() { limited, cancel = context.WithTimeout(ctx, c.cfg.AcquireTimeout) })
	defer cancel()
	defer c.wakeOn(limited)()
	retry := refusalDelay.Start()
	for limited.Err() == nil {
		if p := c.tryPin(ino, mapped, w); p.Held {
			return p, nil
		}
		switch l := c.held[ino]; {
		case c.session.refusal != nil:
			return fstypes.Pin{}, c.session.refusal
		case l != nil && l.blocksWriter(mapped):
			c.awaitRecall(limited, l, mapped)
		case l != nil && l.spending != unspent && l.recall == nil:
			c.spent.drop()
		case l != nil && l.exclusive() || c.rangeLeases[ino].awaited(w) || c.session.resuming || c.acquiring[ino] != nil:
			c.changed.Wait() // for a keepalive, a recall, the Welcome or the other request
		default:
			a, reply, err := c.acquireExclusive(limited, files, ino, w)
			switch g := reply.GetGrants(); {
			case err != nil:
				return fstypes.Pin{}, err
			case a.pin.Held:
				return a.pin, nil
			case len(g.GetExclusive()) > 0 || g.GetRanges() != nil: // it was recalled before it arrived
			case reply.GetAttr().GetNlink() == 0:
				return fstypes.Pin{Release: func() {}}, nil
			default:
				c.unlocked(func() { _ = retry.Wait(limited) }) // the loop checks the context
			}
		}
	}
	if ctx.Err() != nil {
		return fstypes.Pin{}, wire.Interrupted(ctx, "acquire lease")
	}
	return fstypes.Pin{}, wire.InodeName(ino).E(proto.Timeout, "acquire lease",
		"gave up after io-timeout; another client has not returned the lease, or the master does not respond or has no room for it")
}

// tryPin is pin without waiting. The result is not held if it would have to wait.
func (c *Cache) tryPin(ino proto.InodeID, mapped bool, w stride.Write) fstypes.Pin {
	if !c.Enabled() {
		return fstypes.Pin{Release: func() {}, Held: true}
	}
	l := c.held[ino]
	if l == nil {
		return c.tryPinRange(ino, w)
	}
	if !l.exclusive() || l.blocksWriter(mapped) || !c.valid(l, boottime.Now()) {
		return fstypes.Pin{}
	}
	c.lru.use(l)
	l.turn.wrote()
	l.offer = nil
	return fstypes.Pin{Release: c.unpinner(&l.pins), Held: true}
}

// unpinner adds a pin to a lease's count, and returns the function that removes it.
func (c *Cache) unpinner(pins *int32) func() {
	*pins++
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if *pins--; *pins == 0 {
			c.changed.Broadcast()
		}
	}
}

// blocksWriter reports whether a writer must wait for a recall. All do, except those that the
// recall itself waits for.
func (l *lease) blocksWriter(mapped bool) bool {
	return l.recall != nil && !(mapped && l.exclusive() && !l.recall.sealed && !l.recall.lost)
}

// awaitRecall also ends if the recall starts over, and so waits for a write-back that it has blocked.
func (c *Cache) awaitRecall(ctx context.Context, l *lease, mapped bool) {
	defer waits.Begin(ctx, waits.LeaseReturn).End()
	r := l.recall
	r.blockedWriters++
	c.hints.interrupted.Add(l.ino)
	c.changed.Broadcast()
	for l.recall == r && l.blocksWriter(mapped) && ctx.Err() == nil && c.session.refusal == nil {
		c.changed.Wait()
	}
	r.blockedWriters--
}

// acquireExclusive sends one request. Nothing is pinned if the lease was refused, or was recalled
// before it arrived.
func (c *Cache) acquireExclusive(ctx context.Context, files LeaseTaker, ino proto.InodeID, w stride.Write) (_ *acquisition, reply *pb.AcquireReply, err error) {
	a, began := &acquisition{write: w}, c.clock
	var request *pb.AcquireRequest
	if w != (stride.Write{}) {
		request = c.rangeRequest(ino, w)
	}
	c.acquiring[ino] = a
	c.changed.Broadcast() // a recall of the shared lease must not wait for this writer
	doubtful := c.uncacheable.Has(ino)
	a.settled = doubtful
	c.unlocked(func() {
		if doubtful {
			err = c.cfg.Master.AwaitReturned(ctx)
		}
		switch {
		case err != nil:
		case request == nil:
			reply, err = c.cfg.Master.Acquire(ctx, ino, exclusive)
		default:
			reply, err = c.cfg.Master.AcquireRange(ctx, request)
		}
	})
	if err == nil {
		a.grants = reply.Grants
		c.unlocked(func() { c.acquired(files, began, reply) })
	}
	delete(c.acquiring, ino)
	c.changed.Broadcast()
	if err != nil {
		return nil, nil, err
	}
	return a, reply, nil
}

// acquired caches the reply to Acquire. c.mu is not held.
func (c *Cache) acquired(files LeaseTaker, began uint64, reply *pb.AcquireReply) {
	files.TakeLease(wire.Attr(reply.Attr), reply.Chunk, func(attr *fstypes.Attr) { c.Admit(Ticket(began), reply.Grants).PutAttr(attr) })
}

// AcquireShared is PageGeneration, but queues for a shared lease if none is held. An ordinary read
// gets no lease while a writer is waiting, or soon after an eviction.
//
// If no lease can be valid until the session has recovered, it returns recovered, which waits for that.
// A recall may be waiting for the caller, who must first get out of its way.
func (c *Cache) AcquireShared(ctx context.Context, files LeaseTaker, ino proto.InodeID) (_ fstypes.LeaseGeneration, recovered func(context.Context) error, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for failed, overtaken := 0, 0; failed < maxShareAttempts && overtaken < maxOvertakenShares; {
		if !c.Enabled() || c.held[ino] != nil || c.unanswered.Has(ino) || suspended(c, ino) {
			break
		}
		lastRecall := c.session.recalls.last[ino]
		if granted, err := c.acquireShared(ctx, files, ino); err != nil && !granted {
			return 0, nil, err
		} else if !granted {
			break
		}
		if c.session.recalls.last[ino] > lastRecall {
			overtaken++
		} else {
			failed++
		}
	}
	generation := c.pageGeneration(ino)
	if generation == 0 && suspended(c, ino) {
		recovered = func(ctx context.Context) error { return awaitRecovery(ctx, c, ino) }
	}
	return generation, recovered, nil
}

// acquireShared sends one request. It returns early when another reply brings a lease, because its
// own request may be queued after a recall of that lease, which waits for the caller.
func (c *Cache) acquireShared(ctx context.Context, files LeaseTaker, ino proto.InodeID) (bool, error) {
	var reply *pb.AcquireReply
	var failure error
	var cancel context.CancelFunc
	began, done := c.clock, false
	evicted := c.uncacheable.Has(ino)
	a := &acquisition{settled: evicted}
	c.sharing[a] = ino
	c.unlocked(func() { ctx, cancel = context.WithCancel(ctx) })
	defer cancel()
	go func() {
		got, err := requestShared(ctx, c.cfg.Master, ino, evicted)
		c.mu.Lock()
		defer c.mu.Unlock()
		if err == nil {
			a.grants = got.Grants
			c.unlocked(func() { c.acquired(files, began, got) })
		}
		delete(c.sharing, a)
		reply, failure, done = got, err, true
		c.changed.Broadcast()
	}()
	for !done && c.held[ino] == nil {
		c.changed.Wait()
	}
	return c.held[ino] != nil || reply.GetGrants() != nil, failure
}

// requestShared asks for a lease. After an eviction it first waits until the master has processed that.
func requestShared(ctx context.Context, master Master, ino proto.InodeID, evicted bool) (*pb.AcquireReply, error) {
	if evicted {
		if err := master.AwaitReturned(ctx); err != nil {
			return nil, err
		}
	}
	return master.Acquire(ctx, ino, shared)
}

// vouched reports whether a request that followed every eviction of an inode has brought the grants.
func (c *Cache) vouched(ino proto.InodeID, g *pb.Grants) bool {
	for a, wanted := range c.sharing {
		if wanted == ino && a.vouchesFor(g) {
			return true
		}
	}
	return c.acquiring[ino].vouchesFor(g)
}

// noteEviction voids the grants that the master may have sent before it hears of an eviction.
func (c *Cache) noteEviction(ino proto.InodeID) {
	c.uncacheable.Add(ino)
	if a := c.acquiring[ino]; a != nil {
		a.settled = false
	}
	for a, wanted := range c.sharing {
		a.settled = a.settled && wanted != ino
	}
}

// confirmEviction makes an evicted inode cacheable again. The master answers an eviction with a
// recall, whose number voids the grants in flight, and grants nothing more until that is answered.
func (c *Cache) confirmEviction(ino proto.InodeID, r *pb.Recall) {
	if r.Keep == noLease && !c.unanswered.Has(ino) {
		c.uncacheable.Remove(ino)
	}
}
