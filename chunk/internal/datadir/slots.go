package datadir

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/internal/background"
)

// Commands take a slot of the directory they touch. A hung disk therefore blocks only commands for
// its own directory.
const (
	CommandSlots = 8
	CopySlots    = 4 // and as many in the background, where a copy may take minutes
	prepareSlots = 2
)

// AcquireCommandSlot waits for a command slot, but not for a disk that hangs.
func (d *Dir) AcquireCommandSlot(ctx context.Context) (release func(), err error) {
	if err := d.CheckHang(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := context.AfterFunc(d.untilHang(), func() { cancel(d.hangError()) })
	defer stop()
	if d.commands.Acquire(ctx, 1) != nil {
		return nil, context.Cause(ctx)
	}
	return func() { d.commands.Release(1) }, nil
}

// AcquireCopySlot waits for a copy slot.
func (d *Dir) AcquireCopySlot(ctx context.Context) (release func(), err error) {
	free, err := d.acquireSlot(ctx, d.backgroundCopies)
	if err != nil {
		return nil, err
	}
	d.copying.Add(1)
	return sync.OnceFunc(func() { d.copying.Add(-1); free() }), nil
}

// AcquirePrepareSlot keeps the many jobs on small replicas from taking all turns of Pace.
func (d *Dir) AcquirePrepareSlot(ctx context.Context) (release func(), err error) {
	return d.acquireSlot(ctx, d.prepares)
}

// acquireSlot takes one of slots for background work, and otherwise a copy slot. release may be
// called more than once.
func (d *Dir) acquireSlot(ctx context.Context, slots *semaphore.Weighted) (release func(), err error) {
	if !background.Is(ctx) || !acquireUnlessPromoted(ctx, slots) {
		if slots = d.copies; slots.Acquire(ctx, 1) != nil {
			return nil, context.Cause(ctx)
		}
	}
	return sync.OnceFunc(func() { slots.Release(1) }), nil
}

func acquireUnlessPromoted(ctx context.Context, slots *semaphore.Weighted) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-background.Promoted(ctx):
			cancel()
		case <-ctx.Done():
		}
	}()
	return slots.Acquire(ctx, 1) == nil
}

// HasCopySlot reports whether a copy could start now.
func (d *Dir) HasCopySlot() bool {
	free := d.copies.TryAcquire(1)
	if free {
		d.copies.Release(1)
	}
	return free
}
