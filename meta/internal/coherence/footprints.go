package coherence

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/meta/locks"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A reply that gives a session a lease, an open or a lock leaves only after the session's logged
// footprint covers it. In the background, a footprint is trimmed to what the tables say it holds.
//
// A request waits for the log whenever the footprint grows, so each session pays in steps, which
// are forgiven over time. Its first steps add exactly what it needs. Each later one adds twice as
// many neighboring slots as the last, up to all of them. So a client that does little has an exact
// footprint, and a busy one waits for about lastStep records, and then for one per stepPeriod.
const (
	exactSteps = 32
	firstWidth = 4               // log2 of the slots that the first coarse step adds
	lastStep   = exactSteps + 28 // adds all slots
	stepPeriod = time.Second / 2 // in which one step is forgiven
	// stepTime is the wait for the log that counts as a further step, so a slow log is asked less.
	stepTime = 25 * time.Millisecond
	// wideStep is the width from which a step also adds lower slots. Narrower ones spare them,
	// because the directories that everybody uses tend to be older than what one client works on.
	wideStep = 1 << 12

	trimEvery = 250 * time.Millisecond
	trimPause = 10 * time.Millisecond  // between rounds, each of which looks at every session
	trimQuiet = 500 * time.Millisecond // without a grant, after which a footprint is trimmed
	trimBusy  = 30 * time.Second       // after which it is trimmed anyway
	// promptSteps is how many steps a session may spend on trims that follow a recall at once.
	promptSteps = exactSteps / 2
	// A round of trims takes so many sessions, and no further one after so many inodes.
	trimSessions, trimInodes = 64, 1 << 17
)

// Footprints keeps the logged footprints of the sessions of one term.
type Footprints struct {
	leases *Leases
	locks  *Locks
	wake   chan struct{}

	mu       sync.RWMutex // protects trackers
	trackers map[proto.SessionID]*tracker
}

// tracker is one session's footprint.
type tracker struct {
	session *session.Session
	logging chan struct{} // held as a lock while a record is on its way to the log

	mu       sync.Mutex // protects the fields below
	logged   footprint.Footprint
	trimming *footprint.Footprint // what is about to replace it, or nil
	paidOff  time.Time            // when all its steps are forgiven
	granted  time.Time            // the last grant
	trimmed  time.Time
	slack    bool // it may cover more than the session holds
	recalled bool // the session has returned a lease that another one needed
}

// holdings lists inodes by footprint.Hold.
type holdings [len(footprint.Footprint{})][]proto.InodeID

func (h *holdings) footprint() (f footprint.Footprint) {
	for hold, inodes := range h {
		f[hold] = footprint.SetOf(inodes)
	}
	return f
}

// NewFootprints returns the footprints for a term's tables.
func NewFootprints(leases *Leases, locks *Locks) *Footprints {
	return &Footprints{leases: leases, locks: locks, wake: make(chan struct{}, 1), trackers: map[proto.SessionID]*tracker{}}
}

func (f *Footprints) now() time.Time { return f.leases.cfg.Sessions.Now() }

func (f *Footprints) find(s *session.Session) *tracker {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.trackers[s.ID]
}

func (f *Footprints) read(s *session.Session) (logged footprint.Footprint) {
	f.leases.cfg.Store.Read(func(st *state.State) { logged = st.Footprint(s.ID) })
	return logged
}

// OpenSession covers all that a session holds. Call it before each Welcome, after what the Hello
// restates is in the tables: until then, a trim would drop it.
func (f *Footprints) OpenSession(s *session.Session) error {
	logged := f.read(s)
	f.mu.Lock()
	t := f.trackers[s.ID]
	if t == nil && !s.Ended() {
		t = &tracker{session: s, logging: make(chan struct{}, 1), logged: logged, trimmed: f.now()}
		f.trackers[s.ID] = t
	}
	f.mu.Unlock()
	if t == nil {
		return proto.SessionExpired
	}
	f.Released(s)
	return f.cover(t, f.holdings(s), true)
}

// EndSession forgets a session that has ended.
func (f *Footprints) EndSession(s *session.Session) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.trackers, s.ID)
}

