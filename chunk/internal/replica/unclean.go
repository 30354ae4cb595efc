package replica

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/proto"
)

const maxMarkers = 16 // replicas at once

// Doubt is what an unclean replica may lack.
type Doubt uint8

// The values are flags of the footer.
const (
	Unsynced Doubt = 0                      // unsynced writes, as after a power loss
	Copied   Doubt = chunkfile.FlagCopied   // any write: its directory is a copy
	Outdated Doubt = chunkfile.FlagOutdated // any write: the master knows that the copy is old
)

// MarkAllUnclean marks the replicas of one volume as unclean, or those of all if vol is nil. It
// stops at an error.
func (s *Set) MarkAllUnclean(vol *Volume, why Doubt) error {
	group, ctx := errgroup.WithContext(context.Background())
	group.SetLimit(maxMarkers)
	for _, r := range s.filter(func(proto.ChunkID) bool { return true }) {
		if ctx.Err() == nil && (vol == nil || vol.Holds(r)) {
			group.Go(func() error {
				if err := r.MarkUnclean(why); r.lost.Load() == nil {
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
func (r *Replica) MarkUnclean(why Doubt) error {
	r = r.lock()
	defer r.wunlock()
	if changed, err := r.confirm(); changed && err != nil {
		return err
	}
	return r.markUncleanLocked(why)
}

func (r *Replica) markUncleanLocked(why Doubt) error {
	if r.state != present || r.lost.Load() != nil {
		return nil
	}
	if r.volume.ReadOnly() { // the evidence for the doubt stays on the disk
		r.unclean, r.incomplete, r.doubt = true, true, r.doubt|why
		return nil
	}
	if err := r.open(); err != nil {
		return r.loseUnlessShortage(err)
	}
	r.unclean, r.incomplete = true, true
	r.doubt |= why
	if err := r.writeFooter(r.flags | r.uncleanFlags()); err != nil {
		return r.loseUnlessShortage(err)
	}
	return r.syncFooter()
}

// uncleanFlags returns the footer flags of an incomplete replica. Until the superblock allows
// them, only this process remembers that it is a copy. Needs mu.
func (r *Replica) uncleanFlags() uint32 {
	if r.doubt.isCopy() && r.set.identity.AllowsCopyFlags(r.volume.Dir) {
		return chunkfile.FlagUnclean | uint32(r.doubt&chunkfile.FlagsOfCopy)
	}
	return chunkfile.FlagUnclean
}
