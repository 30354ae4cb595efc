package state

import (
	"cmp"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// A tombstone remembers a session that expired while it may have had uncommitted work. Its client
// may reclaim an inode until another client changes it, which the change counter shows.
//
// The sections of a checkpoint:
//
//	25 tombstones  oldest first: u64 session, u64 identity, u64 applied, i64 seconds since 1970,
//	               flag incomplete, u32 count; then so many records, in order of inodes:
//	               u64 inode, u64 change counter
//	26 recovered   in order: u32 slot of a file whose last change was a RecoverLength or a DiscardUnsynced
const (
	OpExpireSession Op = 64 + iota
	OpDropTombstones
	OpRecoverLength
	OpAnnounceWrite
)

const (
	// MaxTombstones lets all sessions expire at once. Beyond it, the oldest tombstone is dropped.
	MaxTombstones = MaxSessions
	// MaxExpiredInodes bounds the list of an ExpireSession, so that it fits a log record.
	MaxExpiredInodes = 100_000

	maxTombstoneInodes = 1 << 20 // in all tombstones together
)

// Tombstone is what remains of an expired session. It must not be modified.
type Tombstone struct {
	Session  proto.SessionID
	Identity uint64 // see BindSession; 0: none
	Applied  uint64 // as Streamed was at its end
	At       int64  // when it expired, in seconds since 1970

	Inodes     []ExpiredInode // that it could change, in order
	Incomplete bool           // there may be others
}

// ExpiredInode is an inode that an expired session could change.
type ExpiredInode struct {
	Inode  proto.InodeID
	Change uint64 // the change counter at the end of the session; 0 if it had no lease
}

// Find returns the entry of an inode, or the zero value.
func (t *Tombstone) Find(ino proto.InodeID) (entry ExpiredInode, listed bool) {
	i, listed := slices.BinarySearchFunc(t.Inodes, ino, func(e ExpiredInode, ino proto.InodeID) int {
		return cmp.Compare(e.Inode, ino)
	})
	if listed {
		entry = t.Inodes[i]
	}
	return entry, listed
}

// Tombstones returns the tombstones, oldest first. The slice must not be modified; it stays valid.
func (s *State) Tombstones() []*Tombstone { return slices.Clip(s.tombstones) }

// Unchanged reports whether an inode exists and no client has changed it, or announced a write,
// since its change counter was at since.
func (s *State) Unchanged(ino proto.InodeID, since uint64) bool {
	slot, ok := s.inode(ino)
	return ok && (s.change(slot) == since || s.change(slot) == since+1 && s.inSet(s.recovered, slot))
}

// ExpireSession ends a session and leaves its tombstone, in one step. SessionExpired: there is no
// such session.
type ExpireSession struct {
	Session proto.SessionID
	Now     Time
	// Inodes are those that the session could change. Incomplete says that there may be others.
	Inodes     []proto.InodeID
	Incomplete bool
	// Leased says that the session still holds leases on Inodes, so it knew of all their changes.
	Leased bool
}

func (*ExpireSession) Op() Op                     { return OpExpireSession }
func (c *ExpireSession) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *ExpireSession) effects() Effects         { return Effects{Expires: c} }

func (c *ExpireSession) fields(f codec) codec {
	return f.session(&c.Session).time(&c.Now).flag(&c.Leased).flag(&c.Incomplete).inodes(&c.Inodes)
}

func (c *ExpireSession) apply(s *State) Result {
	if len(c.Inodes) > MaxExpiredInodes {
		return Result{Kind: proto.Invalid}
	}
	t := &Tombstone{
		Session: c.Session, Identity: s.SessionIdentity(c.Session), Applied: s.Streamed(c.Session),
		At: c.Now.Sec, Incomplete: c.Incomplete,
	}
	if s.HasSession(c.Session) {
		WritesOf(s).noteExpired(c)
	}
	if r := (&EndSession{Session: c.Session}).apply(s); r.Kind != proto.OK {
		return r
	}
	if len(s.tombstones) == s.limits.tombstones {
		(&DropTombstones{[]proto.SessionID{s.tombstones[0].Session}}).apply(s)
	}
	inodes := c.Inodes
	if room := s.limits.tombstoneInodes - s.tombstoneInodes; len(inodes) > room {
		inodes, t.Incomplete = inodes[:room], true
	}
	for _, ino := range slices.Compact(slices.Sorted(slices.Values(inodes))) {
		entry := ExpiredInode{Inode: ino}
		if slot, ok := s.inode(ino); ok && c.Leased {
			entry.Change = s.change(slot)
		}
		t.Inodes = append(t.Inodes, entry)
	}
	s.tombstones = append(s.tombstones, t) // beyond the length of any frozen copy
	s.tombstoneInodes += len(t.Inodes)
	s.shrinks++ // its uncommitted data may never be reclaimed
	return Result{}
}

// DropTombstones removes the tombstones of sessions. It skips sessions that have none.
type DropTombstones struct{ Sessions []proto.SessionID }

func (*DropTombstones) Op() Op                     { return OpDropTombstones }
func (c *DropTombstones) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *DropTombstones) fields(f codec) codec     { return listOf(f, &c.Sessions, 8, codec.session) }
func (c *DropTombstones) effects() Effects         { return Effects{DropsTombstones: true} }

