package client

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxRefusals is how often an exclusive lease is asked for that the master, having no
// room for more leases, does not grant.
const maxRefusals = 20

// acquisition is a call for an exclusive lease that is under way. Guarded by leases.mu.
type acquisition struct {
	done bool
	got  *lease // granted, and pinned for who acquires it
}

// exclusive waits for the exclusive lease on an inode and keeps it from being given back
// until release is called. mapped: the bytes come from pages that were changed through a
// mapping; the recall that has them written back waits for them. held is false if the
// master grants none: then what is written is to be committed at once.
func (c *Client) exclusive(ctx context.Context, ino proto.InodeID, mapped bool) (release func(), held bool, err error) {
	l := c.leases
	l.mu.Lock()
	release, ok := l.pinOwned(ino, mapped)
	l.mu.Unlock()
	if ok {
		return release, true, nil
	}
	limited, cancel := context.WithTimeout(ctx, c.opts.IOTimeout)
	defer cancel()
	defer context.AfterFunc(limited, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.changed.Broadcast()
	})()
	l.mu.Lock()
	defer l.mu.Unlock()
	for refusals := 0; limited.Err() == nil; {
		if release, ok := l.pinOwned(ino, mapped); ok {
			return release, true, nil
		}
		h := l.held[ino]
		switch {
		case h != nil && h.refuses(mapped):
			h.recall.waiting++
			r := h.recall
			l.changed.Broadcast()
			for h.recall == r && limited.Err() == nil {
				l.changed.Wait()
			}
			r.waiting--
		case h != nil && h.writes() || l.suspended:
			l.changed.Wait() // for the master
		case l.acquiring[ino] != nil:
			a := l.acquiring[ino]
			for !a.done && limited.Err() == nil {
				l.changed.Wait()
			}
		default:
			got, refused, err := c.acquireLease(limited, ino)
			switch {
			case err != nil:
				return nil, false, err
			case refused:
				if refusals++; refusals > maxRefusals {
					return func() {}, false, nil
				}
				l.mu.Unlock()
				err := retry.Sleep(limited, retry.MinDelay)
				l.mu.Lock()
				if err != nil {
					continue
				}
			case got != nil:
				return l.unpinner(got), true, nil
			}
		}
	}
	if ctx.Err() != nil {
		return nil, false, wire.Interrupted(ctx, "acquire lease")
	}
	return nil, false, proto.E(proto.Timeout, "acquire lease", wire.InodeName(ino), "gave up after io-timeout; another client does not give it back, or the master does not answer")
}

// pinOwned is exclusive where nobody need be waited for; l.mu is held.
func (l *leases) pinOwned(ino proto.InodeID, mapped bool) (release func(), ok bool) {
	if !l.enabled() {
		return func() {}, true
	}
	if h := l.held[ino]; h != nil && !h.refuses(mapped) && h.writes() && l.validFor(h) {
		return l.pin(h), true
	}
	return nil, false
}

// refuses tells whether a recall is to be waited for: all writers do but those that it waits for itself.
func (h *lease) refuses(mapped bool) bool {
	return h.recall != nil && !(mapped && h.writes() && !h.recall.sealed && !h.recall.lost)
}

func (h *lease) writes() bool { return h.mode == pb.LeaseMode_LEASE_EXCLUSIVE }

// pin keeps a lease for a writer; l.mu is held.
func (l *leases) pin(h *lease) (release func()) {
	l.used.MoveToFront(h.elem)
	h.pins++
	return l.unpinner(h)
}

func (l *leases) unpinner(h *lease) func() {
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if h.pins--; h.pins == 0 {
			l.changed.Broadcast()
		}
	}
}

// acquireLease asks the master for an exclusive lease, which is pinned when it comes: so
// each grant serves one write at least. got is nil if it was recalled before it came.
// l.mu is held, and let go meanwhile.
func (c *Client) acquireLease(ctx context.Context, ino proto.InodeID) (got *lease, refused bool, err error) {
	l := c.leases
	a := &acquisition{}
	l.acquiring[ino] = a
	l.changed.Broadcast() // a recall of a shared lease does not wait for us
	began := l.clock
	l.mu.Unlock()
	reply, err := c.sendAcquire(ctx, ino, pb.LeaseMode_LEASE_EXCLUSIVE)
	if err == nil {
		c.merged(wire.Attr(reply.Attr), false) // what others did comes before anybody relies on the lease
		c.learned(began, reply.Grants, reply.Attr)
	}
	l.mu.Lock()
	delete(l.acquiring, ino)
	a.done = true
	l.changed.Broadcast()
	refused = err == nil && a.got == nil && (len(reply.GetGrants().GetExclusive()) == 0 || l.distrusted.has(ino))
	return a.got, refused, err
}

// sendAcquire waits as long as ctx: the master answers when all others have given theirs back.
func (c *Client) sendAcquire(ctx context.Context, ino proto.InodeID, mode pb.LeaseMode) (*pb.AcquireReply, error) {
	return session.Call(ctx, c.sessions, Cred{}, "acquire lease on", wire.InodeName(ino), func(ctx context.Context, who *pb.Caller) (*pb.AcquireReply, error) {
		return c.master.Acquire(ctx, &pb.AcquireRequest{Caller: who, Inode: uint64(ino), Mode: mode})
	})
}
