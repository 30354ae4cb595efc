package chunk

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// SetVersion raises the replica's version, durably: from when it returns nil,
// requests of other versions are refused. The version that the replica has is
// confirmed again; a lower one is refused with WrongVersion (L3). With create an
// absent replica becomes an empty one. An unclean replica is refused with Unavailable:
// it has to be made equal to another (Resync) or told that its bytes stand (LetStand).
func (s *Store) SetVersion(id proto.ChunkID, v proto.Version, create bool) error {
	return s.raise(id, v, create, func(r *replica) error {
		if r.unclean {
			return r.fail(proto.Unavailable, "set version", "replica is unclean and must be resynced first", nil)
		}
		return r.setVersion(v, true)
	})
}

// LetStand is SetVersion for a replica that may be unclean: the master says that no
// other is better, so that it is not unclean any more.
func (s *Store) LetStand(id proto.ChunkID, v proto.Version) error {
	return s.raise(id, v, false, func(r *replica) error { return r.setVersion(v, true) })
}

// TakeOn is SetVersion for a replica of which nobody knows yet whether it will stand: it
// stays unclean, or becomes so. It has all that it had, and serves nobody, until it was
// made equal to another or told that its bytes stand, also after a stop.
func (s *Store) TakeOn(id proto.ChunkID, v proto.Version) error {
	return s.raise(id, v, false, func(r *replica) error { return r.setVersion(v, false) })
}

// raise sets the version of a replica by set, which is called with it locked.
func (s *Store) raise(id proto.ChunkID, v proto.Version, create bool, set func(*replica) error) error {
	if s.membership.Load() == nil {
		return proto.E(proto.Unavailable, "set version", fmt.Sprintf("chunk %v", id), "this chunkserver has not joined a cluster yet")
	}
	r, err := s.lockForWrite("set version", id, v, create)
	if err != nil {
		return err
	}
	if r.state == absent {
		err = s.create(r, 0, func() error { return r.finish(nil) })
	} else {
		err = set(r)
	}
	firm := r.firm == v
	r.mu.Unlock()
	if err != nil {
		return err
	}
	s.changes.note(id, false)
	if firm { // confirmed again: a writer may be waiting, and what it wrote is not asked about
		return nil
	}
	return r.sync(false)
}

// setVersion gives the replica a version. It is clean from then on, if its bytes stand, or else
// unclean. It needs mu for writing; nothing is confirmed before a sync, unless the version is firm.
//
// A writer waits for that. What was synced at versions before is durable in a clean
// replica that was in the chain at each of them, and of the rest nothing was promised: one that goes on to the
// next version makes that durable alone. Who was left behind at a version missed its syncs, and an
// unclean one may have lost what it had: of these everything is synced.
func (r *replica) setVersion(v proto.Version, stands bool) error {
	if err := r.exists("set version"); err != nil {
		return err
	}
	if v < max(r.version, r.fence) {
		return r.check("set version", v)
	}
	if v == r.version && r.unclean != stands {
		return nil
	}
	if err := r.open(); err != nil {
		return err
	}
	goesOn := stands && v == r.version.Next() && !r.unclean && !r.fresh && !r.stale
	before, unclean, gaps := r.version, r.unclean, r.gaps
	r.version, r.unclean, r.gaps = v, !stands, gaps && !stands
	flags := r.flags &^ flagUnclean
	if !stands {
		flags = r.flags | flagWriting
		r.store.dirty.add(r)
	}
	if v != before || flags != r.flags { // else it works on a full copy-on-write disk too
		if err := r.writeFooter(flags); err != nil {
			r.version, r.unclean, r.gaps, r.stale = before, unclean, gaps, true
			return err
		}
	}
	r.inherited = r.inherited && v == before
	if goesOn {
		r.firm = v
		return r.harden()
	}
	r.writes, r.firm = r.writes+1, 0 // to be synced
	return nil
}

// Delete removes a replica of at most version v, by order of a master of epoch
// (G10). An absent one is removed already.
func (s *Store) Delete(id proto.ChunkID, v proto.Version, epoch proto.Epoch) error {
	if err := s.obey(epoch); err != nil {
		return err
	}
	r := s.findConfirmed(id)
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state != whole {
		return nil
	}
	if r.version > v {
		return r.fail(proto.WrongVersion, "delete", fmt.Sprintf("the command applies only up to version %d", v), nil)
	}
	leftover := r.folder.draftPath(r.id, r.name())
	err := r.folder.fs.Rename(r.path(), leftover)
	renamed := err == nil
	if disk.IsFull(err) {
		err = r.folder.remove(r.path())
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return r.folder.failed("delete", r.subject(), err)
	}
	s.drop(r)
	s.changes.note(id, false)
	if renamed {
		r.folder.leave(leftover)
	}
	return nil
}

