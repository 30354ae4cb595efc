package session

import (
	"fmt"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
)

// Below feature level 8, a tombstone is logged as a session that no client uses, with this client
// name (version 1):
//
//	expired-session v1 id=<session> applied=<count> after=<record> at=<Unix seconds>
//
// Numbers are decimal; see the fields of state.Tombstone and textRecord. A master that cannot parse
// the name sees an absent session, and fences all files when it expires it, which is safe. The
// request slots hold the results of length recoveries, which raise a file's change counter although
// no client has changed the file.
//
// The inodes are not logged, and no write is announced. So an inode cannot be reclaimed from such a
// tombstone if any session that expired later may have written to it.
const (
	tombstonePrefix = "expired-session "
	tombstoneFormat = tombstonePrefix + "v1 id=%d applied=%d after=%d at=%d"

	maxTextTombstones = 1 << 10
	maxTextInodes     = 1 << 20 // in all of them together
)

// textRecord is the session that stores a tombstone.
type textRecord struct {
	id    proto.SessionID // orders tombstones
	after proto.SessionID // the expired session may have written to files of records up to this one
	slots uint32          // how many have been given out
}

// textTable holds the tombstones that have a textRecord. Tombstones.mu protects it.
type textTable struct {
	list   []*Tombstone    // oldest first
	inodes int             // in all of them
	loaded proto.SessionID // the newest record of an earlier term
}

func (t *Tombstone) name() string {
	return fmt.Sprintf(tombstoneFormat, uint64(t.Session), t.Applied, uint64(t.text.after), t.At)
}

func parseTombstone(info state.SessionInfo) (*Tombstone, bool) {
	t := &Tombstone{
		Tombstone: &state.Tombstone{Identity: info.Identity, Incomplete: true},
		text:      &textRecord{id: info.ID, slots: info.Slots},
	}
	_, err := fmt.Sscanf(info.Client, tombstoneFormat, &t.Session, &t.Applied, &t.text.after, &t.At)
	return t, err == nil && t.name() == info.Client
}

// clientName keeps the name that a client chose from being read as a tombstone.
func clientName(name string) string {
	if strings.HasPrefix(name, tombstonePrefix) {
		return "client " + name
	}
	return name
}

func (ts *Tombstones) loadText() {
	for _, info := range logged(ts.store) {
		if t, ok := parseTombstone(info); ok {
			ts.addText(t)
			ts.text.loaded = info.ID
		}
	}
}

// logText is LogExpiry below feature level 8.
func (ts *Tombstones) logText(s *Session, inodes []proto.InodeID, absent bool) error {
	now := ts.now()
	t := &Tombstone{
		Tombstone: &state.Tombstone{Session: s.ID, At: now.Unix(), Identity: s.Identity(), Incomplete: absent},
		text:      &textRecord{},
	}
	for _, ino := range slices.Compact(slices.Sorted(slices.Values(inodes))) {
		t.Inodes = append(t.Inodes, state.ExpiredInode{Inode: ino})
	}
	t.text.after = ts.lastSharing(t)
	ts.store.Read(func(st *state.State) { t.Applied = st.Streamed(s.ID) })
	result, err := ts.store.Propose(&state.OpenSession{Client: t.name(), Now: store.Time(now)})
	if proto.KindOf(err) == proto.NoSpace { // a full session table must not keep sessions from ending
		ts.log.Warn("uncommitted work of an expired session cannot be kept", "session", s.ID, "error", err)
		return ts.logEnd(s.ID)
	}
	if t.text.id = result.Session; err == nil && t.Identity != 0 {
		_, err = ts.store.Propose(&state.BindSession{Session: t.text.id, Identity: t.Identity})
	}
	if err == nil {
		err = ts.logEnd(s.ID)
	}
	if err != nil {
		return err
	}
	if s.UsesLeases() {
		// The counters are final now: the log refuses the session, and its leases still stand.
		for i, entry := range t.Inodes {
			t.Inodes[i].Change = ts.store.Attr(entry.Inode).Change
		}
	}
	ts.addText(t)
	return nil
}

func (ts *Tombstones) addText(t *Tombstone) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if ts.text.inodes+len(t.Inodes) > maxTextInodes {
		t.Inodes, t.Incomplete, t.retainsAll = nil, true, true
	}
	ts.text.list = append(ts.text.list, t)
	ts.text.inodes += len(t.Inodes)
	ts.add(t)
}

// lastSharing returns the newest record that may cover one of the inodes of a new tombstone.
func (ts *Tombstones) lastSharing(next *Tombstone) proto.SessionID {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if next.Incomplete { // an absent session has written nothing in this term
		return ts.text.loaded
	}
	shared := func(entry state.ExpiredInode) bool { return next.covers(entry.Inode) }
	for _, t := range slices.Backward(ts.text.list) {
		if t.Incomplete || slices.ContainsFunc(t.Inodes, shared) {
			return t.text.id
		}
	}
	return 0
}

// superseded reports whether a later session, other than own, may have written to the inode and
// expired too. Its uncommitted writes do not show in the change counter.
func (ts *Tombstones) superseded(t *Tombstone, ino proto.InodeID, own []uint64) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	wrote := func(later *Tombstone) bool { return later.covers(ino) && !slices.Contains(own, uint64(later.Session)) }
	for _, later := range ts.bySession {
		if later.text == nil && wrote(later) { // it may have had its lease before the level was raised
			return true
		}
	}
	return slices.ContainsFunc(ts.text.list, func(later *Tombstone) bool {
		return later.text.after >= t.text.id && wrote(later)
	})
}

// RecoveryOrigin returns the origin for the Commit that recovers a file's length below feature
// level 8, so that the log remembers who changed the file. It is zero if no client could ask, or
// all slots are used.
func (ts *Tombstones) RecoveryOrigin(ino proto.InodeID) state.Origin {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, t := range slices.Backward(ts.text.list) {
		if t.covers(ino) && !t.released && t.text.slots < state.StreamSlot {
			t.text.slots++
			return state.Origin{Session: t.text.id, Slot: t.text.slots - 1, Sequence: 1}
		}
	}
	return state.Origin{}
}

// recoveredInSlot reports whether the only change of a file after since is such a Commit.
func (ts *Tombstones) recoveredInSlot(st *state.State, attr state.Attr, since uint64) bool {
	if attr.Change != since+1 {
		return false
	}
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, t := range ts.text.list {
		for slot := range t.text.slots {
			r, _ := st.Repeated(state.Origin{Session: t.text.id, Slot: slot, Sequence: 1})
			if r.Inode == attr.Inode && r.Attr.Change == attr.Change {
				return true
			}
		}
	}
	return false
}

// pruneText removes tombstones in order, because a later one may supersede an earlier one.
func (ts *Tombstones) pruneText(obsolete func(*Tombstone) bool) {
	var records []proto.SessionID
	ts.mu.Lock()
	for text := &ts.text; len(text.list) > maxTextTombstones || len(text.list) > 0 && obsolete(text.list[0]); {
		t := text.list[0]
		ts.remove(t)
		text.inodes -= len(t.Inodes)
		text.list = slices.Delete(text.list, 0, 1)
		records = append(records, t.text.id)
	}
	ts.mu.Unlock()
	for _, record := range records {
		if err := ts.logEnd(record); err != nil {
			ts.log.Warn("could not remove the record of an expired session", "record", record, "error", err)
		}
	}
}