// Cover makes the session's footprint cover what a successful request has given it. The reply must
// not be sent before, or if Cover fails.
func (f *Footprints) Cover(c *Claim) error {
	s, opened := c.call.Session, c.call.Opened()
	if s == nil || c.Grants == nil && opened == 0 && c.given == nil {
		return nil
	}
	t := f.find(s)
	if t == nil {
		return c.call.Fail(proto.SessionExpired, "open a new session")
	}
	openHold := footprint.Cached
	if opened != 0 && !s.UsesLeases() && f.leases.cfg.Sessions.HasWritable(s, opened) {
		openHold = footprint.Written
	}
	var missing holdings
	count := 0
	need := func(hold footprint.Hold, inodes ...uint64) {
		for _, number := range inodes {
			if ino := proto.InodeID(number); ino != 0 && !t.covers(hold, ino) {
				missing[hold], count = append(missing[hold], ino), count+1
			}
		}
	}
	now := f.now()
	t.mu.Lock()
	t.granted = now
	need(footprint.Cached, c.Grants.GetShared()...)
	need(footprint.Cached, c.Grants.GetSearch()...)
	need(footprint.Written, c.Grants.GetExclusive()...)
	need(footprint.Written, c.Grants.GetRanges().GetInode())
	need(openHold, uint64(opened))
	need(c.givenAs, c.given...)
	t.mu.Unlock()
	if count == 0 {
		return nil
	}
	return c.call.Wrap(f.cover(t, missing, c.reserved))
}

// ExpectWriter grows a footprint for an exclusive lease that is still queued. Otherwise all who are queued
// after it would wait for the log too. It is only a head start: Cover must follow, and reports errors.
func (f *Footprints) ExpectWriter(s *session.Session, ino proto.InodeID) {
	t := f.find(s)
	if t == nil {
		return
	}
	t.mu.Lock()
	covered := t.covers(footprint.Written, ino)
	t.granted = f.now()
	t.mu.Unlock()
	if !covered {
		_ = f.cover(t, holdings{footprint.Written: {ino}}, false)
		f.Released(s) // the lease may never be granted
	}
}

// covers reports whether the log covers an inode, whether or not a pending trim is applied. It needs
// mu.
func (t *tracker) covers(hold footprint.Hold, ino proto.InodeID) bool {
	return t.logged.Covers(hold, ino) && (t.trimming == nil || t.trimming.Covers(hold, ino))
}

// steps returns how many steps are not forgiven yet. It needs mu.
func (t *tracker) steps(now time.Time) int {
	if !t.paidOff.After(now) {
		return 0
	}
	return int((t.paidOff.Sub(now) + stepPeriod - 1) / stepPeriod)
}

// charge needs mu.
func (t *tracker) charge(now time.Time, steps int) {
	t.paidOff = now.Add(time.Duration(min(t.steps(now)+steps, 4*lastStep)) * stepPeriod)
}

// cover grows a footprint by inodes that are in the tables. A free record is exact and costs no
// step; it is for batches whose number is bounded otherwise.
func (f *Footprints) cover(t *tracker, held holdings, free bool) error {
	t.logging <- struct{}{}
	defer func() { <-t.logging }()
	began := f.now()
	t.mu.Lock()
	for hold := range held { // the previous holder of logging may have added them
		held[hold] = slices.DeleteFunc(held[hold], func(ino proto.InodeID) bool { return t.covers(footprint.Hold(hold), ino) })
	}
	steps := t.steps(began)
	t.mu.Unlock()
	exact := held.footprint()
	growth := exact
	switch {
	case exact.Ranges() == 0:
		return nil
	case f.leases.cfg.Store.Full(): // the space that is left is for commits
		growth = footprint.Everything()
	case !free:
		growth = widen(exact, steps).Coarsen(footprint.MaxRanges)
	default:
		growth = exact.Coarsen(footprint.MaxRanges)
	}
	if _, err := f.leases.cfg.Store.Propose(&state.SetFootprint{Session: t.session.ID, Grow: true, Footprint: growth}); err != nil {
		return err
	}
	logged, now := f.read(t.session), f.now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.logged, t.slack = logged, t.slack || !growth.Equal(exact)
	if !free {
		t.charge(now, 1+int(now.Sub(began)/stepTime))
	}
	return nil
}

// widen returns what a session that has taken so many steps adds to its footprint.
func widen(f footprint.Footprint, steps int) footprint.Footprint {
	if steps < exactSteps {
		return f
	}
	var before, after uint32 = 0, math.MaxUint32
	if steps < lastStep {
		after = 1 << (steps - exactSteps + firstWidth)
	}
	if after >= wideStep {
		before = after
	}
	for hold := range f {
		f[hold] = f[hold].Widen(before, after)
	}
	return f
}

// holdings lists what the tables say a session holds. Leases come first, because a client reports
// delegated opens and locks before it returns the lease that covered them.
func (f *Footprints) holdings(s *session.Session) (h holdings) {
	f.leases.mu.Lock()
	h[footprint.Cached], h[footprint.Written] = f.leases.table.Held(s.ID)
	f.leases.mu.Unlock()
	reading, writing := f.leases.cfg.Sessions.Opens(s)
	h[footprint.Cached] = append(h[footprint.Cached], reading...)
	if s.UsesLeases() {
		h[footprint.Cached] = append(h[footprint.Cached], writing...)
	} else {
		h[footprint.Written] = append(h[footprint.Written], writing...)
	}
	f.locks.update(func(t *locks.Table) { h[footprint.Locked] = t.Files(s.ID) })
	return h
}

