package session

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The client of an expired session may reclaim an inode if its change counter shows no change by
// another client. What became of other sessions does not matter.
//
// One kind of write does not raise the counter at once: under an exclusive lease, a client
// overwrites and syncs committed chunks, and commits later or never. So while a file is
// Reclaimable, the master logs a state.AnnounceWrite before it lets a client write to the file.

const (
	// MaxAttempts is how many sessions may expire during one recovery.
	MaxAttempts = 1 << 10
	maxSettled  = 1 << 20 // inodes
	// maxListedWhenFull spares the space that a full log disk reserves for other clients' commits.
	maxListedWhenFull = 1 << 8
)

// Tombstone is a logged tombstone as one term uses it. It keeps the session's uncommitted work for
// the client to reclaim, and tells the term that writes of a dead session may still be in flight.
type Tombstone struct {
	*state.Tombstone

	retainsAll bool // its list of inodes was cut short in this term
	released   bool // the client has reclaimed all it wants
}

// Tombstones logs the expiry of sessions, and indexes the logged tombstones for one term.
type Tombstones struct {
	store     *store.Store
	now       func() time.Time
	log       *slog.Logger
	reserved  map[proto.InodeID]bool // when this term began
	inherited bool

	mu         sync.Mutex
	bySession  map[proto.SessionID]*Tombstone
	retained   map[proto.InodeID]int // how many unreleased tombstones list an inode
	incomplete int                   // unreleased tombstones that may have other inodes too
	retainAll  int                   // those of them with retainsAll
	// settled holds files that have changed after the last tombstone that covers them. It only
	// saves announcements, so it may be forgotten.
	settled map[proto.InodeID]struct{}
}

// LoadTombstones indexes the tombstones that are in the log. Applied must see all later commands.
func LoadTombstones(st *store.Store, now func() time.Time, log *slog.Logger) *Tombstones {
	ts := &Tombstones{
		store: st, now: now, log: log, reserved: map[proto.InodeID]bool{},
		bySession: map[proto.SessionID]*Tombstone{}, retained: map[proto.InodeID]int{},
		settled: map[proto.InodeID]struct{}{},
	}
	st.Read(func(st *state.State) {
		ts.mu.Lock()
		defer ts.mu.Unlock()
		for _, t := range st.Tombstones() {
			ts.add(&Tombstone{Tombstone: t})
		}
		ts.inherited = len(ts.bySession) > 0
		st.EachOrphan(func(ino proto.InodeID) bool {
			if st.Reserved(ino) {
				ts.reserved[ino] = true
			}
			return true
		})
	})
	return ts
}

// Inherited reports whether an earlier term left tombstones. It may not have fenced their writes.
func (ts *Tombstones) Inherited() bool { return ts.inherited }

// Sessions lists the sessions that have a tombstone.
func (ts *Tombstones) Sessions() []proto.SessionID {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return slices.Collect(maps.Keys(ts.bySession))
}

// LogExpiry logs the end of a removed session, with a tombstone if it may have uncommitted work.
// inodes are those that it could change: those it leases exclusively or, if it uses no leases,
// those it had open for writing. They are unknown for an absent session.
func (ts *Tombstones) LogExpiry(s *Session, inodes []proto.InodeID, absent bool) error {
	switch {
	case absent:
		inodes = nil
	case len(inodes) == 0:
		return ts.logEnd(s.ID)
	}
	listed := min(len(inodes), state.MaxExpiredInodes)
	if ts.store.Full() {
		listed = min(listed, maxListedWhenFull)
	}
	_, err := ts.store.Propose(&state.ExpireSession{
		Session: s.ID, Now: store.Time(ts.now()), Leased: s.UsesLeases(),
		Inodes: inodes[len(inodes)-listed:], Incomplete: absent || listed < len(inodes),
	})
	return err
}

func (ts *Tombstones) logEnd(id proto.SessionID) error {
	_, err := ts.store.Propose(&state.EndSession{Session: id, Now: store.Time(ts.now())})
	return err
}

// Applied keeps the index in step with the log. It runs inside Apply, after a command succeeded.
func (ts *Tombstones) Applied(st *state.State, c state.Command) {
	switch effects := state.EffectsOf(c); {
	case effects.Expires != nil:
		ts.mu.Lock()
		defer ts.mu.Unlock()
		all := st.Tombstones()
		t := all[len(all)-1]
		ts.add(&Tombstone{Tombstone: t, retainsAll: t.Incomplete && len(effects.Expires.Inodes) > 0})
		if len(all) == state.MaxTombstones {
			ts.removeDropped(all)
		}
	case effects.DropsTombstones:
		ts.mu.Lock()
		defer ts.mu.Unlock()
		ts.removeDropped(st.Tombstones())
	case effects.AnnouncesWrite != 0:
		ts.Settle(nil, effects.AnnouncesWrite)
	case effects.Commit != nil:
		if state.SessionOf(c) != 0 {
			ts.Settle(nil, effects.Commit.Inode)
		}
	}
}

// add needs mu.
func (ts *Tombstones) add(t *Tombstone) {
	ts.bySession[t.Session] = t
	ts.count(t, 1)
	if t.Incomplete {
		clear(ts.settled)
	}
	for _, entry := range t.Inodes {
		delete(ts.settled, entry.Inode)
	}
}

// remove needs mu.
func (ts *Tombstones) remove(t *Tombstone) {
	ts.release(t)
	delete(ts.bySession, t.Session)
	if len(ts.bySession) == 0 {
		ts.settled = map[proto.InodeID]struct{}{}
	}
}

