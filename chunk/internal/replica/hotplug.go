package replica

import (
	"time"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
)

// Staged holds the replicas of a volume that is about to join a running server.
type Staged struct {
	*Volume
	aside *Set
}

// Stage is Scan for a running server. The replicas may have missed writes, so it durably marks them
// as copies. They stay in a set of their own, out of sight of requests and reports, until Merge.
func (vol *Volume) Stage() (Staged, error) {
	live := vol.set
	aside := NewSet(live.identity, live.log, Options{OpenChunks: maxMarkers, TableBytes: live.cache.maxBytes, Together: live.batchSize})
	vol.set = aside
	err := vol.Scan()
	if err == nil {
		err = aside.MarkAllUnclean(vol, Copied)
	}
	if err == nil {
		err = vol.SyncAllDirty()
	}
	aside.CloseFiles()
	vol.set = live
	return Staged{vol, aside}, err
}

// Merge puts the replicas into service, and resolves duplicates as a start does.
func (st Staged) Merge() {
	s := st.set
	for _, r := range st.aside.All() {
		r.set = s
		r.wlock()
		r.inherited = uint64(r.id.Generation()) < st.RestoreMark().Generation
		if _, dirty := st.aside.dirty.set[r]; dirty {
			s.dirty.add(r)
		}
		for !s.insert(r) {
			if decided, err := s.resolveDuplicate(r); decided {
				break
			} else if err != nil {
				time.Sleep(datadir.ShortageRetry)
			}
		}
		r.wunlock()
		s.changes.Note(r.id, false)
	}
}

// Forget drops the replicas of a retired volume, and leaves their files alone. Those that are locked
// stay for a later call. It waits for no I/O, which is left to closeAll.
func (vol *Volume) Forget() (closeAll func()) {
	var open []*Replica
	for _, r := range vol.all() {
		if !r.tryWlock() {
			continue
		}
		if r.volume == vol {
			if r.file != nil {
				r.pin()
				open = append(open, r)
			}
			vol.set.drop(r)
		}
		r.wunlock()
		vol.set.changes.Note(r.id, false)
	}
	return func() {
		for _, r := range open {
			r.wlock()
			r.unpin()
			r.wunlock()
		}
	}
}
