package client

import (
	"context"
	"errors"

	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
)

// A modification of a file checks its lease, its locks and the file size once, and may then block.
// If the session expires meanwhile, those checks are void. So each attempt is bound to a session,
// and starts again rather than take effect in the next one.

// modify runs a modification through f, which is nil for one by path. mapped says that it is the
// write-back of a mapping.
func (i *inode) modify(ctx context.Context, f *File, mapped bool, attempt func(context.Context) error) error {
	for {
		s, err := i.admit(ctx, f, mapped)
		if err != nil {
			return err
		}
		if err = attempt(s.Bind(ctx)); !errors.Is(err, session.ErrChanged) {
			return err
		}
	}
}

// admit waits for the recovery of an expired session, and refuses a file that lost a lock.
func (i *inode) admit(ctx context.Context, f *File, mapped bool) (*session.Session, error) {
	c := i.c
	// A valid lease proves that the session, and so its locks, still exist.
	confirm := !c.cache.Enabled() && c.locks.HasAny(i.id)
	s := c.sessions.Peek(confirm)
	i.mu.Lock()
	defer i.mu.Unlock()
	if s == nil || i.reclaiming > 0 {
		p := retry.Start(ctx, c.opts.IOTimeout)
		defer p.End()
		var err error
		i.mu.Unlock()
		s, err = c.sessions.Await(p.Context(), confirm)
		if i.mu.Lock(); err == nil {
			err = i.wait(p.Context(), "reclaim", func() bool { return i.reclaiming == 0 })
		}
		if err != nil {
			return nil, p.Exhausted("modify", wire.InodeName(i.id), err)
		}
	}
	if f != nil && f.isFenced(mapped) {
		return nil, f.reportLostLock()
	}
	return s, nil
}
