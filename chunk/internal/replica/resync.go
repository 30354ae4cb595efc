package replica

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Resync durably makes the replica equal to a good one of version v, and gives it that version.
// It writes only the blocks that differ (compare.go). A corrupt, lost or absent replica is replaced
// by a copy.
//
// The replica is fenced first, so no write of an older version gets in, even if the rest fails. It
// keeps its own version until it is equal and has all synced data on its disk. Meanwhile its bytes
// are a mixture of its own and the source's, which holds everything that both have acknowledged.
func (s *Set) Resync(ctx context.Context, id proto.ChunkID, v proto.Version, from Source) error {
	r := s.FindConfirmed(id)
	switch equal, usable, err := r.beginResync(v); {
	case err != nil:
		return err
	case equal: // an earlier command may still be waiting for the disk
		return r.Sync(v)
	case !usable:
		return s.CopyFrom(ctx, id, v, from)
	}
	err := s.resyncInPlace(ctx, r, v, from)
	// A copy would replace a replica that has diverged without preserving it.
	diverged := agreementOf(from) >= pb.Agreement_AGREEMENT_DIVERGED
	if proto.KindOf(err) == proto.NoSpace && !diverged && s.volumeWithSpace(r.volume, uint64(r.end())) != nil {
		return s.Copy(ctx, id, v, from.Read)
	}
	return err
}

func (s *Set) resyncInPlace(ctx context.Context, r *Replica, v proto.Version, from Source) error {
	vol, fetching := r.volume, ctx
	if quiescenceOf(ctx) != nil { // readers wait, even if the data must be compared after all
		fetching = background.Without(ctx)
	}
	release, err := vol.AcquireCopySlot(fetching)
	if err != nil {
		return err
	}
	defer release()
	if err := r.adoptReservation(from); err != nil {
		return err
	}
	if err := historyOf(r).inheritHistory(fetching); err != nil {
		return err
	}
	if err := r.fetchDifferences(fetching, v, from); err != nil {
		return err
	}
	// Other resyncs of a member fetch only writes that nobody has synced yet; see setVersion.
	if agreementOf(from) >= pb.Agreement_AGREEMENT_OVERRULED {
		if err := r.flush(false); err != nil {
			return err
		}
	}
	var b *batch
	if vol.mayBatch(ctx, r.end()) {
		release()
		b = vol.joinBatch(ctx, r.id, r.end())
	}
	r.wlock()
	err = r.setVersion(v, true, b)
	durable := r.durableVersion == v
	r.wunlock()
	b.leave(r.id)
	if err != nil {
		return err
	}
	s.changes.Note(r.id, false)
	if durable {
		return nil
	}
	return r.flush(false)
}

// beginResync fences the replica, which may be nil, unless it is equal already or unusable as a
// base.
func (r *Replica) beginResync(v proto.Version) (equal, usable bool, err error) {
	if r == nil {
		return false, false, nil
	}
	r.wlock()
	defer r.wunlock()
	if equal, err = r.supersedesLocked(v); equal || err != nil {
		return equal, false, err
	}
	if r.exists("copy") != nil || r.corrupt.Load() || r.volume.Writable() != nil {
		return false, false, nil
	}
	r.activate()
	r.fence = max(r.fence, v)
	return false, true, nil
}

// fetchDifferences gives the replica the length and the bytes of the source.
func (r *Replica) fetchDifferences(ctx context.Context, v proto.Version, from Source) error {
	length, sums, err := from.Sums(ctx)
	if err != nil {
		return fmt.Errorf("compare %s: %w", r.subject(), err)
	}
	if length > uint64(r.layout()) || int64(len(sums)) != chunkfile.BlocksOf(int64(length)) {
		return r.fail(proto.Malformed, "compare", fmt.Sprintf("%d checksums for %d bytes", len(sums), length), nil)
	}
	differ, err := r.compare(ctx, from, v, int64(length), sums)
	if err != nil {
		return err
	}
	p := piecePool.Get().(*piece)
	defer piecePool.Put(p)
	for first := 0; first < len(differ); {
		run := 1 // blocks in a row
		for run < CopyPiece/chunkfile.BlockSize && first+run < len(differ) && differ[first+run] == differ[first]+int64(run) {
			run++
		}
		off := differ[first] * chunkfile.BlockSize
		data := p.data[:min(int64(run)*chunkfile.BlockSize, int64(length)-off)]
		n, err := from.Read(ctx, uint64(off), data, p.sums[:])
		if err != nil {
			return fmt.Errorf("resync %s: offset %d: %w", r.subject(), off, err)
		}
		if n < len(data) {
			return r.fail(proto.Unavailable, "resync", fmt.Sprintf("the source replica ends at %d", off+int64(n)), nil)
		}
		endStep := r.volume.Pace(ctx, n, 0)
		err = r.overwrite(off, data, p.sums[:chunkfile.BlocksOf(int64(n))])
		endStep()
		if err != nil {
			return err
		}
		first += run
	}
	if r.end() == int64(length) {
		return nil
	}
	return r.setLength(int64(length))
}

// resyncWrite locks the replica and runs one write of a resync. Unlike a client's write, it is
// allowed on a fenced or unclean replica.
func (r *Replica) resyncWrite(write func() error) error {
	r.wlock()
	defer r.wunlock()
	if err := r.exists("resync"); err != nil {
		return err
	}
	if err := r.volume.Writable(); err != nil {
		return err
	}
	return r.modify(write)
}

// overwrite replaces whole blocks; the length may cut the last one short. Blocks of zeros release
// their space.
func (r *Replica) overwrite(off int64, data []byte, sums []uint32) error {
	return r.resyncWrite(func() error { return r.putBlocks(off, data, sums, r.zero) })
}

// end returns the replica's length.
func (r *Replica) end() int64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.length
}

// setLength truncates the replica or extends it with zeros.
func (r *Replica) setLength(length int64) error {
	return r.resyncWrite(func() error {
		if length < r.length {
			return r.shorten(length)
		}
		if err := r.expandFor(length); err != nil {
			return err
		}
		return r.lengthen(length)
	})
}

// shorten truncates the replica to a smaller length. Needs mu for writing, an open file, and a
// dirty interval.
func (r *Replica) shorten(length int64) error {
	if err := r.zero(length, r.length-length); err != nil {
		return err
	}
	r.length = length
	r.table = r.table[:min(int64(len(r.table)), chunkfile.BlocksOf(length))]
	if err := r.writeFooter(r.flags); err != nil {
		r.stale = true
		return err
	}
	return nil
}
