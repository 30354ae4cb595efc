package replica

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/proto"
)

const maxMarkers = 16 // replicas at once

// MarkAllUnclean marks the replicas of one volume as unclean, or those of all if vol is nil. It
// stops at an error.
func (s *Set) MarkAllUnclean(vol *Volume) error {
	group, ctx := errgroup.WithContext(context.Background())
	group.SetLimit(maxMarkers)
	for _, r := range s.filter(func(proto.ChunkID) bool { return true }) {
		if ctx.Err() == nil && (vol == nil || r.IsIn(vol)) {
			group.Go(func() error {
				if err := r.MarkUnclean(); r.lost.Load() == nil {
					return err
				}
				return nil
			})
		}
	}
	return group.Wait()
}

// MarkUnclean durably marks the replica as unclean and incomplete. One that is lost, or gets lost
// in the attempt, is replaced anyway.
func (r *Replica) MarkUnclean() error {
	r = r.lock()
	defer r.mu.Unlock()
	if changed, err := r.confirm(); changed {
		return err
	}
	return r.markUncleanLocked()
}

func (r *Replica) markUncleanLocked() error {
	if r.state != present || r.lost.Load() != nil {
		return nil
	}
	if err := r.open(); err != nil {
		return r.loseUnlessShortage(err)
	}
	r.unclean, r.incomplete = true, true
	if err := r.writeFooter(r.flags | chunkfile.FlagUnclean); err != nil {
		return r.loseUnlessShortage(err)
	}
	return r.syncFooter()
}
