package replica

import (
	"context"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// SetVersion durably raises a clean replica's version. With create, an absent replica becomes an
// empty one.
func (s *Set) SetVersion(id proto.ChunkID, v proto.Version, create bool) error {
	return s.setVersion(id, v, create, nil)
}

// SetVersionInBatch is SetVersion for background work on an existing replica.
func (s *Set) SetVersionInBatch(ctx context.Context, id proto.ChunkID, v proto.Version) error {
	var b *batch
	if r, vol := s.Find(id), s.VolumeOf(id); r != nil && vol != nil {
		b = vol.joinBatch(ctx, id, r.end())
		defer b.leave(id)
	}
	return s.setVersion(id, v, false, b)
}

func (s *Set) setVersion(id proto.ChunkID, v proto.Version, create bool, b *batch) error {
	return s.raiseVersion(id, v, create, func(r *Replica) error {
		if r.unclean {
			return r.fail(proto.Unavailable, "set version", "replica is unclean and must be resynced first", nil)
		}
		return r.setVersion(v, true, b)
	})
}

// MakeAuthoritative is SetVersion for a replica that may be unclean, which it makes clean.
func (s *Set) MakeAuthoritative(id proto.ChunkID, v proto.Version) error {
	return s.raiseVersion(id, v, false, func(r *Replica) error { return r.setVersion(v, true, nil) })
}

// AdoptUnclean is SetVersion that leaves the replica unclean, or makes it so.
func (s *Set) AdoptUnclean(id proto.ChunkID, v proto.Version) error {
	return s.raiseVersion(id, v, false, func(r *Replica) error {
		if r.doubt.isUnverified() { // the new version would hide how many writes it has
			return r.fail(proto.Unavailable, "adopt version", "replica is unverified", nil)
		}
		return r.setVersion(v, false, nil)
	})
}

// raiseVersion calls set with the replica locked, and then makes the version durable.
func (s *Set) raiseVersion(id proto.ChunkID, v proto.Version, create bool, set func(*Replica) error) error {
	r, err := s.lockForWrite("set version", id, v, create)
	if err != nil {
		return err
	}
	if r.state == absent {
		err = s.create(r, 0, 0, func() error { return r.finishWrite(nil) })
	} else {
		err = set(r)
	}
	durable := r.durableVersion == v
	r.wunlock()
	if err != nil {
		return err
	}
	s.changes.Note(id, false)
	if durable { // a writer may be waiting, and its data need not be synced
		return nil
	}
	return r.flush(false)
}

// setVersion gives the replica a version. It becomes clean if it is authoritative, and unclean
// otherwise. Unless the version is durableVersion afterwards, the caller must sync before it
// confirms. Needs mu for writing.
//
// A writer waits for this, so it syncs as little as possible. A clean replica that was in the chain
// at every earlier version has all synced data durably, and nothing was promised about the rest:
// when it moves to the next version, only its footer is synced. A replica that skipped a version
// missed syncs, and an unclean one may have lost data. The new version vouches for what has been
// written to those since, so that is synced before the footer changes (invariant 5).
//
// If nothing is unsynced, that footer also ends the dirty interval. The master syncs a replica that
// becomes a chunk's only source, and a power cut must not make it look as if it had lost writes.
func (r *Replica) setVersion(v proto.Version, authoritative bool, b *batch) error {
	if err := r.exists("set version"); err != nil {
		return err
	}
	if v < max(r.version, r.fence) {
		return r.check("set version", v)
	}
	if v == r.version && r.unclean != authoritative {
		return nil
	}
	if err := r.open(); err != nil {
		return err
	}
	hasAllSynced := v == r.version.Next() && !r.unclean
	if authoritative && !hasAllSynced && r.writes != r.synced {
		if err := r.syncLocked(); err != nil {
			return err
		}
	}
	footerOnly := authoritative && hasAllSynced && !r.fresh && !r.stale
	before, unclean, incomplete := r.version, r.unclean, r.incomplete
	r.version, r.unclean, r.incomplete = v, !authoritative, incomplete && !authoritative
	flags := r.flags &^ (chunkfile.FlagUnclean | chunkfile.FlagsOfCopy)
	if !authoritative {
		flags = r.flags | chunkfile.FlagWriting
		r.set.dirty.add(r)
	}
	if v != before || flags != r.flags { // a needless write would fail on a full copy-on-write disk
		if err := r.writeFooter(flags); err != nil {
			r.version, r.unclean, r.incomplete, r.stale = before, unclean, incomplete, true
			return err
		}
	}
	if authoritative {
		r.doubt = 0
		r.stale = r.stale || r.withheld != nil // the caller's sync writes the table
		r.withheld, r.mismatches = nil, nil
	}
	r.inherited = r.inherited && v == before
	if footerOnly {
		if !r.needsSync() {
			if err := r.endInterval(); err != nil {
				return err
			}
		}
		r.durableVersion = v
		mark := r.volume.SyncMark()
		b.shareSync()
		if r.volume.IsSynced(mark) && r.gate().Err() == nil {
			return nil
		}
		return r.syncFooter()
	}
	r.writes, r.durableVersion = r.writes+1, 0 // to be synced
	return nil
}

// NoteBroken records that a write at version v was applied here and failed elsewhere in the chain.
// The master hears of it unless the writer has raised the version by then, and a later start counts
// the replica as unclean.
func (r *Replica) NoteBroken(v proto.Version) {
	r = r.lock()
	defer r.wunlock()
	if r.version == v {
		r.activate()
		r.broken = v
		r.set.changes.Note(r.id, false)
	}
}

// FenceInherited has the replicas from before a restore refuse writes at their current versions,
// which clients of the lost master may know. Raising every version instead would take a sync per
// replica. The fence is not stored, so a restart repeats it and costs a writer one chain change.
func (s *Set) FenceInherited(mark *pb.RestoreMark) {
	for _, r := range s.filter(func(id proto.ChunkID) bool { return id.Generation() < mark.GetGeneration() }) {
		r = r.lock()
		r.inherited = true
		r.wunlock()
	}
}
