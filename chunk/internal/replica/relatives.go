package replica

import (
	"context"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// The chunks that a file has had at one index in successive snapshots are relatives. Where they
// were made by reflinks they share most blocks, which a copy to another chunkserver ends. So the
// master names the relatives that the target has already, and the copy shares its blocks with them
// again.
//
// Equal checksums only say where that is worth a try. The kernel compares the bytes, so a wrong
// guess or a failure costs nothing but space.

// maxRelatives is one older and one newer, which together have all that any other has in common
// with the chunk.
const maxRelatives = 2

type relativesKey struct{}

// WithRelatives returns a context in which a copy shares blocks with the replicas of these chunks.
func WithRelatives(ctx context.Context, chunks []uint64) context.Context {
	var ids []proto.ChunkID
	for _, id := range chunks[:min(len(chunks), maxRelatives)] {
		ids = append(ids, proto.ChunkID(id))
	}
	return context.WithValue(ctx, relativesKey{}, ids)
}

func relativesOf(ctx context.Context) []proto.ChunkID {
	ids, _ := ctx.Value(relativesKey{}).([]proto.ChunkID)
	return ids
}

// mayShare is false for a replica with a reservation, because a write to a shared block needs
// space. Needs mu.
func (r *Replica) mayShare() bool {
	return r.volume.HasReflinks() && r.compact == 0 && r.flags&chunkfile.FlagReserved == 0 && !r.knownBad()
}

// shareWithRelatives frees the blocks of a finished temporary file that its relatives have too.
// Only a failed sync is an error. Needs mu for writing.
func (r *Replica) shareWithRelatives(ctx context.Context) error {
	relatives := relativesOf(ctx)
	if len(relatives) == 0 || !r.mayShare() {
		return nil
	}
	shared := make([]bool, (int64(len(r.table))*chunkfile.BlockSize+r.volume.shareUnit()-1)/r.volume.shareUnit())
	for _, id := range relatives {
		other := r.set.Find(id)
		if other == nil || id == r.id || !r.volume.Is(datadir.Healthy) || !r.volume.Holds(other) {
			continue
		}
		if err := r.shareWith(ctx, other, shared); err != nil {
			r.set.log.Debug("cannot share the blocks of a copy", "chunk", r.id, "with", id, "error", err)
		}
	}
	if err := r.file.Sync(); err != nil {
		return r.volume.Failed("sync", r.subject(), err)
	}
	return nil
}

// shareUnit is the size of the filesystem's blocks, which can only be shared whole.
func (vol *Volume) shareUnit() int64 {
	return min(max(vol.BlockSize(), chunkfile.BlockSize), disk.MaxDedupe)
}

// isAlike reports whether a unit holds data, with the same checksums in both replicas.
func (r *Replica) isAlike(other *Replica, unit int64) (alike bool) {
	blocks := r.volume.shareUnit() / chunkfile.BlockSize
	for block := unit * blocks; block < (unit+1)*blocks; block++ {
		if r.table.Entry(block) != other.table.Entry(block) {
			return false
		}
		alike = alike || r.table.Entry(block) != 0
	}
	return alike
}

// shareWith shares the units that are not yet marked in shared, and marks them. It locks other for
// one piece at a time, because that may be the chunk that a file is being written to.
func (r *Replica) shareWith(ctx context.Context, other *Replica, shared []bool) error {
	units := disk.MaxDedupe / r.volume.shareUnit()
	for first := int64(0); first < int64(len(shared)) && ctx.Err() == nil; first += units {
		endStep := r.volume.Pace(ctx, disk.MaxDedupe, 0)
		usable, err := r.sharePiece(other, shared, first, min(first+units, int64(len(shared))))
		endStep()
		if !usable || err != nil {
			return err
		}
	}
	return nil
}

func (r *Replica) sharePiece(other *Replica, shared []bool, first, end int64) (usable bool, err error) {
	other, exclusive, err := other.lockForRead("share blocks of", other.Locate().Version)
	if err != nil {
		return false, err
	}
	defer other.unlock(exclusive)
	if other.volume != r.volume || !other.mayShare() {
		return false, nil
	}
	if first == 0 {
		// Cached pages would hide a block that has gone bad on the disk, and that may be the very
		// reason for this copy.
		disk.Evict(other.file)
	}
	p := piecePool.Get().(*piece)
	defer piecePool.Put(p)
	for off, limit := first*r.volume.shareUnit(), min(end*r.volume.shareUnit(), other.length); off < limit; off += CopyPiece {
		_, _ = other.file.ReadAt(p.data[:min(CopyPiece, limit-off)], off) // only to fill the cache with large reads
	}
	for ; first < end && err == nil; first++ {
		start := first
		for first < end && !shared[first] && r.isAlike(other, first) {
			first++
		}
		err = r.dedupe(other.file, shared, start, first)
	}
	return true, err
}

// dedupe shares a run of units. It halves one that differs in spite of its checksums.
func (r *Replica) dedupe(from disk.File, shared []bool, first, end int64) error {
	if first == end {
		return nil
	}
	same, err := disk.Dedupe(r.file, from, first*r.volume.shareUnit(), (end-first)*r.volume.shareUnit())
	for unit := first; same && unit < end; unit++ {
		shared[unit] = true
	}
	if same || err != nil || end-first == 1 {
		return err
	}
	middle := (first + end) / 2
	if err := r.dedupe(from, shared, first, middle); err != nil {
		return err
	}
	return r.dedupe(from, shared, middle, end)
}

// sharesBlocks reports whether so much of the replica is shared with other files that a move to
// another disk would mostly add a copy. Needs mu, and an open file.
func (r *Replica) sharesBlocks() bool {
	if !r.volume.HasReflinks() {
		return false
	}
	shared, _ := disk.SharedBytes(r.file, r.length) // where that is unknown, it moves
	return uint64(shared) > r.allocated(nil)/4
}

// CountClone records that a replica was made by copying all bytes of a shared chunk.
func (s *Set) CountClone(id proto.ChunkID) {
	if r := s.Find(id); r != nil {
		if at := r.Locate(); at.Present {
			at.Volume.CountCloned(r.end())
		}
	}
}
