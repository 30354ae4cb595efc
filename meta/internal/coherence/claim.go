package coherence

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxCovered is how many inodes a request covers, besides those of a listing.
const maxCovered = 4

// HeadStart is how long an acquired lease is protected from the claims queued after it. A recall
// that overtook the reply would void the grant, and contending clients would never progress.
const HeadStart = 2 * time.Millisecond

// Claim is one request's dealings with leases: the inodes it covers, its place in their queues and
// the leases granted with its reply. One goroutine uses it at a time, and must call Release. It
// must not be copied after its first use.
type Claim struct {
	// WantExclusive is a covered inode to grant exclusively if no other session has it open.
	WantExclusive proto.InodeID
	// NeedLength fails the request if the length of a covered file cannot be recovered. Writers
	// set it. Readers see the last known length instead, without a lease.
	NeedLength bool
	// Write is set by Acquire's check if a range lease would do.
	Write Write
	// WillWrite marks an Acquire that a write is waiting for; see announce.go.
	WillWrite bool
	// DataPath marks a request that the holder of a range lease makes to write its data.
	DataPath bool
	// EntryIn is set by a request that returns one entry of this directory.
	EntryIn proto.InodeID
	// OpensForWriting lets WantExclusive ignore the opens of sessions that have no lease.
	OpensForWriting bool
	// NoOffers is set by a request that prepares a change, which would outdate them; see offers.go.
	NoOffers bool
	// WhileQueued, if set, is called each time a valid request begins to wait in a queue. It may block.
	WhileQueued func()
	// Listing is set by a request that returns directory entries.
	Listing Listing
	// Grants is the result, to be sent with the reply. It is nil if nothing was granted.
	Grants *pb.Grants

	leases *Leases
	call   *session.Call
	st     *state.State // valid inside store.Read

	inodes        [maxCovered]proto.InodeID
	growing       [maxCovered]bool // which of them are under construction
	entriesOnly   [maxCovered]bool // which are directories whose own permissions stay
	count         int
	unknownLength []proto.InodeID // length recovery has failed for these
	doubted       []proto.InodeID // see doubt.go
	ignoresDoubt  bool
	unannounced   bool // the lease is free, but the write must be logged first
	tail          tailCheck
	queued        leases.Claim
	absent        <-chan struct{} // the absence or pause that it waits for rather than for queued, or nil
	restated      <-chan struct{} // also ends that wait
	changing      []proto.InodeID // its keys in Leases.changers

	changesSnapshotDir bool // the one write that is admitted in a snapshot

	mutating *atomic.Int64 // see countMutation

	given    []uint64 // see Give
	givenAs  footprint.Hold
	reserved bool // GrantReserved was called
}

// Listing is the part of a reply whose inodes are leased only if that needs no waiting.
type Listing struct {
	// Entries lose their attributes where another session holds an exclusive lease.
	Entries *pb.Entries
	// Also holds further directories. End is cleared in those that cannot be leased or, for a session
	// without leases, read at once.
	Also []*pb.ReadDirReply
	// Exclusive asks for exclusive leases on the entries, as WantExclusive does.
	Exclusive bool
	// Recall starts recalls of the leases that were in the way.
	Recall bool
	// SpareOpen exempts the Entries that other sessions have open, like those of Also.
	SpareOpen bool

	recalled []recalledLease // see AwaitListing
}

// Check reads the state for a request and calls Cover for each inode that the outcome depends on.
// It runs inside store.Read, possibly several times; only the last run counts.
type Check = func(st *state.State) proto.Kind

// NewClaim returns an empty claim for a call.
func (l *Leases) NewClaim(call *session.Call) Claim { return Claim{leases: l, call: call} }

// Cover adds an inode to the request. Only a Check, or the callback of Grant, may call it.
func (c *Claim) Cover(ino proto.InodeID) { c.cover(ino, false) }

// CoverEntries is Cover for a directory in which the request adds, removes or renames entries.
func (c *Claim) CoverEntries(dir proto.InodeID) { c.cover(dir, true) }

func (c *Claim) cover(ino proto.InodeID, entriesOnly bool) {
	if i := slices.Index(c.covered(), ino); i >= 0 {
		c.entriesOnly[i] = c.entriesOnly[i] && entriesOnly
		return
	}
	c.inodes[c.count], c.entriesOnly[c.count] = ino, entriesOnly
	c.count++
}

