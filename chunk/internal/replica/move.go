package replica

import (
	"context"
	"errors"
	"io/fs"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/proto"
)

// A replica moves to another volume of its server without the master, and keeps its version:
//
//  1. A verified copy is synced in the other volume, and durably gets the chunk's name.
//  2. The old file is durably removed, and emptied for those who read it by short-circuit.
//  3. A new Replica takes the place of the old one, which points to it for callers that waited.
//
// Writes wait from the naming to the end, so a crash leaves one file or two equal ones. If a
// second file may remain after an error, writes are refused until the version has been raised.

// Move moves an idle replica from one volume to another, while it serves requests. moved is false
// if it is not there, not in good order, shares its blocks, or was written meanwhile.
func (s *Set) Move(ctx context.Context, id proto.ChunkID, from, to *Volume) (moved bool, err error) {
	r := s.Find(id)
	if r == nil {
		return false, nil
	}
	return s.move(ctx, r, from, to, false)
}

// move is Move, and with evenShared also takes a replica that shares its blocks. It shares them again
// with the relatives in ctx.
func (s *Set) move(ctx context.Context, r *Replica, from, to *Volume, evenShared bool) (moved bool, err error) {
	ctx = background.With(ctx)
	release, err := to.AcquireCopySlot(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	at, reserved, ok := r.beginMove(from, evenShared)
	if !ok {
		return false, nil
	}
	defer r.endMove()
	tag, err := r.Tag()
	if err != nil {
		return false, err
	}
	ctx = WithHistory(ctx, func(context.Context) (changes.History, error) { return r.History() })
	d, err := s.draft(WithTag(ctx, tag), r.id, at.version, to, reserved, func(ctx context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		defer from.Pace(ctx, int(min(int64(len(dst)), r.end())), 1)()
		return r.Read(at.version, off, dst, sums)
	})
	if err != nil {
		return false, err
	}
	defer d.wunlock()
	r.wlock()
	defer r.wunlock()
	if !r.movable() || !r.atRest() || r.version != at.version || r.writes != at.writes {
		s.discard(d)
		return false, nil
	}
	err = s.commitMove(d, r)
	return err == nil, err
}

// beginMove returns the state of a replica that can move. Until endMove, its count of writes is
// not reset.
func (r *Replica) beginMove(from *Volume, evenShared bool) (at syncPoint, reserved blockset.Set, ok bool) {
	r.wlock()
	defer r.wunlock()
	if r.volume != from || !r.movable() || !r.atRest() || r.open() != nil || !evenShared && r.sharesBlocks() {
		return at, nil, false
	}
	reserved, err := r.reservation()
	if err != nil {
		return at, nil, false
	}
	r.verifiers++
	return syncPoint{r.writes, r.version, r.compact}, reserved, true
}

func (r *Replica) endMove() {
	r.wlock()
	defer r.wunlock()
	r.verifiers--
	r.deactivate()
}

// movable reports whether a clean copy says all that there is to say of the replica. Needs mu.
func (r *Replica) movable() bool {
	return r.state == present && !r.knownBad() && !r.unclean && r.fence <= r.version &&
		r.broken != r.version && r.twin != r.version
}

// moveForWrite moves a replica whose disk is full to one with space for it and n more bytes. It
// returns the successor, locked for writing, or nil. Needs r.mu for writing.
func (s *Set) moveForWrite(r *Replica, n uint64) *Replica {
	if !r.movable() || r.file == nil {
		return nil
	}
	reserved, err := r.reservation()
	to := s.volumeWithSpace(r.volume, r.allocated(reserved)+n)
	if err != nil || to == nil {
		return nil
	}
	d, err := s.moveLocked(r, to, reserved)
	if err != nil {
		s.log.Warn("cannot move a replica off a full disk", "chunk", r.id, "from", r.volume.Path(), "to", to.Path(), "error", err)
	}
	return d
}

// moveLocked moves a movable replica, and returns its successor, locked for writing. Needs r.mu for
// writing, and an open file.
func (s *Set) moveLocked(r *Replica, to *Volume, reserved blockset.Set) (*Replica, error) {
	tag, err := r.readTag(r.file)
	if err != nil {
		return nil, err
	}
	ctx := WithHistory(WithTag(context.Background(), tag), Known(r.history))
	d, err := s.draft(ctx, r.id, r.version, to, reserved, func(_ context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
		if dst = dst[:min(int64(len(dst)), r.length-int64(off))]; len(dst) == 0 {
			return 0, nil
		}
		return len(dst), r.get(int64(off), dst, sums)
	})
	if err == nil {
		if err = s.commitMove(d, r); err == nil {
			return d, nil
		}
		d.wunlock()
	}
	return nil, err
}

// allocated returns about how many bytes a copy of the replica takes. Needs mu, and an open file.
func (a *activity) allocated(reserved blockset.Set) (bytes uint64) {
	bytes = reserved.Count() * chunkfile.BlockSize
	for block, entry := range a.table {
		if entry != 0 && !reserved.Contains(blockset.Run{Start: uint64(block), End: uint64(block) + 1}) {
			bytes += chunkfile.BlockSize
		}
	}
	return bytes
}

// volumeWithSpace returns the volume with the most free space, if it can take that many bytes and
// is not on the filesystem of full. A slow one is the last choice.
func (s *Set) volumeWithSpace(full *Volume, bytes uint64) (best *Volume) {
	for _, condition := range []datadir.Condition{datadir.Healthy, datadir.Slow} {
		most := bytes + datadir.MinFree
		for _, vol := range s.Volumes() {
			if _, free := vol.Space(); free >= most && vol.Condition() == condition && !vol.IsDecommissioned() && !vol.SharesSpaceWith(full.Dir) {
				best, most = vol, free
			}
		}
		if best != nil {
			break
		}
	}
	return best
}

// draft returns a durable copy that still has a temporary name, locked for writing.
func (s *Set) draft(ctx context.Context, id proto.ChunkID, v proto.Version, vol *Volume, reserved blockset.Set, read ReadFunc) (*Replica, error) {
	d := s.newReplica(id, v)
	d.wlock()
	d.volume = vol
	err := s.openTemp(d)
	if err == nil {
		if err = d.fill(ctx, read, reserved); err == nil {
			err = d.finishCopy(nil)
		}
		if err == nil {
			err = d.shareWithRelatives(ctx)
		}
		if err == nil {
			return d, nil
		}
		s.discard(d)
	}
	d.wunlock()
	return nil, err
}

// commitMove puts the draft d in the place of r. After an error r stays and d is gone. Needs mu of
// both for writing.
func (s *Set) commitMove(d, r *Replica) error {
	err := r.open()
	if err == nil && r.counted() != 0 {
		d.count = r.count
		if err = d.writeFooter(d.flags); err == nil {
			err = d.syncFooter()
		}
	}
	var release func()
	if err == nil {
		release, err = s.claim(r)
	}
	if err == nil {
		defer release()
		err = d.publish()
	}
	if err != nil {
		s.discard(d)
		return err
	}
	if err := d.volume.SyncName(d.id); err != nil {
		d.removeFor(r)
		s.drop(d)
		return d.volume.Failed("sync directory of", d.subject(), err)
	}
	r.removeFor(d)
	if err := r.file.Truncate(0); err != nil { // short-circuit readers would miss later writes
		d.twin = d.version
	}
	d.inherited, r.successor = r.inherited, d
	s.replace(r, d)
	s.cache.add(d)
	s.changes.Note(d.id, false)
	s.moved.Add(1)
	return nil
}

// removeFor durably removes the replica's file in favor of one in another volume. Needs mu of both
// for writing.
func (r *Replica) removeFor(keep *Replica) {
	err := r.volume.Remove(r.path())
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	r.confirmRemoval(keep, err)
}

// confirmRemoval makes durable that the replica's file has lost its name, unless that failed with
// err. A later start could prefer a file of keep's version, so keep takes no writes at that version
// while such a file may exist. Needs mu of both for writing.
func (r *Replica) confirmRemoval(keep *Replica, err error) {
	if err == nil && r.version == keep.version {
		err = r.volume.SyncName(r.id)
	}
	if err == nil {
		return
	}
	r.set.log.Warn("cannot remove a replaced replica; the next start will quarantine it", "file", r.path(), "error", err)
	if r.version == keep.version {
		keep.activate()
		keep.twin = keep.version
	}
}

// lock locks the replica for writing. If it has moved, it locks and returns its successor instead.
func (r *Replica) lock() *Replica { return r.follow((*Replica).wlock, (*Replica).wunlock) }

// rlock is lock for reading.
func (r *Replica) rlock() *Replica {
	return r.follow(func(r *Replica) { r.mu.RLock() }, func(r *Replica) { r.mu.RUnlock() })
}

func (r *Replica) follow(lock, unlock func(*Replica)) *Replica {
	for lock(r); r.successor != nil; lock(r) {
		next := r.successor
		unlock(r)
		r = next
	}
	return r
}