// Released notes that a session may hold less than before.
func (f *Footprints) Released(s *session.Session) {
	if t := f.find(s); t != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.slack = true
	}
}

// Recalled is Released after an answer to a recall. Another client wants those inodes, and would
// have to wait for them if this one and the master failed now.
func (f *Footprints) Recalled(s *session.Session) {
	if t := f.find(s); t != nil {
		now := f.now()
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.slack, t.recalled = true, true; t.steps(now) < promptSteps {
			syncx.Notify(f.wake)
		}
	}
}

// Run trims footprints until ctx ends.
func (f *Footprints) Run(ctx context.Context) {
	syncx.Every(ctx, trimEvery, f.wake, func() {
		if f.leases.cfg.Store.Full() {
			return
		}
		var round sync.WaitGroup
		inodes := 0
		for _, t := range f.due() {
			if inodes >= trimInodes {
				break
			}
			select {
			case t.logging <- struct{}{}:
				inodes += f.planTrim(t)
				round.Go(func() { f.finishTrim(t) })
			default: // it is growing
			}
		}
		round.Wait()
		_ = syncx.Sleep(ctx, trimPause)
	})
}

// due lists the footprints to trim in a round, those that have waited longest first. One that would
// at once grow back to everything is left alone. So, for a while, is that of a session which has just
// queued: it may be taking turns at a file, and all others would wait for its footprint to grow back.
func (f *Footprints) due() (list []*tracker) {
	now, trimmed := f.now(), map[*tracker]time.Time{}
	f.mu.RLock()
	all := slices.Collect(maps.Values(f.trackers))
	f.mu.RUnlock()
	for _, t := range all {
		t.mu.Lock()
		steps := t.steps(now)
		if t.slack && steps < lastStep &&
			(now.Sub(t.trimmed) >= trimBusy ||
				(t.recalled && steps < promptSteps || now.Sub(t.granted) >= trimQuiet) && !f.leases.waitedSince(t.session.ID, now.Add(-trimQuiet))) {
			list, trimmed[t] = append(list, t), t.trimmed
		}
		t.mu.Unlock()
	}
	slices.SortFunc(list, func(a, b *tracker) int { return trimmed[a].Compare(trimmed[b]) })
	return list[:min(len(list), trimSessions)]
}

// planTrim sets t.trimming, and returns how many inodes it has looked at. It holds t.mu while it
// reads the tables, so a grant is either in the result or checked against it.
func (f *Footprints) planTrim(t *tracker) (inodes int) {
	now := f.now()
	t.mu.Lock()
	defer t.mu.Unlock()
	held := f.holdings(t.session)
	if exact := held.footprint().Coarsen(footprint.MaxRanges); !exact.Equal(t.logged) {
		t.trimming = &exact
	}
	inodes = len(held[footprint.Cached]) + len(held[footprint.Written]) + len(held[footprint.Locked])
	if t.recalled && t.steps(now) < promptSteps {
		t.charge(now, 1+inodes*promptSteps/trimInodes)
	}
	t.trimmed, t.slack, t.recalled = now, false, false
	return inodes
}

// finishTrim logs a planned trim and releases t.logging.
func (f *Footprints) finishTrim(t *tracker) {
	defer func() { <-t.logging }()
	// The tables forget a session when it is removed. If its end is never logged, the next term
	// revives it and needs its footprint.
	if t.trimming == nil || t.session.Ended() {
		return
	}
	var logged footprint.Footprint // after an unknown outcome, nothing counts as covered
	if _, err := f.leases.cfg.Store.Propose(&state.SetFootprint{Session: t.session.ID, Footprint: *t.trimming}); err == nil {
		logged = f.read(t.session)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.logged, t.trimming = logged, nil
}

// Give tells Footprints.Cover of inodes that the reply gives the session apart from Grants.
func (c *Claim) Give(hold footprint.Hold, inodes ...uint64) { c.givenAs, c.given = hold, inodes }

// GrantReserved gives the session exclusive leases on inodes that it has just reserved.
func (c *Claim) GrantReserved(inodes []proto.InodeID) {
	l, id := c.leases, c.call.SessionID()
	c.Grants, c.reserved = &pb.Grants{Private: true}, true
	c.Give(footprint.Written, wire.IDs[uint64](inodes)...)
	l.update(func(t *leases.Table) {
		for _, ino := range inodes {
			if l.granting() && t.Grant(id, ino, leases.Exclusive) == leases.Exclusive {
				c.Grants.Exclusive = append(c.Grants.Exclusive, uint64(ino))
			}
		}
		c.Grants.Recalls = t.Sent(id)
	})
}
