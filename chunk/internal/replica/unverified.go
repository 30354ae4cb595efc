package replica

import (
	"slices"
	"sync"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/proto"
)

// From feature level 17, a replica counts the client writes that it has applied at its version, in
// its footer. All members of a chain apply the same writes, so the counts tell which of them is from
// an earlier image of its disk. A sync makes the count durable with the data.
//
// In an unverified directory, the master has the recently written replicas held back. They are unclean
// until it confirms or resyncs them. Only memory records that, because the directory stays unverified
// for as long as there are any.

// These bits of a Doubt are never stored.
const (
	unverified Doubt = 1 << 6
	wasClean   Doubt = 1 << 7 // before it became unverified
)

// isCopy reports whether the replica is known to come from a copy of its directory.
func (d Doubt) isCopy() bool { return d&chunkfile.FlagsOfCopy != 0 }

func (d Doubt) isUnverified() bool { return d&unverified != 0 }

// writeCount is the number of writes at a version.
type writeCount struct {
	version proto.Version
	writes  uint32
}

// counted returns the count for the footer. Needs mu, and an open file.
func (r *Replica) counted() uint32 {
	if r.count.version != r.version {
		return 0
	}
	return r.count.writes
}

// counting returns a client's write that also stores the new count.
func (s *Set) counting(write func(*Replica) error) func(*Replica) error {
	if !s.identity.AllowsWriteCounts() {
		return write
	}
	return func(r *Replica) error {
		before, length := r.count, r.length
		r.count = writeCount{r.version, r.counted() + 1}
		err := write(r)
		if err == nil && r.length == length { // an append has written the footer
			err = r.writeFooter(r.flags)
			r.stale = r.stale || err != nil
		}
		if err != nil {
			r.count = before
		}
		return err
	}
}

// CountWrites returns a replica's version and write count. Both are 0 if it is absent or lost.
func (s *Set) CountWrites(id proto.ChunkID) (v proto.Version, writes uint32, err error) {
	r := s.Find(id)
	if r == nil {
		return 0, 0, nil
	}
	r = r.lock()
	defer r.wunlock()
	if r.exists("count writes") != nil {
		return 0, 0, nil
	}
	if err := r.open(); err != nil {
		return 0, 0, err
	}
	return r.version, r.counted(), nil
}

// heldBack lists the chunks whose replicas may still be unverified. Its mutex is a leaf.
type heldBack struct {
	mu  sync.Mutex
	ids []proto.ChunkID
}

// HoldBack makes a replica unverified if its directory is.
func (s *Set) HoldBack(id proto.ChunkID) {
	r := s.Find(id)
	if r == nil {
		return
	}
	if last := r.peek(); last.state != present || last.doubt != 0 {
		return
	} else if _, is := last.volume.Unverified(); !is {
		return
	}
	r = r.lock()
	defer r.wunlock()
	if r.doubt |= unverified; !r.unclean {
		r.unclean, r.doubt = true, r.doubt|wasClean
	}
	s.heldBack.mu.Lock()
	defer s.heldBack.mu.Unlock()
	s.heldBack.ids = append(s.heldBack.ids, id)
}

// ConfirmUnverified undoes HoldBack, if the replica has this version and write count.
func (s *Set) ConfirmUnverified(id proto.ChunkID, v proto.Version, writes uint32) error {
	r := s.Find(id)
	if r == nil {
		return proto.E(proto.NoReplica, "confirm", id.String(), "")
	}
	r = r.lock()
	defer r.wunlock()
	if err := r.check("confirm", v); err != nil || !r.doubt.isUnverified() {
		return err
	}
	if err := r.open(); err != nil {
		return err
	}
	if r.counted() != writes || r.fence != 0 { // a resync may have begun to change it
		return r.fail(proto.WrongVersion, "confirm", "the replica has changed since it was compared", nil)
	}
	r.unclean = r.doubt&wasClean == 0 || r.incomplete
	r.doubt &^= unverified | wasClean
	s.changes.Note(id, false)
	return nil
}

// AnyUnverified reports whether a replica is still held back. It waits for no disk.
func (s *Set) AnyUnverified() bool {
	s.heldBack.mu.Lock()
	ids := s.heldBack.ids
	s.heldBack.mu.Unlock()
	return slices.ContainsFunc(ids, func(id proto.ChunkID) bool { return s.LastState(id).GetUnverified() })
}
