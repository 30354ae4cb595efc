package datadir

import "context"

// Commands take a slot of the directory they touch. A hung disk therefore blocks only commands for
// its own directory.
const (
	CommandSlots = 8
	CopySlots    = 4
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

// AcquireCopySlot waits for a copy slot, which ReleaseCopySlot returns.
func (d *Dir) AcquireCopySlot(ctx context.Context) error {
	if d.copies.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	return nil
}

// TryCopySlot takes a copy slot if one is free.
func (d *Dir) TryCopySlot() bool { return d.copies.TryAcquire(1) }

// ReleaseCopySlot returns a copy slot.
func (d *Dir) ReleaseCopySlot() { d.copies.Release(1) }

// HasCopySlot reports whether a copy could start now.
func (d *Dir) HasCopySlot() bool {
	free := d.copies.TryAcquire(1)
	if free {
		d.copies.Release(1)
	}
	return free
}
