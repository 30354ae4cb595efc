package session

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A tombstone is logged as a session that no client uses, with this client name (version 1):
//
//	expired-session v1 id=<session> applied=<count> after=<record> at=<Unix seconds>
//
// Numbers are decimal; see the fields of Tombstone. A master that cannot parse the name sees an
// absent session, and fences all files when it expires it, which is safe.
//
// Its request slots hold the results of length recoveries, which raise a file's change counter
// although no client has changed the file.
const (
	tombstonePrefix = "expired-session "
	tombstoneFormat = tombstonePrefix + "v1 id=%d applied=%d after=%d at=%d"

	// MaxTombstones is how many tombstones are kept.
	MaxTombstones     = 1 << 10
	maxTombstoneFiles = 1 << 20 // in all tombstones together
)

// Tombstone remembers a session that expired while it may have had uncommitted work. It keeps that
// work for the client to reclaim, and tells the next term that writes of a dead session may still
// be in flight.
type Tombstone struct {
	record   proto.SessionID // the logged session that stores it; orders tombstones
	session  proto.SessionID // the one that expired
	applied  uint64
	after    proto.SessionID // it may have written to files of tombstones up to this record
	at       int64           // when it expired
	identity uint64          // of the session; the record is bound to it

	// files maps the inodes that the session could change to their change counters at its end (0
	// without a lease). It is not logged: nil means that any inode may be among them.
	files    map[proto.InodeID]uint64
	slots    uint32 // how many have been given out
	released bool   // the client has reclaimed all it wants
}

// Applied returns how many of the session's metadata write-back operations were applied.
func (t *Tombstone) Applied() uint64 { return t.applied }

// Identity returns the identity that the session belonged to, or 0.
func (t *Tombstone) Identity() uint64 { return t.identity }

func (t *Tombstone) name() string {
	return fmt.Sprintf(tombstoneFormat, uint64(t.session), t.applied, uint64(t.after), t.at)
}

func parseTombstone(info state.SessionInfo) (*Tombstone, bool) {
	t := &Tombstone{record: info.ID, slots: info.Slots, identity: info.Identity}
	_, err := fmt.Sscanf(info.Client, tombstoneFormat, &t.session, &t.applied, &t.after, &t.at)
	return t, err == nil && t.name() == info.Client
}

// clientName keeps the name that a client chose from being read as a tombstone.
func clientName(name string) string {
	if strings.HasPrefix(name, tombstonePrefix) {
		return "client " + name
	}
	return name
}

func (t *Tombstone) covers(ino proto.InodeID) bool {
	_, ok := t.files[ino]
	return ok || t.files == nil
}

// Tombstones is the table of tombstones.
type Tombstones struct {
	store   *store.Store
	now     func() time.Time
	log     *slog.Logger
	started time.Time       // of this term
	loaded  proto.SessionID // the newest record of an earlier term

	mu       sync.Mutex
	list     []*Tombstone          // oldest first
	files    int                   // entries in all tombstones
	retained map[proto.InodeID]int // how many unreleased tombstones list an inode
	unlisted int                   // unreleased tombstones whose files are unknown
}

// LoadTombstones returns the tombstones that are in the log.
func LoadTombstones(st *store.Store, now func() time.Time, log *slog.Logger) *Tombstones {
	ts := &Tombstones{
		store: st, now: now, log: log, started: now(),
		retained: map[proto.InodeID]int{},
	}
	for _, info := range logged(st) {
		if t, ok := parseTombstone(info); ok {
			ts.add(t)
			ts.loaded = t.record
		}
	}
	return ts
}

// Inherited reports whether an earlier term left tombstones. It may not have fenced their writes.
func (ts *Tombstones) Inherited() bool { return ts.loaded != 0 }

// LogExpiry logs the end of a removed session, after a tombstone if it may have uncommitted work.
// files are the inodes that it could change: those it leases exclusively or, if it uses no leases,
// those it had open for writing. They are unknown for an absent session.
func (ts *Tombstones) LogExpiry(s *Session, files []proto.InodeID, absent bool) error {
	now := ts.now()
	t := &Tombstone{session: s.ID, at: now.Unix(), identity: s.Identity()}
	if !absent {
		t.files = make(map[proto.InodeID]uint64, len(files))
		for _, ino := range files {
			t.files[ino] = 0
		}
	}
	if absent || len(files) > 0 {
		t.after = ts.lastSharing(t.files)
		ts.store.Read(func(st *state.State) { t.applied = st.Streamed(s.ID) })
		result, err := ts.store.Propose(&state.OpenSession{Client: t.name(), Now: store.Time(now)})
		if err != nil && proto.KindOf(err) != proto.NoSpace {
			return err
		}
		if err != nil { // a full session table must not keep sessions from ending
			ts.log.Warn("uncommitted work of an expired session cannot be kept", "session", s.ID, "error", err)
		}
		if t.record = result.Session; t.record != 0 && t.identity != 0 {
			if _, err := ts.store.Propose(&state.BindSession{Session: t.record, Identity: t.identity}); err != nil {
				return err
			}
		}
	}
	if err := ts.logEnd(s.ID); err != nil || t.record == 0 {
		return err
	}
	if !absent && s.UsesLeases() {
		// The counters are final now: the log refuses the session, and its leases still stand.
		for _, ino := range files {
			t.files[ino] = ts.store.Attr(ino).Change
		}
	}
	ts.add(t)
	return nil
}

func (ts *Tombstones) logEnd(id proto.SessionID) error {
	_, err := ts.store.Propose(&state.EndSession{Session: id, Now: store.Time(ts.now())})
	return err
}

