package timeouts

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
)

const syncEvery = time.Second

// Keeper maintains the logged timeouts during one term.
type Keeper struct {
	store     *store.Store
	now       func() time.Time
	started   time.Time
	own       state.Timeouts
	inherited state.Timeouts
	syncing   chan struct{}
}

// Begin logs those of the master's own timeouts that exceed the logged ones. The term must not
// answer a peer before. now must not run faster than real time.
func Begin(st *store.Store, own state.Timeouts, now func() time.Time) (*Keeper, error) {
	k := &Keeper{store: st, now: now, started: now(), own: own, syncing: make(chan struct{}, 1)}
	k.inherited = k.logged()
	return k, k.update(func(*state.Timeouts) {})
}

func (k *Keeper) logged() (t state.Timeouts) {
	k.store.Read(func(st *state.State) { t = st.Timeouts() })
	return t
}

// Inherited returns the timeouts of earlier terms, or the zero value if they are unknown.
func (k *Keeper) Inherited() state.Timeouts { return k.inherited }

// Current returns how long a peer must have been silent before the master acts against it.
func (k *Keeper) Current() state.Timeouts {
	logged := k.logged()
	return state.Timeouts{
		Lease: max(logged.Lease, k.own.Lease), Session: max(logged.Session, k.own.Session),
		DeadAfter: max(logged.DeadAfter, k.own.DeadAfter),
	}
}

// Run lowers the logged timeouts to the master's own as they run out, until ctx ends. leased
// reports whether any session may hold a lease.
func (k *Keeper) Run(ctx context.Context, leased func() bool) {
	syncx.Every(ctx, syncEvery, nil, func() {
		_ = k.update(func(t *state.Timeouts) { // the next round tries again
			age := k.now().Sub(k.started)
			if age >= t.Lease && (k.own.Lease > 0 || t.Lease > 0 && !leased()) {
				t.Lease = k.own.Lease
			}
			if age >= t.Session {
				t.Session = k.own.Session
			}
			if age >= t.DeadAfter {
				t.DeadAfter = k.own.DeadAfter
			}
		})
	})
}

func (k *Keeper) update(lower func(*state.Timeouts)) error {
	k.syncing <- struct{}{}
	defer func() { <-k.syncing }()
	next := k.Current()
	if lower(&next); next == k.logged() {
		return nil
	}
	_, err := k.store.Propose(&next)
	return err
}
