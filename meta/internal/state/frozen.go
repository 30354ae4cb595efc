package state

import (
	"cmp"
	"errors"
	"fmt"
)

// Frozen is a Snapshot that answers the queries of a State. It must not be given commands. A Snapshot
// that is taken of it must be released first.
type Frozen struct{ *State }

// Freeze takes time in proportion to the number of pages and of usage counters. The caller holds off
// Apply meanwhile.
func Freeze(s *State) Frozen {
	f := &State{tables: s.freeze()}
	f.connect()
	f.usage.adopt(&s.usage)
	return Frozen{f}
}

// Release lets go of the pages.
func (f Frozen) Release() { f.thaw() }

// CheckNames compares the link counts with the directories' entries. It takes 4 bytes an inode.
func (f Frozen) CheckNames() (err error) {
	f.auditNames(func(format string, args ...any) {
		if err == nil {
			err = fmt.Errorf(format, args...)
		}
	})
	return err
}

// CheckCounters compares the counters of the volumes and the trash with a fresh count.
func (f Frozen) CheckCounters() error {
	return cmp.Or(f.checkUsage(), f.trash.audit()(f.trash.recounted()))
}

var errHollow = errors.New("the state is being replaced by the leader's")

// Hollow returns a stand-in for a state that is given up to make room for its successor. It describes
// the cluster and its chunkservers, but has no files. So it must not be given commands, and its
// Snapshot refuses to be written.
func Hollow(s *State) *State {
	h := New()
	h.hollow = true
	h.config, h.level, h.applied, h.epochs = s.config, s.level, s.applied, s.epochs
	h.restore, h.timeouts, h.records, h.sites = s.restore, s.timeouts, s.records, s.sites
	for id := uint32(1); id < s.nodes.length; id++ {
		n := *s.nodes.get(id)
		n.address = h.arena.newBlob(s.arena.blob(nil, n.address))
		*h.nodes.mut(h.nodes.alloc()) = n
	}
	return h
}
