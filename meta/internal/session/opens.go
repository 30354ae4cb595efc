package session

import (
	"maps"
	"slices"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A client that holds a lease on a file opens it for reading without an RPC. It reports such a
// delegated open when the lease goes:
//
//   - If another client removes the file's last name, the leases are recalled first, and each
//     holder lists its delegated opens in the answer, before the lease is released.
//   - If the holder removes the name itself, its lease stays, so a leased orphan may be open. The
//     reaper asks for the lease and waits for the answer, unless the removal said that it is spent.
//     The client makes no new delegated open of a file that it knows to be unlinked.
//   - After a broken stream or a new term, Hello lists all of them, and the client makes no more
//     until it is welcomed.
//   - They end with the session.
//
// The session's stream orders these reports. What an older stream reports after a Hello is stale.

// Limits per session.
const (
	maxOpens     = 1 << 20
	maxDelegated = 1 << 16 // clients observe it
)

// All opens together may take a quarter as much memory as the state. Beyond that, only sessions with
// fewer than fewOpens get more, so that one client cannot keep the others from opening files.
const (
	openBytes = 160
	fewOpens  = 2048 // more than a mount reserves
)

// TooManyOpens explains the NoSpace of AddOpen and AddReserved.
const TooManyOpens = "this client has as many files open as the master allows; close some"

// mayOpen reports whether a session may open so many more files. It needs mu.
func (t *Table) mayOpen(s *Session, more int) bool {
	_, limit := t.store.Memory()
	own := len(s.opens) + more
	return own <= fewOpens || own <= maxOpens && uint64(t.openCount+more) <= uint64(limit)/4/openBytes
}

type open struct {
	count    uint32
	writable bool // at least one of them was for writing
	keepable bool // the client may keep that one after its close; see TakeKeepable
	use      use  // a hint (sharing.go); changed only by setUse
}

// uncount needs mu.
func (t *Table) uncount(ino proto.InodeID, count uint32) {
	if left := t.opens[ino] - min(count, t.opens[ino]); left > 0 {
		t.opens[ino] = left
	} else {
		delete(t.opens, ino)
	}
}

// dropOpens needs mu.
func (t *Table) dropOpens(s *Session) {
	for ino, o := range s.opens {
		t.uncount(ino, o.count)
		t.moveUser(ino, o.use, unused)
	}
	for ino := range s.delegated {
		t.uncount(ino, 1)
		t.moveUser(ino, reading, unused)
	}
	t.openCount -= len(s.opens)
	s.opens, s.delegated = nil, nil
}

// addDelegated needs mu.
func (t *Table) addDelegated(s *Session, inodes []uint64) {
	for _, number := range inodes {
		if ino := proto.InodeID(number); !s.delegated[ino] && len(s.delegated) < maxDelegated {
			if s.delegated == nil {
				s.delegated = map[proto.InodeID]bool{}
			}
			s.delegated[ino] = true
			t.opens[ino]++
			t.moveUser(ino, unused, reading)
		}
	}
}

// AddOpen counts an open with these flags, once per request. It fails with NoSpace at the limit. An
// orphan may be opened, by a caller that looked it up before it lost its name, unless it is being
// reaped (Stale).
func (t *Table) AddOpen(c *Call, ino proto.InodeID, flags uint32, orphan bool) proto.Kind {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := c.Session
	c.opened = ino
	switch {
	case !t.live(s):
		return proto.SessionExpired
	case orphan && t.doomed[ino]:
		return proto.Stale
	case !c.countOnce():
		return proto.OK
	}
	o, known := s.opens[ino]
	if !known {
		if !t.mayOpen(s, 1) {
			return proto.NoSpace
		}
		t.openCount++
	}
	s.opens[ino] = open{count: o.count + 1, writable: o.writable || useFor(flags) > reading, keepable: o.keepable, use: o.use}
	t.opens[ino]++
	t.setUse(s, ino, max(o.use, useFor(flags)))
	return proto.OK
}

// AddReserved counts newly reserved inodes as open for writing, but as unused until the client
// reports otherwise.
func (t *Table) AddReserved(s *Session, inodes []proto.InodeID) proto.Kind {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case !t.live(s):
		return proto.SessionExpired
	case !t.mayOpen(s, len(inodes)):
		return proto.NoSpace
	}
	t.openCount += len(inodes)
	for _, ino := range inodes {
		s.opens[ino] = open{count: 1, writable: true}
		t.opens[ino]++
	}
	return proto.OK
}

// Release subtracts opens, once per request.
func (t *Table) Release(c *Call, closed []*pb.OpenCount) proto.Kind {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := c.Session
	switch {
	case !t.live(s):
		return proto.SessionExpired
	case !c.countOnce():
		return proto.OK
	}
	before := len(s.opens)
	for _, release := range closed {
		ino := proto.InodeID(release.Inode)
		o := s.opens[ino]
		count := min(release.Count, o.count)
		if o.count -= count; o.count == 0 {
			t.setUse(s, ino, unused)
			delete(s.opens, ino)
		} else {
			s.opens[ino] = o
		}
		t.uncount(ino, count)
	}
	t.openCount -= before - len(s.opens)
	return proto.OK
}

