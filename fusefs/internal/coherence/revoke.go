package coherence

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/syncx"
)

// A lease is returned only when the kernel has no page that was read under it. A pass over the file
// drops the pages, and READs are held back meanwhile so that they do not bring new ones.
//
// A pass waits for locked pages, and a held READ keeps its pages locked. The first rounds therefore
// let such READs finish and start over. Later rounds skip their pages, which have no data yet. So
// they do with the pages that WRITEs keep locked while they wait for the lease. Write-backs keep none if
// they can be deferred (deferred.go), and saveBases keeps the stores in the pages of all such WRITEs.
//
// Under the exclusive lease, a dirty page may have no other protection. Its write-back goes ahead during
// the recall, and the recall goes on for as long as write-backs do.

const (
	drainRounds = 8
	maxRounds   = 64 // each may leave a thread waiting for a page
	passCheck   = 500 * time.Microsecond
	// maxPassChecks ends a round with held READs that writes nothing back: they may occupy the
	// request slots that the pass needs.
	maxPassChecks = 500
	// lockedPageTimeout ends the wait for a WRITE's page if /proc does not show that the drop is asleep.
	lockedPageTimeout = 2 * time.Second
)

// revocation empties the kernel's caches of one node.
type revocation struct {
	*Tracker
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
			t.nodes[id].admitHeld(true)
		}
	}
}

func (t *nodeTable) isRevoked(id uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.revoked[id] > 0
}

func (n *nodeState) admitReads() { n.admitHeld(false) }

func (n *nodeState) admitHeld(attributes bool) {
	if n == nil || n.pages == nil {
		return
	}
	for _, r := range n.pages.requests {
		if r.phase == phaseHeld && (attributes || r.locksPages()) {
			r.phase = phaseReading
			close(r.admitted)
		}
	}
}

// requestsIn returns a node's READs and WRITEs that are in one of the phases.
func (t *nodeTable) requestsIn(id uint64, phases ...pagePhase) (found []*pageRequest) {
	t.with(id, func(*nodeState) {
		for _, r := range t.pagesOf(id).requests {
			if r.end > r.start && slices.Contains(phases, r.phase) {
				found = append(found, r)
			}
		}
	})
	return found
}

func (v revocation) run(ctx context.Context) {
	cached, bareRoot := false, false
	v.nodes.with(v.id, func(n *nodeState) {
		cached = n.inPageCache() || n.isOpen() && n.pages.reporting()
		if n.isOpen() {
			n.pages.turns.recalled = true
		}
		bareRoot = v.id == fuse.FUSE_ROOT_ID && n.access == access{}
	})
	if bareRoot { // it has no permissions until its first GETATTR, which a notification would cancel
		return
	}
	if !cached {
		v.invalidateAttrs(ctx, v.id)
		return
	}
	if !v.leaseLost {
		defer v.finishWriteBacks(ctx)
	}
	for round, failed := 0, 0; failed < maxRounds && ctx.Err() == nil; round++ {
		draining := round < drainRounds && !v.leaseLost
		if draining {
			v.nodes.with(v.id, (*nodeState).admitReads)
		}
		if !v.leaseLost {
			v.awaitAdmitted(ctx)
		}
		v.awaitUnapplied(ctx, v.id)
		v.awaitLastWrite(ctx, v.id)
		if draining && len(v.nodes.requestsIn(v.id, phaseHeld)) > 0 {
			continue
		}
		result := v.pass(ctx)
		if result == passComplete {
			return
		}
		// Blocked requests stay so, which bounds the passes that they overtake.
		if result == passStalled || v.ownedLease(ctx) == 0 {
			failed++
		}
	}
	v.dropLater(v.id)
	v.invalidateAttrs(ctx, v.id)
}

// finishWriteBacks follows the passes, which wait neither for deferred write-backs nor, before Linux 6.16,
// for those that the kernel began by itself.
func (v revocation) finishWriteBacks(ctx context.Context) {
	for _, r := range v.nodes.requestsIn(v.id, phaseWriting, phaseDeferred) {
		for r.write.back && !syncx.IsClosed(r.write.done) && v.surveyWrites(ctx).flowing && ctx.Err() == nil {
			time.Sleep(passCheck / 4)
		}
	}
	v.saveBases(ctx, v.id)
}

