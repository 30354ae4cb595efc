package replica

import (
	"context"
	"errors"
	"os"
	"slices"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

// Every replica's file is sparse and longer than the chunk size. A tool that copies a data directory
// without regard for holes, such as rsync -a, fills them with zeros.

// holeSamples is how many short replicas tell whether a volume is such a copy.
const holeSamples = 8

// RestoreHoles frees those zeros, until ctx ends. It samples the oldest replicas and treats them last,
// so the next start continues after an interruption.
func (vol *Volume) RestoreHoles(ctx context.Context) {
	list := vol.List(0)
	if !vol.looksFilled(list) {
		return
	}
	vol.Log().Warn("the data directory was copied without its holes; freeing that space")
	for _, item := range slices.Backward(list) {
		if ctx.Err() != nil || vol.Writable() != nil {
			return
		}
		if r := vol.filled(item.Id); r != nil {
			endStep := vol.Pace(ctx, chunkfile.FooterPageSize, 0)
			err := restoreHoles(r)
			if endStep(); err != nil && proto.KindOf(err) != proto.NoReplica {
				vol.Log().Warn("cannot free the holes of a replica", "chunk", item.Id, "error", err)
			} else if err == nil && vol.isSample(item) && vol.filled(item.Id) != nil {
				vol.Log().Warn("the filesystem cannot keep holes, so each replica takes the space of a whole chunk")
				return
			}
		}
	}
	vol.Log().Info("the data directory has its holes again")
}

func (vol *Volume) looksFilled(list []Item) bool {
	samples := 0
	for _, item := range list {
		if !vol.isSample(item) {
			continue
		}
		if vol.filled(item.Id) != nil {
			return true
		}
		if samples++; samples == holeSamples {
			break
		}
	}
	return false
}

// isSample reports whether a replica must have a large hole.
func (vol *Volume) isSample(item Item) bool {
	r, capacity := vol.set.Find(item.Id), int64(vol.set.identity.Layout())
	if r == nil || item.Bytes > max(capacity/4, capacity-2*zerosAhead) {
		return false
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.flags&chunkfile.FlagReserved == 0 && r.length <= item.Bytes // it may have grown since
}

// filled returns a replica if its file takes as much space as a whole chunk.
func (vol *Volume) filled(id proto.ChunkID) *Replica {
	if r := vol.set.Find(id); r != nil && spaceOf(r) >= uint64(vol.set.identity.Layout()) {
		return r
	}
	return nil
}

// restoreHoles changes no byte, so it needs no order with the chain's writes, and no sync.
func restoreHoles(r *Replica) error {
	r.wlock()
	defer r.wunlock()
	if err := r.exists("free the holes of"); err != nil {
		return err
	}
	if err := r.open(); err != nil {
		return err
	}
	if r.compact != 0 {
		file, err := r.openRaw(os.O_RDWR)
		if err != nil {
			return err
		}
		used, all := int64(r.compact), chunkfile.BlocksOf(r.layout().CompactSize(r.compact))
		return errors.Join(file.PunchHole(used*chunkfile.BlockSize, (all-used)*chunkfile.BlockSize), file.Close())
	}
	reserved, err := r.reservation()
	if err != nil {
		return err
	}
	return r.freeZeros(blockset.Of(blockset.Run{End: uint64(r.layout().Blocks())}).Minus(reserved), reserved)
}