// RestoreOpens replaces a resuming session's opens by those in its Hello and ends its previous
// stream. The uses in Hello are only hints, so an open that is new to this term counts as writable.
func (t *Table) RestoreOpens(s *Session, hello *pb.Hello) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.live(s) {
		return
	}
	s.detach()
	before := s.opens
	t.dropOpens(s)
	t.addDelegated(s, hello.OpenedHere)
	s.opens = make(map[proto.InodeID]open, min(len(hello.Open), maxOpens))
	for _, stated := range hello.Open {
		ino := proto.InodeID(stated.Inode)
		if _, twice := s.opens[ino]; stated.Count == 0 || twice || len(s.opens) >= maxOpens {
			continue
		}
		o, known := before[ino]
		s.opens[ino] = open{count: stated.Count, writable: o.writable || !known, keepable: o.keepable || !known}
		t.opens[ino] += stated.Count
		t.setUse(s, ino, useOf(stated))
	}
	t.openCount += len(s.opens)
}

// ReportDelegated takes the delegated opens and closes, and the uses of other opens, from an answer
// to a recall. It must run before the answer's leases are released.
func (t *Table) ReportDelegated(s *Session, from *Feed, answer *pb.Returned) {
	if len(answer.OpenedHere) == 0 && len(answer.ClosedHere) == 0 && len(answer.Uses) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.live(s) || s.feed != from {
		return
	}
	t.addDelegated(s, answer.OpenedHere)
	for _, number := range answer.ClosedHere {
		if ino := proto.InodeID(number); s.delegated[ino] {
			delete(s.delegated, ino)
			t.uncount(ino, 1)
			t.moveUser(ino, reading, unused)
		}
	}
	for _, stated := range answer.Uses {
		t.setUse(s, proto.InodeID(stated.GetInode()), useOf(stated))
	}
}

// HasOpen reports whether a session, which may be nil, has the inode open.
func (t *Table) HasOpen(s *Session, ino proto.InodeID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return s != nil && (s.opens[ino].count > 0 || s.delegated[ino])
}

// HasWritable reports whether a session, which may be nil, has the inode open for writing.
func (t *Table) HasWritable(s *Session, ino proto.InodeID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return s != nil && s.opens[ino].writable
}

// Writable lists the inodes that a session has open for writing.
func (t *Table) Writable(s *Session) (list []proto.InodeID) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for ino, o := range s.opens {
		if o.writable {
			list = append(list, ino)
		}
	}
	return list
}

// Opens lists the inodes that a session has open only for reading, and those open for writing.
func (t *Table) Opens(s *Session) (reading, writing []proto.InodeID) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for ino, o := range s.opens {
		if o.writable {
			writing = append(writing, ino)
		} else {
			reading = append(reading, ino)
		}
	}
	return slices.AppendSeq(reading, maps.Keys(s.delegated)), writing
}

// AllWritable is Writable for all sessions. An inode may appear more than once.
func (t *Table) AllWritable() (list []proto.InodeID) {
	t.mu.RLock()
	all := slices.Collect(maps.Values(t.byID))
	t.mu.RUnlock()
	for _, s := range all {
		list = append(list, t.Writable(s)...)
	}
	return list
}

// IsOpen reports whether any session has the inode open.
func (t *Table) IsOpen(ino proto.InodeID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.opens[ino] > 0
}

// OpenCount returns how often all sessions together have the inode open.
func (t *Table) OpenCount(ino proto.InodeID) int {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return int(t.opens[ino])
}

// IsOpenOnlyBy reports whether no other session has the inode open. It is false for a nil session
// and if an absent one may have.
func (t *Table) IsOpenOnlyBy(s *Session, ino proto.InodeID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if s == nil || t.absentMayHold(footprint.Cached, ino) {
		return false
	}
	return t.opens[ino] == s.opensOf(ino)
}

// opensOf returns the session's part of Table.opens. It needs Table.mu.
func (s *Session) opensOf(ino proto.InodeID) uint32 {
	if s.delegated[ino] {
		return s.opens[ino].count + 1
	}
	return s.opens[ino].count
}

// Doom filters orphans, in place, to those that are not open, and refuses to open them until its
// next call.
func (t *Table) Doom(orphans []proto.InodeID) []proto.InodeID {
	t.mu.Lock()
	defer t.mu.Unlock()
	orphans = slices.DeleteFunc(orphans, func(ino proto.InodeID) bool { return t.opens[ino] > 0 })
	t.doomed = make(map[proto.InodeID]bool, len(orphans))
	for _, ino := range orphans {
		t.doomed[ino] = true
	}
	return orphans
}
