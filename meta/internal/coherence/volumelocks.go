package coherence

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
)

// In a volume that one session has locked, other clients are admitted to no mutation and get no
// write lease. The master's own work, such as reaping, goes on.

const lockedVolume = "the volume is being restored or cloned, or is the target of a mirror, or this client has lost its lock of it"

// LockedOut reports whether the caller is locked out of the volume of an inode.
func (c *Claim) LockedOut(st *state.State, ino proto.InodeID) bool {
	return c.call.Peer != nil && c.call.IsLockedOut(st, ino)
}

// passesLocks reports whether no volume lock refuses the request.
func (c *Claim) passesLocks(st *state.State, want leases.Want) bool {
	if want != leases.Write && want != leases.Own {
		return true
	}
	for _, ino := range c.covered() {
		if c.LockedOut(st, ino) {
			return false
		}
	}
	return true
}

// mutations counts the clients' mutations that are admitted and not yet released, by generation.
type mutations struct {
	current atomic.Pointer[atomic.Int64]

	mu      sync.Mutex // a leaf
	earlier []*atomic.Int64
}

// countMutation runs in the store.Read that admits it, so a command that is applied later finds it.
func (c *Claim) countMutation() {
	if c.mutating == nil && c.call.Peer != nil {
		c.mutating = c.leases.mutations.current.Load()
		c.mutating.Add(1)
	}
}

func (c *Claim) endMutation() {
	if c.mutating != nil {
		c.mutating.Add(-1)
		c.mutating = nil
	}
}

// AwaitMutations waits until the clients' mutations that have been admitted so far have ended.
func (l *Leases) AwaitMutations(ctx context.Context) error {
	m := &l.mutations
	ended := func(count *atomic.Int64) bool { return count.Load() == 0 }
	m.mu.Lock()
	m.earlier = append(slices.DeleteFunc(m.earlier, ended), m.current.Swap(new(atomic.Int64)))
	awaited := slices.Clone(m.earlier)
	m.mu.Unlock()
	for poll := (backoff.Policy{Min: time.Millisecond, Max: 100 * time.Millisecond}).Start(); ; {
		if awaited = slices.DeleteFunc(awaited, ended); len(awaited) == 0 {
			return nil
		}
		if poll.Wait(ctx) != nil {
			return proto.E(proto.Busy, "", "", "an earlier change has not ended")
		}
	}
}