// Copy makes a replica of version v from what read gives, as Source.Read does. It is durable when Copy returns. An
// older, corrupt, lost or unclean replica is replaced; a good one of version v
// counts as the copy; a newer one is never touched (L1).
func (s *Store) Copy(ctx context.Context, id proto.ChunkID, v proto.Version, read pieceReader) error {
	if s.membership.Load() == nil || v == 0 {
		return proto.E(proto.Unavailable, "copy", fmt.Sprintf("chunk %v version %d", id, v), "this chunkserver has not joined a cluster yet")
	}
	old := s.findConfirmed(id)
	if done, err := old.supersedes(v); done || err != nil {
		return err
	}
	d := s.newReplica(id, v)
	d.mu.Lock()
	defer d.mu.Unlock()
	folder, err := s.takeFolder(ctx, old)
	if err != nil {
		return err
	}
	defer folder.copies.Release(1)
	d.folder = folder
	if err := s.draft(d); err != nil {
		return err
	}
	if err = d.fill(ctx, read); err == nil {
		err = s.install(d)
	}
	if d.state != whole {
		s.discard(d)
	}
	return err
}

// supersedes tells whether the replica, which may be nil, makes a copy of version
// v needless, or refuses it.
func (r *replica) supersedes(v proto.Version) (bool, error) {
	if r == nil {
		return false, nil
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.supersedesLocked(v)
}

func (r *replica) supersedesLocked(v proto.Version) (bool, error) {
	if r.state == whole && r.version > v {
		return false, r.fail(proto.WrongVersion, "copy", fmt.Sprintf("the command is for version %d", v), nil)
	}
	good := r.state == whole && r.lost.Load() == nil && !r.corrupt.Load() && !r.unclean
	return good && r.version == v, nil
}

// takeFolder acquires a copy slot. It polls, because the best directory may change while it waits.
func (s *Store) takeFolder(ctx context.Context, old *replica) (f *folder, err error) {
	for {
		if f, err = s.folderForCopy(old); err != nil {
			return nil, err
		}
		if f.copies.TryAcquire(1) {
			return f, nil
		}
		if !sleepUntil(ctx, time.Now().Add(copySlotPoll)) {
			return nil, context.Cause(ctx)
		}
	}
}

// folderForCopy is that of the replica to be replaced, so that the rename replaces
// it; if it takes no writes, another.
func (s *Store) folderForCopy(old *replica) (*folder, error) {
	if old != nil {
		old.mu.RLock()
		defer old.mu.RUnlock()
		if old.state == whole && old.folder.room() > 0 && !old.folder.is(slow) {
			return old.folder, nil
		}
	}
	return s.choose()
}

// install puts a finished draft in the place of what is in the index. It needs
// d.mu for writing, which no other can hold yet.
func (s *Store) install(d *replica) error {
	for {
		old := s.find(d.id)
		if old == nil {
			if !s.insert(d) {
				continue
			}
			return s.name(d, nil)
		}
		old.mu.Lock()
		if old.state == gone {
			old.mu.Unlock()
			continue
		}
		defer old.mu.Unlock()
		if done, err := old.supersedesLocked(d.version); done || err != nil {
			return err
		}
		return s.name(d, old)
	}
}

// name gives the draft the chunk's name, durably, and takes old out of service.
func (s *Store) name(d, old *replica) error {
	if old != nil {
		old.reindex()
	}
	if err := d.adopt(); err != nil {
		if old == nil {
			s.drop(d)
		}
		return err
	}
	if old != nil {
		s.replace(old, d)
		if old.folder != d.folder {
			if err := old.folder.fs.Remove(old.path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
				s.log.Warn("cannot remove a replaced replica; the next start will quarantine it", "file", old.path(), "error", err)
			}
		}
	}
	s.cache.add(d)
	s.changes.note(d.id, false)
	if err := d.folder.syncName(d.id); err != nil {
		d.unclean, d.fresh = true, true                                                     // it must not count as a copy before a resync has synced it
		return d.loseUnlessShortage(d.folder.failed("sync directory of", d.subject(), err)) // L9
	}
	return nil
}
