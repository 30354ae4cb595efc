package chunk

import (
	"fmt"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// Sync makes everything durable that was written to the replica before: its bytes
// (fdatasync) and its name. After a failure the replica is lost (L9).
func (s *Store) Sync(chunk uuid.UUID, v proto.Version) error {
	s.load.begin()
	defer s.load.end()
	id, err := s.identify("sync", chunk)
	if err != nil {
		return err
	}
	r := s.find(id)
	if r == nil {
		return proto.E(proto.NoReplica, "sync", fmt.Sprintf("chunk %v", id), "")
	}
	exclusive, err := r.lockForRead("sync", v)
	if err != nil {
		return err
	}
	needed := r.writes != r.synced || r.fresh || r.stale
	r.unlock(exclusive)
	if !needed {
		return nil
	}
	return r.sync(false)
}

// sync makes the replica durable, without mu while the disk works. With settle it
// ends the period if nobody wrote meanwhile.
func (r *replica) sync(settle bool) error {
	r.mu.Lock()
	if r.state != whole || r.lost.Load() != nil {
		defer r.mu.Unlock()
		return r.check("sync", r.version)
	}
	err := r.open()
	if err == nil && r.stale {
		err = r.rewrite()
	}
	if err != nil {
		r.mu.Unlock()
		return err
	}
	file, gate, fresh, at := r.pin(), r.gate(), r.fresh, r.beginSync()
	if !settle {
		r.prepareForMore()
	}
	r.mu.Unlock()

	err = gate.sync(file.Sync, nil)
	var nameErr error
	if fresh {
		nameErr = r.folder.syncName(r.id)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.unpin()
	if r.state == gone || r.lost.Load() != nil {
		return r.check("sync", r.version)
	}
	if err != nil {
		return r.lose(r.folder.failed("sync", r.subject(), err)) // L9
	}
	if nameErr != nil {
		r.synced = max(r.synced, at.writes)                                                     // so its descriptor can be freed
		return r.loseUnlessShortage(r.folder.failed("sync directory of", r.subject(), nameErr)) // L9
	}
	r.durable(at)
	if settle && r.writes == at.writes && r.file != nil {
		return r.endPeriod()
	}
	return nil
}

// syncLocked makes the bytes durable, but not the name. Needs mu for writing, and an open file.
func (r *replica) syncLocked() error {
	if err := r.gate().sync(r.file.Sync, nil); err != nil {
		return r.lose(r.folder.failed("sync", r.subject(), err)) // L9
	}
	r.synced = r.writes
	return nil
}

// moment is a point in a replica's life that a sync begins at.
type moment struct {
	writes  uint64
	version proto.Version
	compact bool
}

// beginSync precedes every sync that ends in durable. Needs mu, and an active replica.
func (r *replica) beginSync() moment {
	r.neverSynced.Store(false)
	return moment{r.writes, r.version, r.compact}
}

// durable notes that all is that there was at that moment, the name included. Needs mu for writing.
func (r *replica) durable(at moment) {
	r.synced, r.firm = max(r.synced, at.writes), max(r.firm, at.version)
	if at.compact == r.compact { // else the name has passed to a new file since
		r.fresh = false
	}
}

// endPeriod takes the flag away, when everything is durable. The flag itself may
// stay on disk a while: that costs a needless check after a crash, no more. A replica
// that may differ from the others keeps it, so that a later start knows.
// Needs mu for writing, and an open file.
func (r *replica) endPeriod() error {
	differs := r.unclean && !r.gaps || r.broken == r.version
	if r.flags&flagWriting == 0 || r.stale || differs {
		return nil
	}
	if err := r.writeFooter(r.ownFlags()); isShortage(err) {
		return nil // the data is durable, and the next round tries again
	} else if err != nil {
		return err
	}
	r.store.dirty.remove(r)
	return nil
}

// unsynced tells whether a stop would leave bytes that are not durable.
func (r *replica) unsynced() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.writes != r.synced || r.fresh || r.stale || r.lost.Load() != nil
}

// rewrite brings table and footer on disk up to memory again, after a write of
// them had failed. Needs mu for writing, and an open file.
func (r *replica) rewrite() error {
	if _, err := r.file.WriteAt(encodeEntries(nil, r.table), r.layout().tableAt()); err != nil {
		return r.folder.failed("write checksum table of", r.subject(), err)
	}
	if err := r.writeFooter(r.flags); err != nil {
		return err
	}
	r.stale = false
	return nil
}