// awaitAdmitted waits for the requests that are being answered under the lease. One for attributes
// may itself wait for the pages of held READs and blocked WRITEs.
func (v revocation) awaitAdmitted(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(passCheck / 4) {
		reporting := false
		if !v.pagesBlocked() {
			v.nodes.with(v.id, func(n *nodeState) {
				if reporting = v.nodes.pagesOf(v.id).reporting(); reporting {
					n.admitReads()
				}
			})
		}
		if !reporting && len(v.nodes.requestsIn(v.id, phaseReading, phaseReplying)) == 0 {
			return
		}
	}
}

// reporting tells whether attributes are being reported under the lease.
func (p *pageState) reporting() bool {
	return slices.ContainsFunc(p.requests, func(r *pageRequest) bool { return !r.locksPages() && r.phase == phaseReading })
}

// pagesBlocked tells whether dropping all pages may have to wait for the end of this revocation.
func (v revocation) pagesBlocked() bool {
	return v.nodes.truncating(v.id) || v.writersWait() && len(v.nodes.requestsIn(v.id, phaseWriting, phaseQueued)) > 0 ||
		slices.ContainsFunc(v.nodes.requestsIn(v.id, phaseDirect), func(r *pageRequest) bool { return r.write.buffered })
}

func (v revocation) writersWait() bool {
	select {
	case <-v.writesBlocked:
		return true
	default:
		return v.leaseLost
	}
}

// ownedLease returns the exclusive lease if pages may be dirty under it, and otherwise 0. They may lack
// copies, but can be written back during the recall.
func (v revocation) ownedLease(ctx context.Context) client.LeaseGeneration {
	if v.leaseLost || !v.bases.Writable(v.id) {
		return 0
	}
	lease, _, _ := v.leases.LeasePages(ctx, v.Inode(v.id)) // it is held, so this does not wait
	if !v.leases.OwnsPages(v.Inode(v.id), lease) {
		return 0
	}
	return lease
}

// writeState describes a file's WRITEs during a revocation.
type writeState struct {
	blocked    []*pageRequest // may be waiting for the revocation, and keep their pages
	flowing    bool           // a write-back is in progress that does not wait for it
	writeBacks uint64         // so far
}

// surveyWrites finds the WRITEs that may be waiting for this revocation, and has the write-backs among
// them deferred where that is possible.
func (v revocation) surveyWrites(ctx context.Context) (state writeState) {
	lease, writersWait := v.ownedLease(ctx), v.writersWait()
	v.nodes.with(v.id, func(*nodeState) {
		p, waiting := v.nodes.pagesOf(v.id), map[*write]bool{}
		state.writeBacks = p.writeBacks
		for _, r := range p.requests { // the earlier ones first
			w := r.write
			if w == nil || syncx.IsClosed(w.done) {
				if w != nil && w.buffered { // it may be dropping a page that a held READ keeps locked
					state.blocked = append(state.blocked, r)
				}
				continue
			}
			waits := writersWait
			if w.back { // one that found no lease may have asked for it behind this recall
				waits = lease == 0 || writersWait && w.lease != lease || slices.ContainsFunc(w.earlier, func(e *write) bool { return waiting[e] })
			}
			switch {
			case !waits:
				state.flowing = state.flowing || w.back
				continue
			case r.phase != phaseWriting:
			case w.hurry != nil && !v.leaseLost:
				syncx.Notify(w.hurry)
			case writersWait:
				state.blocked = append(state.blocked, r)
			}
			if lease != 0 {
				waiting[w] = true
			}
		}
	})
	return state
}

// blockedReads returns the READs that may be waiting for this revocation.
func (v revocation) blockedReads() []*pageRequest {
	return v.nodes.requestsIn(v.id, phaseQueued, phaseHeld, phaseReading)
}

// passResult is how a pass ended.
type passResult int

const (
	passComplete  passResult = iota
	passOvertaken            // another request has blocked
	passStalled
)

