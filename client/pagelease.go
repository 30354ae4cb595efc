package client

import (
	"context"
	"math"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// withoutLeases is the generation of every file when leases are turned off.
const withoutLeases LeaseGeneration = math.MaxUint64

// maxShareAttempts bounds how often LeasePages asks for a lease that is recalled before it arrives.
const maxShareAttempts = 4

// Generation returns the lease under which the caller may cache pages of the file now. The
// KernelCaches are invalidated before that lease ends.
func (f *File) Generation() LeaseGeneration {
	l := f.ino.c.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.generation(f.ino.id)
}

// generation needs l.mu.
func (l *leases) generation(ino proto.InodeID) LeaseGeneration {
	if !l.enabled() {
		return withoutLeases
	}
	h := l.usable(ino)
	if h == nil {
		return 0
	}
	h.inKernel = true
	return LeaseGeneration(h.granted)
}

// LeasePages is File.Generation, but it queues for a shared lease if none is held. A plain read gets no
// lease while a writer is waiting.
func (c *Client) LeasePages(ctx context.Context, ino proto.InodeID) (LeaseGeneration, error) {
	l := c.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	for range maxShareAttempts {
		if !l.enabled() || l.held[ino] != nil || l.distrusted.has(ino) {
			break
		}
		if granted, err := c.acquireShared(ctx, ino); !granted {
			return 0, err
		}
	}
	return l.generation(ino), nil
}

// acquireShared asks for a shared lease. It returns early when another call brings one: its own
// may be queued after a recall of that lease, which waits for the caller. l.mu is held, and
// released meanwhile.
func (c *Client) acquireShared(ctx context.Context, ino proto.InodeID) (bool, error) {
	l := c.leases
	var reply *pb.AcquireReply
	var failure error
	began, done := l.clock, false
	l.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		got, err := c.sendAcquire(ctx, ino, pb.LeaseMode_LEASE_SHARED)
		if err == nil {
			c.learned(began, got.Grants, got.Attr)
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		reply, failure, done = got, err, true
		l.changed.Broadcast()
	}()
	l.mu.Lock()
	for !done && l.held[ino] == nil {
		l.changed.Wait()
	}
	return l.held[ino] != nil || reply.GetGrants() != nil, failure
}

// MergeMappedAt is WriteMappedAt for bytes that depend on the file's contents. merge returns them;
// it runs under the exclusive lease, may read the file, and runs again if that lease is lost.
func (f *File) MergeMappedAt(ctx context.Context, off int64, merge func(LeaseGeneration) ([]byte, error)) error {
	if err := f.check("write", unix.O_RDONLY); err != nil {
		return err
	}
	for {
		var written bool
		err := f.ino.modify(ctx, f, true, func(ctx context.Context) (err error) {
			written, err = f.mergeOnce(ctx, off, merge)
			return err
		})
		if err != nil {
			return err
		} else if written {
			return f.SyncAs(ctx, f.flags)
		}
	}
}

func (f *File) mergeOnce(ctx context.Context, off int64, merge func(LeaseGeneration) ([]byte, error)) (written bool, err error) {
	i := f.ino
	release, held, err := i.c.exclusive(ctx, i.id, true)
	if err != nil {
		return false, err
	}
	defer release()
	lease := f.Generation()
	p, err := merge(lease)
	if err != nil || held && (lease == 0 || f.Generation() != lease) {
		return false, err
	}
	if _, err = i.gatherAll(ctx, f, p, nil, placement{off: off, mapped: true}); err == nil && !held {
		err = i.flush(ctx, false)
	}
	return true, err
}
