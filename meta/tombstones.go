package meta

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
)

// A tombstone remembers a session that expired while it may have had uncommitted work. It keeps
// that work for the client to reclaim, and tells the next start of the master that writes of a
// dead session may still be in flight.
//
// A tombstone is logged as a session that no client uses, with this client name (version 1):
//
//	expired-session v1 id=<session> applied=<count> after=<record> at=<Unix seconds>
//
// Numbers are decimal; see the fields of tombstone. A master that cannot parse the name sees an
// absent session, and fences all files when it expires it, which is safe.
const (
	tombstonePrefix = "expired-session "
	tombstoneFormat = tombstonePrefix + "v1 id=%d applied=%d after=%d at=%d"

	maxTombstones     = 1 << 10
	maxTombstoneFiles = 1 << 20 // in all tombstones together
)

type tombstone struct {
	record  proto.SessionID // the logged session that stores it; orders tombstones
	session proto.SessionID // the one that expired
	applied uint64          // how many of its metadata write-back operations were applied
	after   proto.SessionID // it may have written to files of tombstones up to this record
	at      int64           // when it expired

	// files maps the inodes that the session could change to their change counters at its end (0
	// without a lease). It is not logged: nil means that any inode may be among them.
	files    map[proto.InodeID]uint64
	released bool // the client has reclaimed all it wants
}

func (t *tombstone) name() string {
	return fmt.Sprintf(tombstoneFormat, uint64(t.session), t.applied, uint64(t.after), t.at)
}

func parseTombstone(info state.SessionInfo) (*tombstone, bool) {
	t := &tombstone{record: info.ID}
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

func (t *tombstone) covers(ino proto.InodeID) bool {
	_, ok := t.files[ino]
	return ok || t.files == nil
}

// tombstones is the table of them. Its mutex comes before that of renewals only.
type tombstones struct {
	mu         sync.Mutex
	list       []*tombstone             // oldest first
	loaded     proto.SessionID          // the newest record of an earlier start
	files      int                      // entries in all tombstones
	retained   map[proto.InodeID]int    // how many unreleased tombstones list an inode
	unlisted   int                      // unreleased tombstones whose files are unknown
	lengthened map[proto.InodeID]uint64 // change counters that length recovery produced
}

// load takes the tombstones out of the logged sessions and returns the real ones.
func (ts *tombstones) load(logged []state.SessionInfo) []state.SessionInfo {
	return slices.DeleteFunc(logged, func(info state.SessionInfo) bool {
		t, ok := parseTombstone(info)
		if ok {
			ts.add(t)
			ts.loaded = t.record
		}
		return ok
	})
}

func (ts *tombstones) add(t *tombstone) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if ts.retained == nil {
		ts.retained, ts.lengthened = map[proto.InodeID]int{}, map[proto.InodeID]uint64{}
	}
	if ts.files+len(t.files) > maxTombstoneFiles {
		t.files = nil
	}
	ts.list = append(ts.list, t)
	ts.files += len(t.files)
	ts.count(t, 1)
}

// count needs mu.
func (ts *tombstones) count(t *tombstone, delta int) {
	if t.files == nil {
		ts.unlisted += delta
	}
	for ino := range t.files {
		if ts.retained[ino] += delta; ts.retained[ino] == 0 {
			delete(ts.retained, ino)
		}
	}
}

// find returns the newest tombstone of a session, or nil. Only its released field ever changes.
func (ts *tombstones) find(id proto.SessionID) *tombstone {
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
// a session that has not been heard from since the master started.
func (ts *tombstones) lastSharing(files map[proto.InodeID]uint64) proto.SessionID {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if files == nil {
		return ts.loaded
	}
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

// superseded reports whether a later session, other than own, may have written to the inode and
// expired too. Its uncommitted writes do not show in the change counter.
func (ts *tombstones) superseded(t *tombstone, ino proto.InodeID, own []uint64) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return slices.ContainsFunc(ts.list, func(later *tombstone) bool {
		return later.after >= t.record && later.covers(ino) && !slices.Contains(own, uint64(later.session))
	})
}

// noteLengthRecovery records that the master, not a client, raises a counter to change.
func (ts *tombstones) noteLengthRecovery(ino proto.InodeID, change uint64) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if len(ts.list) > 0 && len(ts.lengthened) < maxTombstoneFiles {
		ts.lengthened[ino] = change
	}
}

// unchanged reports whether no client has changed an inode since its counter was at since.
func (ts *tombstones) unchanged(attr state.Attr, since uint64) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return attr.Change == since || attr.Change == since+1 && ts.lengthened[attr.Inode] == attr.Change
}

// retains reports whether uncommitted work on an inode may still be reclaimed. old says that the
// work predates this start of the master, so that its owner is unknown.
func (ts *tombstones) retains(ino proto.InodeID, old bool) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return ts.retained[ino] > 0 || old && ts.unlisted > 0
}

// release stops retaining the work of a tombstone.
func (ts *tombstones) release(t *tombstone) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.releaseLocked(t)
}

func (ts *tombstones) releaseLocked(t *tombstone) {
	if !t.released {
		t.released = true
		ts.count(t, -1)
	}
}

// takeObsolete removes the tombstones from before the deadline and, if no fencing is pending,
// released ones. They leave in order, because a later one may supersede an earlier one.
func (ts *tombstones) takeObsolete(deadline time.Time, fenced func() bool) (records []proto.SessionID) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for len(ts.list) > 0 {
		t := ts.list[0]
		if t.at >= deadline.Unix() && len(ts.list) <= maxTombstones && !(t.released && fenced()) {
			return records
		}
		ts.releaseLocked(t)
		ts.files -= len(t.files)
		ts.list = slices.Delete(ts.list, 0, 1)
		records = append(records, t.record)
	}
	clear(ts.lengthened)
	return records
}
