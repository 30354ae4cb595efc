package coherence

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
)

// revokeAllSlack is how long RevokeAll waits beyond the time in which a dead holder expires.
const revokeAllSlack = 15 * time.Second

// RevokeAll waits until no session has any lease, and grants none until release is called. Clients
// read without their caches meanwhile, and their writes wait. It fails with Busy after a limit.
func (l *Leases) RevokeAll(ctx context.Context, op string) (release func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, max(l.cfg.Period, l.cfg.Inherited)+revokeAllSlack)
	defer cancel()
	wait := func(done <-chan struct{}) error {
		select {
		case <-done:
			return nil
		case <-l.cfg.Stopping:
			return wire.Stopping(op)
		case <-ctx.Done():
			return proto.E(proto.Busy, op, "", "some clients have not released their leases; try again")
		}
	}
	if l.disabled() {
		return func() {}, nil
	}
	l.cfg.Sessions.AwaitAll()
	if err := wait(l.graceOver); err != nil {
		return nil, err
	}
	var empty chan struct{}
	l.update(func(t *leases.Table) {
		t.Pause()
		if l.empty == nil {
			l.empty = make(chan struct{})
		}
		empty = l.empty
	})
	release = func() { l.update((*leases.Table).Resume) }
	if err := wait(empty); err != nil {
		release()
		return nil, err
	}
	return release, nil
}