func (c *DropTombstones) apply(s *State) Result {
	ids := slices.Sorted(slices.Values(c.Sessions))
	var kept []*Tombstone // frozen copies share the old slice
	for _, t := range s.tombstones {
		if _, drop := slices.BinarySearch(ids, t.Session); drop {
			s.tombstoneInodes -= len(t.Inodes)
		} else {
			kept = append(kept, t)
		}
	}
	s.tombstones = kept
	return Result{}
}

// RecoverLength ends the construction of a file whose writer is gone. It raises the change counter,
// but Unchanged does not count it. It does nothing to a file that is not under construction.
type RecoverLength struct {
	Inode proto.InodeID
	Size  uint64 // the file never shrinks
	Now   Time
}

func (*RecoverLength) Op() Op                     { return OpRecoverLength }
func (c *RecoverLength) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *RecoverLength) fields(f codec) codec     { return f.inode(&c.Inode).u64(&c.Size).time(&c.Now) }

func (c *RecoverLength) apply(s *State) Result {
	slot, kind := s.regularFile(c.Inode)
	if kind != proto.OK || !s.isGrowing(slot) {
		return Result{Kind: kind}
	}
	file := s.attr(slot)
	commit := c.AsCommit(file)
	if last, _ := s.Growing(c.Inode); !last.Committed && c.Size > 0 { // its announcement had the time
		commit.Chunks, commit.Mtime, commit.Sync = []proto.ChunkID{last.ID}, file.Mtime, CommitSync{Tracked: true, Unsynced: true}
	}
	r := commit.apply(s)
	if r.Kind == proto.OK {
		s.putInSet(&s.recovered, slot, true)
	}
	return r
}

// AsCommit returns the Commit with the same effect on a file's attributes.
func (c *RecoverLength) AsCommit(file Attr) *Commit {
	commit := &Commit{Header: Header{Now: c.Now}, Inode: c.Inode, Size: c.Size, Mtime: file.Mtime}
	if c.Size > file.Size {
		commit.Mtime = c.Now
	}
	return commit
}

// AnnounceWrite raises a file's change counter before a client overwrites it. Otherwise only the
// client's commit would, which never comes if the client dies.
type AnnounceWrite struct{ Inode proto.InodeID }

func (*AnnounceWrite) Op() Op                     { return OpAnnounceWrite }
func (c *AnnounceWrite) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *AnnounceWrite) fields(f codec) codec     { return f.inode(&c.Inode) }
func (c *AnnounceWrite) effects() Effects         { return Effects{AnnouncesWrite: c.Inode} }

func (c *AnnounceWrite) apply(s *State) Result {
	slot, kind := s.regularFile(c.Inode)
	if kind == proto.OK {
		s.openUnseen(slot).countChange()
		s.putInSet(&s.unannounced, slot, false)
	}
	return Result{Kind: kind}
}

func (w *checkpointWriter) tombstones(t *tables) {
	w.begin(sectionTombstones)
	for _, stone := range t.tombstones {
		w.u64(uint64(stone.Session))
		w.u64(stone.Identity)
		w.u64(stone.Applied)
		w.u64(uint64(stone.At))
		w.flag(stone.Incomplete)
		w.u32(uint32(len(stone.Inodes)))
		w.next()
		for _, entry := range stone.Inodes {
			w.u64(uint64(entry.Inode))
			w.u64(entry.Change)
			w.next()
		}
	}
}

// tombstoneGroup is the tombstone being read.
type tombstoneGroup struct {
	left uint32 // of its inodes
	seen map[proto.SessionID]bool
}

func (l *loader) loadTombstone() {
	if l.expired.left > 0 {
		l.loadExpiredInode(l.tombstones[len(l.tombstones)-1])
		return
	}
	t := &Tombstone{
		Session: proto.SessionID(l.u64()), Identity: l.u64(), Applied: l.u64(), At: int64(l.u64()),
		Incomplete: l.flag(),
	}
	l.expired.left = l.u32()
	ended := t.Session != 0 && t.Session <= l.sessions.last && !l.HasSession(t.Session)
	l.check(l.level >= 8 && ended && !l.expired.seen[t.Session], "a tombstone out of range")
	l.check(len(l.tombstones) < l.limits.tombstones, "too many tombstones")
	if l.expired.seen == nil {
		l.expired.seen = map[proto.SessionID]bool{}
	}
	l.expired.seen[t.Session] = true
	l.tombstones = append(l.tombstones, t)
}

func (l *loader) loadExpiredInode(t *Tombstone) {
	entry := ExpiredInode{Inode: l.take.inode(), Change: l.u64()}
	inOrder := len(t.Inodes) == 0 || t.Inodes[len(t.Inodes)-1].Inode < entry.Inode
	l.check(inOrder && l.tombstoneInodes < l.limits.tombstoneInodes, "an inode of a tombstone out of order or range")
	t.Inodes = append(t.Inodes, entry)
	l.tombstoneInodes++
	l.expired.left--
}

func (l *loader) afterTombstones() { l.check(l.expired.left == 0, "a tombstone lacks inodes") }

func (l *loader) loadRecovered() {
	slot := l.u32()
	ok := slot > l.last && slot < l.inodes.length && l.inodes.get(slot).kind() == typeFile
	l.check(ok && l.level >= 8, "a recovered file out of order or range")
	if l.last = slot; l.err == nil {
		l.putInSet(&l.recovered, slot, true)
	}
}