// pass drops all pages but those that blocked requests keep locked.
func (v revocation) pass(ctx context.Context) passResult {
	dropped := v.beginDrop(v.id) // first, so that all skipped requests end after it
	last := v.surveyWrites(ctx)
	writes := last.blocked
	reads := v.blockedReads()
	skipped := slices.Concat(reads, writes)
	var abandoned atomic.Bool
	defer abandoned.Store(true)
	done := make(chan fuse.Status, 1)
	go func() { done <- v.dropAround(skipped, &abandoned) }()
	ticker := time.NewTicker(passCheck)
	defer ticker.Stop()
	for idle := 0; ctx.Err() == nil; idle++ {
		select {
		case status := <-done:
			// A repeated short READ is admitted even now, and leaves a page.
			if waiting := v.nodes.requestsIn(v.id, phaseQueued, phaseHeld); !v.leaseLost &&
				slices.ContainsFunc(reads, func(r *pageRequest) bool { return !slices.Contains(waiting, r) }) {
				return passOvertaken
			}
			if status == fuse.ENOENT {
				v.invalidateAttrs(ctx, v.id)
			}
			if len(writes) > 0 {
				v.dropLater(v.id)
			} else {
				dropped()
			}
			return passComplete
		case <-ticker.C:
		}
		now := v.surveyWrites(ctx)
		if now.flowing || now.writeBacks != last.writeBacks {
			idle, last = 0, now
		}
		isNew := func(r *pageRequest) bool { return !slices.Contains(skipped, r) }
		if slices.ContainsFunc(append(v.blockedReads(), now.blocked...), isNew) {
			return passOvertaken
		}
		if v.stalledByTruncation(ctx, idle) {
			return passStalled
		}
		if idle >= maxPassChecks && slices.ContainsFunc(v.nodes.requestsIn(v.id, phaseWriting), v.mayBlockOtherPages) {
			v.dropLater(v.id)
			v.invalidateAttrs(ctx, v.id)
			return passComplete
		}
		if idle >= maxPassChecks && !v.leaseLost && len(v.nodes.requestsIn(v.id, phaseHeld)) > 0 {
			v.nodes.with(v.id, (*nodeState).admitReads)
			return passStalled
		}
	}
	return passStalled
}

// stalledByTruncation reports whether a pass should stop waiting for a truncation, for which dirty pages
// wait. Under the exclusive lease a truncation goes ahead, unless it is to size 0 and so leaves no stores
// to protect. Any other may be waiting for the master.
func (v revocation) stalledByTruncation(ctx context.Context, idleChecks int) bool {
	truncating, emptying := false, false
	v.nodes.with(v.id, func(n *nodeState) { truncating, emptying = n.truncations > 0, n.emptying })
	if !truncating || idleChecks < maxPassChecks/maxRounds {
		return false
	}
	return emptying || idleChecks >= maxPassChecks || v.ownedLease(ctx) == 0
}

// mayBlockOtherPages reports whether a request is a write-back that waits for the next lease. Before
// Linux 6.16 its pages may be gone, and a read-ahead then locks them and their neighbours and waits
// for it without a request (fuse_readahead). Without the exclusive lease, all dirty pages have bases.
func (v revocation) mayBlockOtherPages(r *pageRequest) bool {
	return r.write.back && !v.leases.OwnsPages(v.Inode(v.id), r.write.file.Generation())
}

// dropAround drops the pages that none of the requests keeps locked.
func (v revocation) dropAround(skipped []*pageRequest, abandoned *atomic.Bool) fuse.Status {
	var locked, around []span
	var doubtful []*write
	for _, r := range skipped {
		switch last := r.lastPage(); {
		case r.write == nil || r.write.back || v.leaseLost:
			locked = append(locked, r.span)
		case r.mayKeepLock():
			doubtful, around = append(doubtful, r.write), append(around, last)
		}
	}
	around = append(around, locked...)
	slices.SortFunc(around, func(a, b span) int { return cmp.Compare(a.start, b.start) })
	from := uint64(0)
	for _, at := range around {
		if start := pageStart(at.start); start > from && !abandoned.Load() {
			v.notify(v.id, int64(from), int64(start-from))
		}
		from = max(from, pageStart(at.end+uint64(kernelPage)-1))
	}
	if abandoned.Load() {
		return fuse.EINTR
	}
	status := v.notify(v.id, int64(from), 0)
	for _, w := range doubtful {
		at := w.lastPage()
		if !slices.ContainsFunc(locked, func(l span) bool { return l.overlaps(&at) }) {
			v.dropUnlessLocked(at, lockedPageTimeout, v.otherHolder(w), func() {})
		}
	}
	return status
}

// otherHolder returns a function that reports whether a drop of a WRITE's last page may be waiting for
// another request: a READ, or a write-back, which may have yet to arrive.
func (v revocation) otherHolder(w *write) func() bool {
	began, at := v.now(), w.lastPage()
	return func() (may bool) {
		var reads []uint64
		v.nodes.with(v.id, func(n *nodeState) {
			may, reads = w.unlocked || n.pages.writeBacks > 0 && v.now().Sub(began) < 2*lockPatience, slices.Clone(w.reads)
			for _, r := range n.pages.recentReads {
				if r.overlaps(&at) {
					reads = append(reads, r.request)
				}
			}
		})
		return may || slices.ContainsFunc(reads, v.kernel.InFlight)
	}
}

func pageStart(off uint64) uint64 { return off &^ uint64(kernelPage-1) }