// scope returns how much of a covered inode the request needs.
func (c *Claim) scope(ino proto.InodeID, want leases.Want) leases.Scope {
	switch {
	case c.DataPath:
		return leases.Data
	case want == leases.Write && c.entriesOnly[slices.Index(c.covered(), ino)]:
		return leases.Entries
	}
	return leases.Whole
}

func (c *Claim) covered() []proto.InodeID { return c.inodes[:c.count] }

// Exists returns a Check that covers one inode and requires it to exist.
func (c *Claim) Exists(ino proto.InodeID) Check {
	return func(st *state.State) proto.Kind {
		c.Cover(ino)
		_, kind := st.Attr(ino)
		return kind
	}
}

// AdmitRead runs check once no other session holds a covered inode exclusively, and grants leases
// on those inodes.
func (c *Claim) AdmitRead(ctx context.Context, check Check) error {
	return c.admit(ctx, leases.Read, check)
}

// AdmitWrite runs check once no other session holds a lease on a covered inode. Others are granted
// none until Release.
func (c *Claim) AdmitWrite(ctx context.Context, check Check) error {
	return c.admit(ctx, leases.Write, check)
}

// StillAdmitted reports whether check still passes, and covers the inodes that were admitted. It
// does not wait.
func (c *Claim) StillAdmitted(check Check) (ok bool) {
	admitted, count := c.inodes, c.count
	c.leases.cfg.Store.Read(func(st *state.State) {
		c.count, c.st = 0, st
		ok = check(st) == proto.OK && slices.Equal(c.covered(), admitted[:count])
	})
	return ok
}

// Acquire runs check, which covers one inode, and recalls whatever prevents a lease on it.
func (c *Claim) Acquire(ctx context.Context, exclusive bool, check Check) error {
	c.NeedLength, c.NoOffers = true, exclusive
	switch {
	case !c.leases.granting():
		return c.admit(ctx, leases.Read, check)
	case exclusive:
		return c.admit(ctx, leases.Own, check)
	}
	return c.admit(ctx, leases.Share, check)
}

// Grant builds the reply to a mutation that has been applied. It runs read and grants what read
// covers at the same moment, so the reply is current as of the grants, whatever the session's other
// requests did meanwhile. It does not wait.
func (c *Claim) Grant(read func(st *state.State)) {
	l := c.leases
	c.NoOffers = true
	l.cfg.Store.Read(func(st *state.State) {
		c.count, c.st = 0, st
		read(st)
		c.noteGrowing(st)
		if c.count > 0 && !l.disabled() {
			l.update(c.grant)
			c.noteWatched()
		}
	})
}

// Release leaves the queues. It may be called more than once.
func (c *Claim) Release() {
	c.endMutation()
	if c.queued.Queued() || len(c.changing) > 0 {
		c.leases.update(func(t *leases.Table) {
			t.Release(&c.queued)
			c.stopChanging()
		})
	}
}

// ReleaseAfterReply is Release for a claim that called Acquire: if others are waiting, it takes
// effect after HeadStart. The claim must not be used again.
func (c *Claim) ReleaseAfterReply() {
	c.leases.mu.Lock()
	contended := c.queued.IsGranted() && c.leases.table.IsAwaited(&c.queued)
	c.leases.mu.Unlock()
	if contended {
		time.AfterFunc(HeadStart, c.Release)
	} else {
		c.Release()
	}
}

