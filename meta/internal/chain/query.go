package chain

import (
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// A new term knows no replicas until the block reports are in, which can take minutes. No request
// waits for them:
//
//   - Clients get the address of a registered member as if it had the replica that the log implies.
//     That is as safe as a cached location: a chunkserver refuses another version and an unclean or
//     missing replica, and a write never creates a replica of a committed chunk.
//   - A decision about a chain never rests on that presumption. It queries the members first.

const (
	// RegistrationWait is how long a new term expects running chunkservers to need for registering.
	// After that, a chain is replaced without those that have not, if two of its replicas remain.
	RegistrationWait = 250 * time.Millisecond

	registrationPoll = 5 * time.Millisecond
	maxChecks        = 64 // running at a time
)

// query learns what the members hold that have not reported yet, or are unverified. One that does not
// answer stays pending. At the very start of a term it first gives them time to connect.
func (m *Manager) query(ctx context.Context, c state.Chunk, suspects []proto.NodeID) {
	unregistered := func(node proto.NodeID) bool { return !m.cfg.Nodes.Connected(node) && !m.cfg.Nodes.Reported(node) }
	for m.cfg.Now().Sub(m.started) < RegistrationWait && slices.ContainsFunc(health.Without(c.Chain, suspects...), unregistered) {
		if syncx.Sleep(ctx, registrationPoll) != nil {
			return
		}
	}
	unknown := m.Health(c).Select(func(x registry.Member) bool { return x.Connected && !x.Known })
	m.cfg.Commands.Each(unknown, "replica query", c, func(node proto.NodeID) error {
		ctx := ctx
		if slices.Contains(suspects, node) {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, suspectTimeout)
			defer cancel()
		}
		return m.cfg.Commands.Query(ctx, node, c.ID)
	})
	m.Verify(ctx, c)
}

// Check finishes, in the background, a chain change that the previous term may have left with no
// readable member. Readers report no failure; they ask for the location again, which calls Check.
// It does nothing if a replica is known or too many checks are running.
func (m *Manager) Check(c state.Chunk) {
	if c.Version == health.FirstVersion || !m.Health(c).OnlyPresumed() || !m.checks.TryAcquire(1) {
		return
	}
	m.cfg.Tasks.Go(func(ctx context.Context) {
		defer m.checks.Release(1)
		unlock, ok := m.cfg.Locks.TryLock(c.ID)
		if !ok {
			return
		}
		defer unlock()
		if c, live := m.cfg.Store.Chunk(c.ID); live {
			if err := m.CatchUp(ctx, c); err != nil {
				m.cfg.Log.Info("cannot finish a chain change of the previous term yet", "chunk", c.ID, "error", err)
			}
		}
	})
}

// awaitsRegistration reports whether a member may be about to register with a new master, or to
// report to it. A member that is only late is not dropped for a single survivor, whose disk may fail
// next.
func (m *Manager) awaitsRegistration(h health.Chain, f failure) bool {
	age := m.cfg.Now().Sub(m.started)
	if age >= m.cfg.DeadAfter {
		return false
	}
	dispensable := f.unwritten || len(h.Survivors(false, f.suspects, 0)) > 1
	overdue := age >= RegistrationWait && dispensable && slices.ContainsFunc(h.Members, func(x registry.Member) bool { return x.Registered })
	for i, x := range h.Members {
		if h.Status[i] == health.Pending && !slices.Contains(f.suspects, x.Node) && (x.Alive || !overdue) {
			return true
		}
	}
	return false
}
