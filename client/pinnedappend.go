package client

import (
	"context"

	"golang.org/x/sys/unix"
)

// PinLease takes the file's exclusive lease and delays its recall until release is called, once.
// It lets a mount keep the parts of one append together. Other clients wait meanwhile, and so may
// any write but AppendPinned: bound the time.
func (f *File) PinLease(ctx context.Context) (release func(), err error) {
	if err := f.check("write", unix.O_RDONLY); err != nil {
		return nil, err
	}
	err = f.ino.modify(ctx, f, false, func(ctx context.Context) (err error) {
		release, _, err = f.ino.c.cache.Pin(ctx, f.ino.id, false)
		return err
	})
	return release, err
}

// AppendPinned is AppendContext for a caller of PinLease: it does not wait for a pending recall.
func (f *File) AppendPinned(ctx context.Context, p []byte, found func(off int64)) (int, error) {
	return f.write(ctx, p, nil, placement{atEnd: true, pinned: true, found: found})
}
