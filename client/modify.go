package client

import (
	"context"
	"errors"

	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

// A modification of a file checks its lease, its locks and the file size once, and may then block.
// If the session expires meanwhile, those checks are void. So each attempt is bound to a session,
// and starts again rather than take effect in the next one.

var errSessionChanged = errors.New("the session expired during the call")

// boundContext is the context of one attempt.
type boundContext struct {
	context.Context
	session *session
}

type boundKey struct{}

// Value implements context.Context.
func (b *boundContext) Value(key any) any {
	if key == (boundKey{}) {
		return b.session
	}
	return b.Context.Value(key)
}

// checkSession precedes each effect of a modification. Before data is buffered it is called with
// inode.mu held, so that recovery sees all the data that it has to judge.
func checkSession(ctx context.Context) error {
	if s, ok := ctx.Value(boundKey{}).(*session); ok && s.expired() {
		return &proto.Error{Kind: proto.IO, Op: "modify a file", Err: errSessionChanged}
	}
	return nil
}

// modify runs a modification through f, which is nil for one by path. mapped says that it is the
// write-back of a mapping.
func (i *inode) modify(ctx context.Context, f *File, mapped bool, attempt func(context.Context) error) error {
	for {
		s, err := i.admit(ctx, f, mapped)
		if err != nil {
			return err
		}
		if err = attempt(&boundContext{ctx, s}); !errors.Is(err, errSessionChanged) {
			return err
		}
	}
}

// admit waits for the recovery of an expired session, and refuses a file that lost a lock.
func (i *inode) admit(ctx context.Context, f *File, mapped bool) (*session, error) {
	c := i.c
	// A valid lease proves that the session, and so its locks, still exist.
	confirm := !c.leases.enabled() && c.locks.hasAny(i.id)
	usable := func() bool { return c.sessions.isRecovered() && (!confirm || c.sessions.isConfirmed()) }
	s := c.sessions.peek(usable)
	i.mu.Lock()
	defer i.mu.Unlock()
	if s == nil || i.reclaiming > 0 {
		p := c.newPatience(ctx)
		defer p.cancel()
		var err error
		i.mu.Unlock()
		s, err = c.sessions.await(p.ctx, usable)
		if i.mu.Lock(); err == nil {
			err = i.wait(p.ctx, "reclaim", func() bool { return i.reclaiming == 0 })
		}
		if err != nil {
			return nil, p.spent("modify", wire.InodeName(i.id), err)
		}
	}
	if f != nil && f.isFenced(mapped) {
		return nil, f.reportLostLock()
	}
	return s, nil
}