// admit repeats check until, within one store.Read, the covered inodes are admitted and their
// lengths known.
func (c *Claim) admit(ctx context.Context, want leases.Want, check Check) error {
	l := c.leases
	for {
		var kind proto.Kind
		var unrecovered, doubtful proto.InodeID
		ready, locked := true, false
		l.cfg.Store.Read(func(st *state.State) {
			c.count, c.st, c.unannounced, c.tail.due = 0, st, false, false
			if kind = check(st); want >= leases.Write {
				kind = c.refuseSnapshots(kind)
			}
			if kind == proto.OK && want == leases.Own && !flagsAllowWriter(st, c.inodes[0]) {
				kind = proto.NotPermitted
			}
			c.noteGrowing(st)
			if kind == proto.OK {
				doubtful = c.doubtful(st)
			}
			switch {
			case kind == proto.OK && !c.passesLocks(st, want):
				locked = true
				return
			case doubtful != 0:
				return
			case c.count == 0 || l.disabled() || kind == proto.Stale:
			case kind != proto.OK: // an exclusive holder may have a pending change that cures it
				l.update(func(t *leases.Table) { ready = c.tryAdmit(t, leases.Read) })
			case want == leases.Share || want == leases.Own:
				l.update(func(t *leases.Table) { ready = c.tryAcquire(t, want) })
			default:
				l.update(func(t *leases.Table) { ready = c.tryAdmit(t, want) })
			}
			if ready && kind == proto.OK {
				if unrecovered = c.unrecovered(); want == leases.Write {
					c.countMutation()
				}
			}
		})
		var err error
		switch {
		case locked:
			return c.call.Fail(proto.ReadOnly, lockedVolume)
		case doubtful != 0:
			c.resolveDoubt(ctx, doubtful)
		case !ready:
			if c.WhileQueued != nil && kind == proto.OK && c.absent == nil {
				c.WhileQueued()
			}
			afterAbsence := c.absent != nil
			if err = c.wait(ctx); afterAbsence {
				c.doubted = nil // chunkservers may have returned meanwhile
			}
		case unrecovered != 0:
			err = c.recoverLength(ctx, unrecovered)
		case c.unannounced:
			err = c.announce(c.inodes[0])
		case c.tail.due:
			c.checkTail(ctx)
		default:
			return c.call.Fail(kind, "")
		}
		if err != nil {
			return err
		}
	}
}

// tryAdmit reports whether the request may proceed. If not, it is queued or waits for an
// absent session.
func (c *Claim) tryAdmit(t *leases.Table, want leases.Want) (ready bool) {
	id := c.call.SessionID()
	all := func(holds func(proto.InodeID) bool) bool {
		return !slices.ContainsFunc(c.covered(), func(ino proto.InodeID) bool { return !holds(ino) })
	}
	if c.awaitsAbsent(t, want) {
		return false
	}
	if !all(func(ino proto.InodeID) bool { return c.queued.CoversScoped(ino, want, c.scope(ino, want)) }) {
		t.Release(&c.queued)
	}
	if want == leases.Read &&
		(c.queued.IsGranted() || all(func(ino proto.InodeID) bool { return t.Free(id, ino, leases.Shared) })) {
		c.grant(t)
		return true
	}
	if !c.queued.Queued() {
		c.queued.Reset()
		c.queued.Session = id
		for _, ino := range c.covered() {
			scope := c.scope(ino, want)
			if scope == leases.Entries && !c.changesEntries(t, ino) {
				scope = leases.Whole // search leases would keep the directory from being leased exclusively
			}
			c.queued.AddScoped(ino, want, scope)
		}
		c.enqueue(t, want)
	}
	return c.queued.IsGranted()
}

// tryAcquire is tryAdmit for a request that asks for a lease.
func (c *Claim) tryAcquire(t *leases.Table, want leases.Want) (ready bool) {
	id, ino := c.call.SessionID(), c.inodes[0]
	owns := t.Holds(id, ino) == leases.Exclusive
	if c.awaitsAbsent(t, want) {
		return false
	}
	if owns || want == leases.Share && t.Free(id, ino, leases.Shared) {
		if c.grant(t); c.Grants != nil {
			return true
		}
	}
	if want == leases.Own && c.awaitsResume(t, ino) {
		return false
	}
	partial := c.Write != Write{}
	usable := c.queued.Covers(ino, want) ||
		partial && c.queued.CoversScoped(ino, want, leases.Ranges) && !(c.queued.IsGranted() && t.Outdated(&c.queued))
	if !usable {
		t.Release(&c.queued)
	}
	if !c.queued.Queued() {
		c.queued.Reset()
		c.queued.Session = id
		if partial && t.HasOtherWriters(id, ino) {
			c.addWrite(t, ino)
		} else {
			c.queued.Add(ino, want)
		}
		c.enqueue(t, want)
	}
	switch ready = c.queued.IsGranted(); {
	case !ready || c.growing[0]: // the length is recovered first, and admit tries again
	case c.WillWrite && !owns && c.leases.mustAnnounce(c.st, ino):
		c.unannounced = true
	case !c.leasable(ino):
	case c.queued.Covers(ino, want):
		t.Acquire(&c.queued)
		c.grant(t)
	default:
		c.grantWrite(t, ino)
	}
	return ready
}