// removeDropped removes the tombstones that the state no longer has. It needs mu.
func (ts *Tombstones) removeDropped(logged []*state.Tombstone) {
	kept := make(map[*state.Tombstone]bool, len(logged))
	for _, t := range logged {
		kept[t] = true
	}
	for _, t := range ts.bySession {
		if !kept[t.Tombstone] {
			ts.remove(t)
		}
	}
}

// count needs mu.
func (ts *Tombstones) count(t *Tombstone, delta int) {
	if t.Incomplete {
		ts.incomplete += delta
	}
	if t.retainsAll {
		ts.retainAll += delta
	}
	for _, entry := range t.Inodes {
		if ts.retained[entry.Inode] += delta; ts.retained[entry.Inode] == 0 {
			delete(ts.retained, entry.Inode)
		}
	}
}

// Find returns the tombstone of a session, or nil.
func (ts *Tombstones) Find(id proto.SessionID) *Tombstone {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return ts.bySession[id]
}

// Reclaimable reports whether a write to a file must be announced first, because an expired session
// may still reclaim the file. An empty file has nothing to overwrite. It runs inside store.Read.
func (ts *Tombstones) Reclaimable(st *state.State, ino proto.InodeID) bool {
	ts.mu.Lock()
	unsettled := ts.unsettled(ino)
	ts.mu.Unlock()
	if !unsettled {
		return false
	}
	attr, _ := st.Attr(ino)
	return attr.Mode&posix.TypeMask == posix.TypeRegular && attr.Size > 0
}

// MayReclaim reports whether an expired session may still commit its writes to a file.
func (ts *Tombstones) MayReclaim(ino proto.InodeID) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return ts.unsettled(ino)
}

// unsettled needs mu.
func (ts *Tombstones) unsettled(ino proto.InodeID) bool {
	_, settled := ts.settled[ino]
	return !settled && (ts.incomplete > 0 || ts.retained[ino] > 0)
}

// Settle records that writes to a file need no announcement until another session expires. by is
// the session that has reclaimed the file with a lease, or nil if the change counter was raised.
func (ts *Tombstones) Settle(by *Session, ino proto.InodeID) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if !ts.unsettled(ino) || by != nil && by.Ended() {
		return
	}
	if len(ts.settled) >= maxSettled {
		clear(ts.settled)
	}
	ts.settled[ino] = struct{}{}
}

// Conflict says why an inode cannot be reclaimed from a tombstone, or returns "".
func (ts *Tombstones) Conflict(st *state.State, t *Tombstone, req *pb.ReclaimRequest) string {
	ino := proto.InodeID(req.Inode)
	attr, kind := st.Attr(ino)
	entry, _ := t.Find(ino)
	since := cmp.Or(entry.Change, req.Change)
	switch {
	case kind != proto.OK:
		return "it was removed"
	case (req.Open || len(req.Chunks) > 0) && state.UnannouncedReflink(st, ino): // its data would reach the copy
		return "another client has copied it"
	case req.CommitMtime != 0 && attr.Change == req.Change+1 && attr.Mtime.Sec*1e9+int64(attr.Mtime.Nsec) == req.CommitMtime:
		// The one change that the client does not know of is its own commit.
	case !st.Unchanged(ino, since) && !namesFree(st, attr, req.Names):
		return "another client has changed it"
	}
	var sealed []proto.ChunkID
	for _, id := range req.Chunks {
		if c, _ := st.Chunk(proto.ChunkID(id)); c.Inode != ino {
			sealed = append(sealed, proto.ChunkID(id))
		}
	}
	if !st.Contains(ino, sealed) {
		return "a chunk that was written to no longer belongs to it"
	}
	return ""
}

// namesFree reports whether there are names, and all can be added to the directory.
func namesFree(st *state.State, dir state.Attr, names [][]byte) bool {
	for _, name := range names {
		if _, kind := st.Lookup(dir.Inode, name, state.Cred{}); kind != proto.NotFound {
			return false
		}
	}
	return len(names) > 0 && dir.Nlink > 0
}

// Retains reports whether uncommitted work on an inode may still be reclaimed. old says that the
// work predates this term, so that its owner is unknown.
func (ts *Tombstones) Retains(ino proto.InodeID, old bool) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return ts.retained[ino] > 0 || old && ts.incomplete > 0 || ts.retainAll > 0
}

// RetainsReserved reports whether an expired session may have made a file of a reserved inode.
func (ts *Tombstones) RetainsReserved(st *state.State, ino proto.InodeID) bool {
	return st.Reserved(ino) && ts.Retains(ino, ts.reserved[ino])
}

// Release stops retaining the work of a tombstone.
func (ts *Tombstones) Release(t *Tombstone) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.release(t)
}

// release needs mu.
func (ts *Tombstones) release(t *Tombstone) {
	if !t.released {
		t.released = true
		ts.count(t, -1)
	}
}

// Prune removes the tombstones that are older than maxAge and, once fenced reports that no fencing
// is pending, released ones.
func (ts *Tombstones) Prune(ages state.Ages, maxAge time.Duration, fenced func() bool) {
	var drop state.DropTombstones
	ts.mu.Lock()
	for id, t := range ts.bySession {
		if ages.OfTombstone(t.Tombstone) > maxAge || t.released && fenced() {
			drop.Sessions = append(drop.Sessions, id)
		}
	}
	ts.mu.Unlock()
	if slices.Sort(drop.Sessions); len(drop.Sessions) == 0 {
		return
	}
	if _, err := ts.store.Propose(&drop); err != nil {
		ts.log.Warn("could not remove the records of expired sessions", "sessions", len(drop.Sessions), "error", err)
	}
}
