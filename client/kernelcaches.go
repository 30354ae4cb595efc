package client

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/proto"
)

// immediateCaches adapts Caches that apply a reply as soon as they have it.
type immediateCaches struct{ Caches }

func (immediateCaches) AwaitEntries(context.Context, proto.InodeID) {}

func (c immediateCaches) Revoke(_ context.Context, ino proto.InodeID, writesBlocked <-chan struct{}) func() {
	c.DropAttrs(ino)
	dropped := make(chan struct{})
	go func() {
		defer close(dropped)
		c.DropPages(ino)
	}()
	select {
	case <-dropped:
	case <-writesBlocked:
	}
	return func() {}
}

func (c immediateCaches) Discard(_ context.Context, ino proto.InodeID) {
	c.DropAttrs(ino)
	go c.DropPages(ino)
}

// setCaches names the caches to invalidate until ctx ends.
func (l *leases) setCaches(ctx context.Context, caches Caches) {
	kernel, ok := caches.(KernelCaches)
	if !ok {
		kernel = immediateCaches{caches}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lifetime != ctx {
		go l.watchExpiry(ctx)
	}
	l.caches, l.lifetime = kernel, ctx
}

// revoke invalidates what the kernel caches under a recalled lease. The caller calls resume once
// the lease is gone. l.mu is held, and released meanwhile.
func (l *leases) revoke(h *lease) (resume func()) {
	if h.names != nil {
		l.restless.add(h.ino)
	}
	ctx, caches, writesBlocked := l.lifetime, l.caches, make(chan struct{})
	h.told = false
	go func() {
		l.forgetNames(ctx, caches, h.ino)
		revoked := caches.Revoke(ctx, h.ino, writesBlocked)
		l.mu.Lock()
		defer l.mu.Unlock()
		resume = revoked
		l.changed.Broadcast()
	}()
	for resume == nil && h.recall.waiting == 0 && l.acquiring[h.ino] == nil {
		l.changed.Wait()
	}
	close(writesBlocked)
	for resume == nil {
		l.changed.Wait()
	}
	return resume
}

// discard starts to invalidate what the kernel caches under the leases that lost selects. l.mu is
// held.
func (l *leases) discard(lost func(*lease) bool) {
	var inodes []proto.InodeID
	for ino, h := range l.held {
		if h.inKernel && lost(h) {
			inodes = append(inodes, ino)
		}
	}
	if len(inodes) == 0 {
		return
	}
	l.discarding++
	ctx, caches := l.lifetime, l.caches
	go func() {
		var group errgroup.Group
		group.SetLimit(maxCarriedOut)
		for _, ino := range inodes {
			group.Go(func() error {
				caches.Discard(ctx, ino)
				l.forgetNames(ctx, caches, ino)
				return nil
			})
		}
		_ = group.Wait() // none fails
		l.mu.Lock()
		defer l.mu.Unlock()
		l.discarding--
		l.changed.Broadcast()
	}()
}

func anyLease(*lease) bool { return true }

// expiryPoll bounds how long a resume from suspend goes unnoticed.
const expiryPoll = 50 * time.Millisecond

// watchExpiry empties the kernel's caches when the leases run out. Timeouts cannot do
// that: pages have none, and those of attributes and entries start late and stop during a suspend.
func (l *leases) watchExpiry(ctx context.Context) {
	var handled time.Time
	for pause := time.Duration(0); retry.Sleep(ctx, pause) == nil; {
		l.mu.Lock()
		pause = expiryPoll
		if left := l.until.Sub(boottime.Now()); left > 0 {
			pause = min(pause, left)
		} else if !l.until.Equal(handled) {
			handled = l.until
			l.discard(anyLease)
		}
		l.mu.Unlock()
	}
}
