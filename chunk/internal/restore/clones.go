package restore

import (
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A restored master does not know the chunks that were cloned since the backup either. The inventory
// states their tags, and the master gives those that it needs new ids.

// tagOf reads the tag of a replica that is in service or among aside. One on a failed disk has none.
func (c *Reconciler) tagOf(id proto.ChunkID, aside map[proto.ChunkID]replica.Quarantined) (clonetag.Tag, error) {
	if q, ok := aside[id]; ok {
		return q.Tag, nil
	}
	tag, err := c.replicas.Find(id).Tag()
	if !datadir.IsShortage(err) {
		err = nil
	}
	return tag, err
}

// renameClones gives replicas their new ids without copying them. The name and the footer of a file
// cannot change at once, so the file is in quarantine meanwhile, where only its footer counts. An
// interrupted step finds it there under either id.
func (c *Reconciler) renameClones(renamings []*pb.CloneRenaming, volumes []*replica.Volume, cmd *pb.Reconciliation) error {
	if len(renamings) == 0 {
		return nil
	}
	epoch := cmd.Mark.GetEpoch()
	chosen := map[proto.ChunkID]replica.Location{} // by new id; two restores may have left two files
	for _, renaming := range renamings {
		from, to := proto.ChunkID(renaming.From), proto.ChunkID(renaming.To)
		r := c.replicas.FindConfirmed(from)
		if r == nil {
			continue
		}
		at := r.Locate()
		newest := max(chosen[to].Version, proto.Version(c.replicas.State(to).GetVersion()))
		usable := at.Present && !r.IsLost() && at.Volume.Writable() == nil && at.Version > newest
		if err := c.quarantine(from, cmd); err != nil {
			return err
		}
		if usable {
			if err := c.quarantine(to, cmd); err != nil {
				return err
			}
			chosen[to] = at
		}
	}
	for _, vol := range volumes {
		if err := vol.SyncQuarantine(); err != nil {
			return err
		}
	}
	for id, at := range chosen {
		q := replica.Quarantined{Folder: at.Volume, Path: at.Volume.QuarantinePath(at.Path, epoch)}
		if err := c.replicas.ReinstateAs(id, q); err != nil {
			return err
		}
	}
	return nil
}
