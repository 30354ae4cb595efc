package restore

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Reconciler brings a store into agreement with a restored master.
type Reconciler struct {
	store    *store.Store
	replicas *replica.Set
	forget   func(chunk uuid.UUID)
}

// New returns a reconciler that calls forget after it has taken a replica out of service.
func New(s *store.Store, forget func(chunk uuid.UUID)) *Reconciler {
	return &Reconciler{store: s, replicas: s.Replicas(), forget: forget}
}

// PageSender sends one page of the inventory and returns the master's answer.
type PageSender func(page *pb.Inventory) (*pb.Reconciliation, error)

// Step takes one step that a restored master asks for, and describes the outcome for the log. The
// chunkserver must then register again.
func (c *Reconciler) Step(ctx context.Context, cmd *pb.Reconciliation, send PageSender) (outcome string, err error) {
	m := c.store.Identity().Membership()
	if m == nil || cmd.Step == pb.Reconciliation_WAIT {
		return "it is waiting for other chunkservers", nil
	}
	volumes := c.store.Unmarked(cmd.Mark.GetEpoch())
	for _, vol := range volumes {
		vol.SettleDisplaced() // or they would be missing from the inventory
	}
	aside := c.replicas.Reinstatable(volumes) // this backup may know what an older one did not
	rest := slices.Sorted(maps.Keys(aside))
	for _, r := range c.replicas.All() {
		if slices.ContainsFunc(volumes, func(vol *replica.Volume) bool { return vol.Holds(r) }) {
			rest = append(rest, r.ID())
		}
	}
	var describe []uint64
	var renamings []*pb.ShardRenaming
	var clones []*pb.CloneRenaming
	for last := false; !last; {
		page := &pb.Inventory{Step: cmd.Step, Epoch: cmd.Epoch}
		n := min(len(describe), maxDescribed)
		for _, id := range describe[:n] {
			found := c.describeShard(proto.ChunkID(id), aside)
			tag, err := c.tagOf(proto.ChunkID(id), aside)
			if err != nil {
				return "", err
			}
			found.Tag, page.Shards = tag.Wire(), append(page.Shards, found)
		}
		describe = describe[n:]
		if page.Replicas, rest, err = c.list(rest, aside); err != nil {
			return "", err
		}
		if cmd.Step == pb.Reconciliation_REPORT || cmd.Doubt { // else the report has stated them
			if err := c.addHistories(page, aside); err != nil {
				return "", err
			}
		}
		mayAsk := slices.ContainsFunc(page.Replicas, func(r *pb.ReplicaState) bool { return proto.Version(r.Version).OfShard() })
		last = len(rest)+len(describe) == 0 && !mayAsk
		page.Last = last
		answer, err := send(page)
		if err != nil {
			return "", err
		}
		if answer.GetEpoch() != cmd.Epoch || answer.GetStep() != cmd.Step {
			return "reconciliation starts over", nil
		}
		describe, renamings = append(describe, answer.Describe...), append(renamings, answer.Rename...)
		clones = append(clones, answer.RenameClones...)
		for _, number := range answer.Quarantine {
			id := proto.ChunkID(number)
			delete(aside, id)
			if err := c.quarantine(id, cmd); err != nil {
				return "", err
			}
		}
	}
	if cmd.Step != pb.Reconciliation_QUARANTINE {
		return "the replicas were reported", nil
	}
	for id, q := range aside {
		if err := c.replicas.Reinstate(id, q); err != nil {
			return "", err
		}
	}
	if err := c.renameClones(clones, volumes, cmd); err != nil {
		return "", err
	}
	for _, renaming := range renamings {
		if err := c.renameShard(ctx, renaming, cmd.Mark.GetEpoch()); err != nil {
			return "", err
		}
		c.forget(m.Cluster.ChunkUUID(proto.ChunkID(renaming.From)))
	}
	for _, vol := range volumes {
		err := vol.SyncQuarantine()
		if err == nil && cmd.Doubt {
			err = c.replicas.MarkAllUnclean(vol, replica.Unsynced)
		}
		if err != nil {
			return "", err
		}
	}
	c.store.SetRestoreMark(cmd.Mark)
	c.replicas.FenceInherited(cmd.Mark)
	return "the replicas were reconciled", nil
}

// list describes as many replicas as fit a page, and returns the ids that are left.
func (c *Reconciler) list(ids []proto.ChunkID, aside map[proto.ChunkID]replica.Quarantined) (page []*pb.ReplicaState, rest []proto.ChunkID, err error) {
	for ; len(ids) > 0 && len(page) < maxDescribed; ids = ids[1:] {
		state := cmp.Or(aside[ids[0]].State, c.replicas.State(ids[0]))
		if state == nil {
			continue
		}
		if page = append(page, state); proto.Version(state.Version).OfShard() {
			continue // the master asks for what it needs to know
		}
		tag, err := c.tagOf(ids[0], aside)
		if err != nil {
			return nil, nil, err
		}
		state.Tag, state.Quarantined = tag.Wire(), aside[ids[0]].State != nil
	}
	return page, ids, nil
}

func (c *Reconciler) quarantine(id proto.ChunkID, cmd *pb.Reconciliation) error {
	if err := c.replicas.Quarantine(id, cmd.Mark.GetEpoch(), cmd.Doubt); err != nil {
		return err
	}
	c.forget(c.store.Identity().ChunkUUID(id))
	return nil
}