// grant sets c.Grants.
func (c *Claim) grant(t *leases.Table) {
	sessions, id := c.leases.cfg.Sessions, c.call.SessionID()
	var g *pb.Grants
	newGrants := func() *pb.Grants { return &pb.Grants{Recalls: t.Sent(id), Position: positionOf(c.st)} }
	readable := func(ino proto.InodeID) bool {
		return t.Free(id, ino, leases.Shared) && !c.leases.absentConflict(id, ino, leases.Read)
	}
	grantable := func(ino proto.InodeID) bool {
		return c.leases.granting() && c.leasable(ino) && !c.leases.absentConflict(id, ino, leases.Share) &&
			(!c.leases.awaitsReaper(c.st, ino) || sessions.HasOpen(c.call.Session, ino))
	}
	add := func(ino proto.InodeID, mode leases.Mode) (got leases.Mode) {
		if !grantable(ino) {
			return leases.None
		}
		got = t.Grant(id, ino, mode)
		if g == nil && got != leases.None {
			g = newGrants()
		}
		switch got {
		case leases.Shared:
			g.Shared = append(g.Shared, uint64(ino))
		case leases.Exclusive:
			g.Private = (g.Private || len(g.Exclusive) == 0) && sessions.IsOpenOnlyBy(c.call.Session, ino)
			if g.Exclusive = append(g.Exclusive, uint64(ino)); !g.Private && c.watched(ino) {
				g.Watched = append(g.Watched, uint64(ino))
			}
		}
		if got == leases.None {
			return got
		}
		writeShared := sessions.WriteShared(c.call.Session, ino, false)
		if writeShared {
			g.WriteShared = append(g.WriteShared, uint64(ino))
		}
		c.offer(t, g, ino, writeShared)
		return got
	}
	mode := func(ino proto.InodeID, exclusive bool) leases.Mode {
		if exclusive && !c.paused(ino) && !c.LockedOut(c.st, ino) && (c.OpensForWriting || sessions.IsOpenOnlyBy(c.call.Session, ino)) &&
			c.call.Peer.MayWrite(c.st, ino) && !c.MustAsk(c.st, ino) && !c.leases.absentConflict(id, ino, leases.Own) &&
			flagsAllowWriter(c.st, ino) && c.leases.awaitedWriteBack(id, ino) == nil {
			return leases.Exclusive
		}
		return leases.Shared
	}
	for i, ino := range c.covered() {
		contended, mayCache := c.leases.contention.read(ino, id)
		switch {
		case slices.Contains(c.unknownLength, ino), c.withholds(ino):
		case !contended:
			if want := mode(ino, ino == c.WantExclusive && !c.growing[i]); add(ino, want) < want && c.Listing.Recall {
				c.recallForListing(t, ino, want)
			}
		case (mayCache || t.Holds(id, ino) != leases.None) && add(ino, leases.Shared) != leases.None,
			grantable(ino) && t.GrantSearch(id, ino):
			if g == nil {
				g = newGrants()
			}
			g.Search = append(g.Search, uint64(ino))
			g.Entry = g.Entry || ino == c.EntryIn // whoever removes or replaces it recalls its inode
		}
	}
	spared := func(page *pb.Entries, ino proto.InodeID) bool {
		return (page != c.Listing.Entries || c.Listing.SpareOpen) && !sessions.IsOpenOnlyBy(c.call.Session, ino)
	}
	pages := []*pb.Entries{c.Listing.Entries}
	for _, dir := range c.Listing.Also {
		ino := proto.InodeID(dir.Inode)
		want, got := mode(ino, c.Listing.Exclusive), leases.None
		if readable(ino) {
			got = add(ino, want)
		}
		if dir.End = got != leases.None || readable(ino) && !sessions.UsesLeases(id); dir.End {
			pages = append(pages, dir.Entries)
		} else if c.Listing.Recall { // its entries too, or they would take another round
			for i := range int(dir.Entries.Count) {
				if entry := proto.InodeID(listing.Inode(dir.Entries, i)); !spared(dir.Entries, entry) {
					c.recallForListing(t, entry, mode(entry, c.Listing.Exclusive))
				}
			}
		}
		if c.Listing.Recall && got < want {
			c.recallForListing(t, ino, want)
		}
	}
	for _, page := range pages {
		listing.Withhold(page, func(inode uint64, hasAttr bool) (keep bool) {
			ino := proto.InodeID(inode)
			want, got := mode(ino, c.Listing.Exclusive), leases.None
			if keep = hasAttr && readable(ino); keep {
				got = add(ino, want)
			}
			if c.Listing.Recall && got < want && !spared(page, ino) {
				c.recallForListing(t, ino, want)
			}
			return keep
		})
	}
	c.Grants = g
}

