package gc

import (
	"context"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
)

// The trash gives way only to a request that has failed for lack of space although all deleted data
// was freed, and then by a part at a time.

const (
	expireEvery = time.Second
	// Below 1/fullShare of free space the cluster counts as full. Above it, a write lacks space because
	// of its storage policy, and the whole trash might go without helping it.
	fullShare = 20
	// yieldShare is the part of the cluster's capacity that the trash frees at a time.
	yieldShare = 100
)

// yielding lets concurrent writers share one eviction. Its mutex is a leaf.
type yielding struct {
	mu      sync.Mutex
	running bool
	rounds  uint64 // that have ended
}

func (y *yielding) round() uint64 {
	y.mu.Lock()
	defer y.mu.Unlock()
	return y.rounds
}

// ExpireTrash drops the entries that are due, until ctx ends.
func (r *Reaper) ExpireTrash(ctx context.Context) {
	syncx.Every(ctx, expireEvery, nil, func() {
		for ctx.Err() == nil {
			c, now := &state.DropTrash{}, r.Now()
			if r.Store.Read(func(st *state.State) { c.Entries = st.DueTrash(now) }); len(c.Entries) == 0 {
				return
			}
			if _, err := r.Store.Propose(c); err != nil {
				r.Log.Warn("cannot expire trash", "error", err)
				return
			}
		}
	})
}

func (g *Collector) trashBytes() uint64 {
	var kept state.Usage
	g.cfg.Store.Read(func(st *state.State) { _, kept = st.TrashUsage(0) })
	return kept.Bytes
}

// yieldTrash frees the oldest data in the trash for a request that lacks so many bytes, or with 0 an
// unknown amount. It reports whether trying again may help. round is from before the request measured
// the free space.
func (g *Collector) yieldTrash(ctx context.Context, round, short uint64) bool {
	y := &g.yielding
	y.mu.Lock()
	outdated := y.running || y.rounds != round
	y.running = y.running || !outdated
	if y.mu.Unlock(); outdated {
		return true
	}
	held := g.trashBytes()
	switch capacity := g.cfg.UpdateCapacity(); {
	case short > held: // it would fail anyway
		short = 0
	case short == 0 && (capacity.FreeBytes <= capacity.TotalBytes/fullShare || capacity.FreeChunks == 0):
		short = min(held, max(capacity.TotalBytes/yieldShare, g.cfg.Store.Config().ChunkSize))
	}
	left := held
	for goal := held - short; left > goal && ctx.Err() == nil; left = g.trashBytes() {
		c := &state.DropTrash{}
		g.cfg.Store.Read(func(st *state.State) { c.Entries = st.OldestTrash(0, 0, left-goal) })
		if _, err := g.cfg.Store.Propose(c); err != nil {
			break
		}
	}
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.running = false; left >= held {
		return false
	}
	y.rounds++
	g.cfg.Log.Warn("the cluster is full; dropped the oldest files in the trash", "bytes", held-left)
	return true
}