func (ts *Tombstones) add(t *Tombstone) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if ts.files+len(t.files) > maxTombstoneFiles {
		t.files = nil
	}
	ts.list = append(ts.list, t)
	ts.files += len(t.files)
	ts.count(t, 1)
}

// count needs mu.
func (ts *Tombstones) count(t *Tombstone, delta int) {
	if t.files == nil {
		ts.unlisted += delta
	}
	for ino := range t.files {
		if ts.retained[ino] += delta; ts.retained[ino] == 0 {
			delete(ts.retained, ino)
		}
	}
}

// Find returns the newest tombstone of a session, or nil.
func (ts *Tombstones) Find(id proto.SessionID) *Tombstone {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, t := range slices.Backward(ts.list) {
		if t.session == id {
			return t
		}
	}
	return nil
}

// lastSharing returns the newest record that may cover one of the files. Nil files are those of
// an absent session.
func (ts *Tombstones) lastSharing(files map[proto.InodeID]uint64) proto.SessionID {
	if files == nil {
		return ts.loaded
	}
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, t := range slices.Backward(ts.list) {
		if t.files == nil {
			return t.record
		}
		for ino := range t.files {
			if _, ok := files[ino]; ok {
				return t.record
			}
		}
	}
	return 0
}

// Conflict says why an inode cannot be reclaimed from a tombstone, or returns "".
func (ts *Tombstones) Conflict(st *state.State, t *Tombstone, req *pb.ReclaimRequest) string {
	ino := proto.InodeID(req.Inode)
	attr, kind := st.Attr(ino)
	switch {
	case kind != proto.OK:
		return "it was removed"
	case ts.superseded(t, ino, req.Attempts):
		return "another client may have written to it"
	case req.CommitMtime != 0 && attr.Change == req.Change+1 && attr.Mtime.Sec*1e9+int64(attr.Mtime.Nsec) == req.CommitMtime:
		// The one change that the client does not know of is its own commit.
	case !ts.unchanged(st, attr, cmp.Or(t.files[ino], req.Change)) && !namesFree(st, attr, req.Names):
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

// superseded reports whether a later session, other than own, may have written to the inode and
// expired too. Its uncommitted writes do not show in the change counter.
func (ts *Tombstones) superseded(t *Tombstone, ino proto.InodeID, own []uint64) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return slices.ContainsFunc(ts.list, func(later *Tombstone) bool {
		return later.after >= t.record && later.covers(ino) && !slices.Contains(own, uint64(later.session))
	})
}

// RecoveryOrigin returns the origin for the command that recovers a file's length, so that the log
// remembers who changed the file. It is zero if nobody could ask, or all slots are used.
func (ts *Tombstones) RecoveryOrigin(ino proto.InodeID) state.Origin {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, t := range slices.Backward(ts.list) {
		if t.covers(ino) && !t.released && t.slots < state.StreamSlot {
			t.slots++
			return state.Origin{Session: t.record, Slot: t.slots - 1, Sequence: 1}
		}
	}
	return state.Origin{}
}

// unchanged reports whether no client has changed an inode since its counter was at since.
func (ts *Tombstones) unchanged(st *state.State, attr state.Attr, since uint64) bool {
	if attr.Change != since+1 {
		return attr.Change == since
	}
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, t := range ts.list {
		for slot := range t.slots {
			r, _ := st.Repeated(state.Origin{Session: t.record, Slot: slot, Sequence: 1})
			if r.Inode == attr.Inode && r.Attr.Change == attr.Change {
				return true
			}
		}
	}
	return false
}

// Retains reports whether uncommitted work on an inode may still be reclaimed. old says that the
// work predates this term, so that its owner is unknown.
func (ts *Tombstones) Retains(ino proto.InodeID, old bool) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return ts.retained[ino] > 0 || old && ts.unlisted > 0
}

// RetainsReserved reports whether an expired session may have made a file of a reserved inode.
func (ts *Tombstones) RetainsReserved(st *state.State, ino proto.InodeID) bool {
	if !st.Reserved(ino) {
		return false
	}
	attr, _ := st.Attr(ino)
	return ts.Retains(ino, attr.Btime.Sec <= ts.started.Unix())
}

// Release stops retaining the work of a tombstone.
func (ts *Tombstones) Release(t *Tombstone) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.releaseLocked(t)
}

func (ts *Tombstones) releaseLocked(t *Tombstone) {
	if !t.released {
		t.released = true
		ts.count(t, -1)
	}
}

// Prune removes the tombstones that are older than maxAge and, once fenced reports that no fencing
// is pending, released ones.
func (ts *Tombstones) Prune(maxAge time.Duration, fenced func() bool) {
	for _, record := range ts.takeObsolete(ts.now().Add(-maxAge), fenced) {
		if err := ts.logEnd(record); err != nil {
			ts.log.Warn("could not remove the record of an expired session", "record", record, "error", err)
		}
	}
}

// takeObsolete takes tombstones in order, because a later one may supersede an earlier one.
func (ts *Tombstones) takeObsolete(deadline time.Time, fenced func() bool) (records []proto.SessionID) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for len(ts.list) > 0 {
		t := ts.list[0]
		if t.at >= deadline.Unix() && len(ts.list) <= MaxTombstones && !(t.released && fenced()) {
			return records
		}
		ts.releaseLocked(t)
		ts.files -= len(t.files)
		ts.list = slices.Delete(ts.list, 0, 1)
		records = append(records, t.record)
	}
	return records
}