// wait blocks until the queued claim is granted, or the absence that it waits for is over.
func (c *Claim) wait(ctx context.Context) error {
	ready := c.queued.Granted()
	if c.absent != nil {
		ready = c.absent
		c.leases.awaitingAbsent.Add(1)
		defer c.leases.awaitingAbsent.Add(-1)
	}
	var ended <-chan struct{}
	if c.call.Session != nil {
		ended = c.call.Session.Done()
		c.leases.countWaiting(c.call.Session, 1)
		defer c.leases.countWaiting(c.call.Session, -1)
	}
	notes := newRecallNotes()
	defer notes.end(ctx)
	for {
		select {
		case <-ready:
			return nil
		case <-c.restated:
			return nil
		case <-notes.C:
			notes.look(ctx, c)
		case <-ended:
			return c.call.Fail(proto.SessionExpired, "open a new session")
		case <-c.leases.cfg.Stopping:
			return wire.Stopping(c.call.Op)
		case <-ctx.Done():
			return c.call.Fail(proto.Interrupted, "while recalling the leases of other clients")
		}
	}
}

// waitRecord counts a session's requests in Claim.wait.
type waitRecord struct {
	count   int
	changed time.Time
}

func (l *Leases) countWaiting(s *session.Session, change int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !s.Ended() { // EndSession deletes the record
		l.waiting[s.ID] = waitRecord{l.waiting[s.ID].count + change, l.cfg.Sessions.Now()}
	}
}

// waitedSince reports whether a request of a session has waited for other sessions after a moment.
func (l *Leases) waitedSince(id proto.SessionID, moment time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.waiting[id].count > 0 || l.waiting[id].changed.After(moment)
}

// The holder of an exclusive lease may mark a file as under construction (state/growing.go) and
// then sync appends without telling the master. It commits the length before it releases the
// lease. If it dies instead, the length is recovered from the replicas before any request sees the
// file. A client relies on such a sync only if its lease was still valid when the sync finished,
// and its session does not end before the lease does, so recovery finds everything it synced.

func (c *Claim) noteGrowing(st *state.State) {
	for i, ino := range c.covered() {
		_, c.growing[i] = st.Growing(ino)
	}
}

// unrecovered returns a covered file whose length only its replicas know, or 0.
func (c *Claim) unrecovered() proto.InodeID {
	for i, ino := range c.covered() {
		if c.growing[i] && !slices.Contains(c.unknownLength, ino) && !c.leases.heldExclusively(ino) {
			return ino
		}
	}
	return 0
}

func (c *Claim) recoverLength(ctx context.Context, ino proto.InodeID) error {
	// Without leases nothing else waits for absent sessions, but the holder of a lease from an
	// earlier term may still be appending.
	if c.leases.disabled() {
		if c.absent = c.leases.cfg.Sessions.AwaitAbsent(footprint.Written, ino); c.absent != nil {
			return c.wait(ctx)
		}
	}
	found, err := c.leases.cfg.Lengths.RecoverLength(ctx, ino)
	switch {
	case err != nil:
		return c.call.Wrap(err)
	case !found && c.NeedLength:
		return c.call.Fail(proto.Unavailable, "the file's length is unknown: no chunkserver with its last chunk is reachable")
	case !found:
		c.unknownLength = append(c.unknownLength, ino)
	}
	return nil
}

// flagsAllowWriter reports whether an inode's flags let a client write to it under a lease.
func flagsAllowWriter(st *state.State, ino proto.InodeID) bool {
	return st.Flags(ino)&^proto.AppendOnly == 0
}
