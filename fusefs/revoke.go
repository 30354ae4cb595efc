package fusefs

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// A lease is returned only when the kernel has no page that was read under it. A pass over the file
// drops the pages, and READs are held back meanwhile so that they do not bring new ones.
//
// A pass waits for locked pages, and a held READ keeps its pages locked. The first rounds therefore
// let such READs finish and start over. Later rounds skip their pages, which have no data yet. So
// they do with the pages of WRITEs that wait for the lease; basepages.go makes those harmless.

const (
	drainRounds = 8
	maxRounds   = 64 // each may leave a thread waiting for a page
	passCheck   = 500 * time.Microsecond
	// maxPassChecks ends a round with held READs that makes no progress: they may occupy the
	// request slots that the pass needs.
	maxPassChecks = 500
)

// revocation empties the kernel's caches of one node.
type revocation struct {
	*fileSystem
	id            uint64
	writesBlocked <-chan struct{}
	leaseLost     bool // no request can be waited for
}

// holdReads holds back a node's READs until resume is called.
func (t *nodeTable) holdReads(id uint64) (resume func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.revoked[id]++
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.revoked[id]--; t.revoked[id] == 0 {
			delete(t.revoked, id)
			t.nodes[id].admitHeld()
		}
	}
}

func (n *nodeState) admitHeld() {
	if n == nil || n.pages == nil {
		return
	}
	for _, r := range n.pages.requests {
		if r.phase == phaseHeld {
			r.phase = phaseReading
			close(r.admitted)
		}
	}
}

// requestsIn returns a node's requests that are in one of the phases.
func (t *nodeTable) requestsIn(id uint64, phases ...pagePhase) (found []*pageRequest) {
	t.with(id, func(*nodeState) {
		for _, r := range t.pagesOf(id).requests {
			if slices.Contains(phases, r.phase) {
				found = append(found, r)
			}
		}
	})
	return found
}

func (v revocation) run(ctx context.Context) {
	if !v.nodes.hasPages(v.id) {
		v.invalidateAttrs(ctx, v.id)
		return
	}
	for round := 0; round < maxRounds && ctx.Err() == nil; round++ {
		draining := round < drainRounds && !v.leaseLost
		if draining {
			v.nodes.with(v.id, (*nodeState).admitHeld)
		}
		for !v.leaseLost && ctx.Err() == nil && len(v.nodes.requestsIn(v.id, phaseReading, phaseReplying)) > 0 {
			time.Sleep(passCheck / 4)
		}
		v.awaitUnapplied(ctx, v.id)
		if draining && len(v.nodes.requestsIn(v.id, phaseHeld)) > 0 {
			continue
		}
		if v.pass(ctx) {
			return
		}
	}
	v.dropLater(v.id)
	v.invalidateAttrs(ctx, v.id)
}

// blockedWrites returns the WRITEs that may be waiting for this revocation.
func (v revocation) blockedWrites() []*pageRequest {
	select {
	case <-v.writesBlocked:
	default:
		if !v.leaseLost {
			return nil
		}
	}
	return v.nodes.requestsIn(v.id, phaseWriting)
}

// blockedReads returns the READs that may be waiting for this revocation.
func (v revocation) blockedReads() []*pageRequest {
	return v.nodes.requestsIn(v.id, phaseQueued, phaseHeld, phaseReading)
}

// pass drops all pages but those of blocked requests. It gives up when another request blocks.
func (v revocation) pass(ctx context.Context) (complete bool) {
	writes := v.blockedWrites()
	skipped := append(v.blockedReads(), writes...)
	slices.SortFunc(skipped, func(a, b *pageRequest) int { return cmp.Compare(a.start, b.start) })
	var abandoned atomic.Bool
	defer abandoned.Store(true)
	dropped := v.bases.beginDrop(v.id)
	done := make(chan fuse.Status, 1)
	go func() { done <- v.dropAround(skipped, &abandoned) }()
	ticker := time.NewTicker(passCheck)
	defer ticker.Stop()
	for checks := 0; ctx.Err() == nil; checks++ {
		select {
		case status := <-done:
			if status == fuse.ENOENT {
				v.invalidateAttrs(ctx, v.id)
			}
			if len(writes) > 0 {
				v.dropLater(v.id)
			} else {
				dropped()
			}
			return true
		case <-ticker.C:
		}
		isNew := func(r *pageRequest) bool { return !slices.Contains(skipped, r) }
		if slices.ContainsFunc(append(v.blockedReads(), v.blockedWrites()...), isNew) {
			return false
		}
		if checks >= maxPassChecks && !v.leaseLost && len(v.nodes.requestsIn(v.id, phaseHeld)) > 0 {
			v.nodes.with(v.id, (*nodeState).admitHeld)
			return false
		}
	}
	return false
}

// dropAround drops the pages that none of the sorted requests touches.
func (v revocation) dropAround(skipped []*pageRequest, abandoned *atomic.Bool) fuse.Status {
	from := uint64(0)
	for _, r := range skipped {
		if start := pageStart(r.start); start > from && !abandoned.Load() {
			v.notify(v.id, int64(from), int64(start-from))
		}
		from = max(from, pageStart(r.end+uint64(kernelPage)-1))
	}
	if abandoned.Load() {
		return fuse.EINTR
	}
	return v.notify(v.id, int64(from), 0)
}

func pageStart(off uint64) uint64 { return off &^ uint64(kernelPage-1) }
