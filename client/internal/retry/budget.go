package retry

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/lazyctx"
	"github.com/distrifs/distrifs/proto"
)

// The shortest and the longest delay between two attempts.
const (
	MinDelay = 10 * time.Millisecond
	MaxDelay = 500 * time.Millisecond
)

// UnreachableHint is the advice for a chain that cannot be reached.
const UnreachableHint = "check that the chunkservers are running, and that clients and other " +
	"chunkservers can reach their addresses (firewall, --listen, --advertise)"

// Backoff starts a series of delays between attempts, for work that has no time limit.
func Backoff() backoff.Backoff { return backoff.Policy{Min: MinDelay, Max: MaxDelay}.Start() }

// Budget is the time that one operation has left.
type Budget struct {
	// Replacements counts the chains that were replaced under this budget.
	Replacements int

	ctx     *lazyctx.Context
	caller  context.Context
	backoff backoff.Backoff
}

// Start returns a budget that ends with ctx or after timeout. The caller must call End.
func Start(ctx context.Context, timeout time.Duration) *Budget {
	return &Budget{ctx: lazyctx.WithTimeout(ctx, timeout), caller: ctx, backoff: Backoff()}
}

// Context ends when the budget is exhausted.
func (b *Budget) Context() context.Context { return b.ctx }

// End releases the budget's resources.
func (b *Budget) End() { b.ctx.End() }

// Pause waits before the next attempt. It fails if the budget is exhausted first.
func (b *Budget) Pause() error { return b.backoff.Wait(b.ctx) }

// PauseUnless is Pause, but ends early when progress is closed.
func (b *Budget) PauseUnless(progress <-chan struct{}) error {
	return b.backoff.WaitUnless(b.ctx, progress)
}

// Exhausted returns the operation's final error, given the error of its last attempt.
func (b *Budget) Exhausted(op string, subject proto.Ref, last error) error {
	// The budget can see the caller's deadline pass before the caller's own timer fires. The caller
	// would then mistake that for the end of io-timeout.
	if deadline, ok := b.caller.Deadline(); ok && !time.Now().Before(deadline) {
		<-b.caller.Done()
	}
	e := subject.Wrap(proto.Timeout, op, "", last)
	switch {
	case b.caller.Err() != nil:
		e.Kind = proto.KindOf(b.caller.Err())
	case errors.Is(last, fs.ErrClosed):
		e.Kind, e.Detail = proto.BadHandle, "the client is closed"
	case errors.Is(last, proto.Unauthenticated):
		if e.Kind = proto.Unauthenticated; proto.KindOf(last) == e.Kind { // name the kind once
			e.Detail, e.Err = proto.ToFailure(last).Detail, nil
		}
	case proto.KindOf(last) == proto.NoSpace:
		e.Kind, e.Detail = proto.NoSpace, "no chunkserver had free space within io-timeout; delete files or add chunkservers"
	case proto.KindOf(last) == proto.ChainBroken:
		e.Detail = "gave up after io-timeout; " + UnreachableHint
	default:
		e.Detail = "gave up after io-timeout; check that the servers are running"
	}
	return e
}
