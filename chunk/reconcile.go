package chunk

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/wordfile"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The file "restored" says that a data directory holds only replicas that the master knows since its
// latest restore from a backup. It is a wordfile of three words: the first 8 bytes of the cluster
// id, the restore's epoch, and the lowest generation of the ids issued since.
//
// Each directory has its own, because a disk may be absent during a restore. If the file is lost,
// the directory is reconciled again.
const (
	markName  = "restored"
	markMagic = "DFSRSTR1"
	markWidth = 3
)

type restoreMark struct{ epoch, generation uint64 }

func (m restoreMark) encode(cluster proto.ClusterID) []byte {
	return wordfile.Encode(markMagic, clusterWord(cluster), m.epoch, m.generation)
}

func (f *folder) restoreMark() restoreMark {
	if mark := f.mark.Load(); mark != nil {
		return *mark
	}
	return restoreMark{}
}

// loadMarks reads each directory's mark and counts its quarantined files.
func (s *Store) loadMarks() {
	m := s.membership.Load()
	for _, f := range s.folders {
		f.countQuarantined()
		var records [][]uint64
		data, err := disk.ReadFile(f.fs, filepath.Join(f.path, markName), wordfile.Size(markMagic, markWidth))
		if err == nil {
			records, err = wordfile.Decode(markMagic, markWidth, data)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			f.log.Warn("ignoring the unreadable restore mark", "error", err)
		}
		if m != nil && len(records) == 1 && records[0][0] == clusterWord(m.cluster) {
			f.mark.Store(&restoreMark{records[0][1], records[0][2]})
		}
	}
	if mark := s.restoreMark(); proto.Epoch(mark.Epoch).FencesWriters(time.Now()) {
		s.fenceInherited(mark)
	}
}

// fenceInherited has the replicas from before a restore refuse writes at their current versions,
// which clients of the lost master may know. Raising every version instead would take a sync per
// replica. The fence is not stored, so a restart repeats it and costs a writer one chain change.
func (s *Store) fenceInherited(mark *pb.RestoreMark) {
	for _, r := range s.replicas(func(id proto.ChunkID) bool { return id.Generation() < mark.GetGeneration() }) {
		r.mu.Lock()
		r.inherited = true
		r.mu.Unlock()
	}
}

// restoreMark returns the oldest epoch and the highest generation. An empty directory needs no mark.
func (s *Store) restoreMark() *pb.RestoreMark {
	mark := &pb.RestoreMark{}
	for _, f := range s.folders {
		m := f.restoreMark()
		mark.Epoch, mark.Generation = max(mark.Epoch, m.epoch), max(mark.Generation, uint32(m.generation))
	}
	for _, f := range s.unmarked(mark.Epoch) {
		if slices.ContainsFunc(s.allReplicas(), func(r *replica) bool { return r.isIn(f) }) {
			mark.Epoch = min(mark.Epoch, f.restoreMark().epoch)
		}
	}
	return mark
}

func (s *Store) allReplicas() []*replica { return s.replicas(func(proto.ChunkID) bool { return true }) }

// unmarked lists the directories that were not reconciled with the restore of an epoch.
func (s *Store) unmarked(epoch uint64) []*folder {
	return slices.DeleteFunc(slices.Clone(s.folders), func(f *folder) bool { return f.restoreMark().epoch >= epoch })
}

// storeMark marks all directories. Where that fails, the next start reconciles again.
func (s *Store) storeMark(wire *pb.RestoreMark) {
	mark := restoreMark{wire.GetEpoch(), uint64(wire.GetGeneration())}
	for _, f := range s.unmarked(mark.epoch) {
		err := f.writable()
		if err == nil {
			err = f.overwrite(markName, mark.encode(s.membership.Load().cluster), true, true)
		}
		if err != nil {
			f.log.Warn("cannot store the restore mark", "error", err)
		}
		f.mark.Store(&mark)
	}
}

// reconcile takes one step that a restored master asks for. The error is never nil, because the
// chunkserver must register again.
func (a *agent) reconcile(ctx context.Context, nodes pb.DataNodesClient, request *pb.RegisterDataNodeRequest, order *pb.Reconciliation) error {
	retry := func(detail string) error {
		return proto.E(proto.Unavailable, "register with", a.master, "the master was restored from a backup: "+detail)
	}
	m := a.store.membership.Load()
	if m == nil || order.Step == pb.Reconciliation_WAIT {
		return retry("it is waiting for other chunkservers")
	}
	folders := a.store.unmarked(order.Mark.GetEpoch())
	aside := a.store.reinstatable(folders) // this backup may know what an older one did not
	rest := slices.Sorted(maps.Keys(aside))
	for _, r := range a.store.allReplicas() {
		if slices.ContainsFunc(folders, r.isIn) {
			rest = append(rest, r.id)
		}
	}
	var describe []uint64
	var renamings []*pb.ShardRenaming
	for last := false; !last; {
		page := &pb.Inventory{Step: order.Step, Epoch: order.Epoch}
		n := min(len(describe), maxDescribed)
		for _, id := range describe[:n] {
			page.Shards = append(page.Shards, a.store.describeShard(proto.ChunkID(id), aside))
		}
		describe, n = describe[n:], min(len(rest), maxReported)
		for _, id := range rest[:n] {
			if state := cmp.Or(aside[id].state, a.store.replicaState(id)); state != nil {
				page.Replicas = append(page.Replicas, state)
			}
		}
		rest = rest[n:]
		mayAsk := slices.ContainsFunc(page.Replicas, func(r *pb.ReplicaState) bool { return proto.Version(r.Version).OfShard() })
		last = len(rest)+len(describe) == 0 && !mayAsk
		request.Inventory, page.Last = page, last
		call, cancel := context.WithTimeout(ctx, callTimeout)
		reply, err := nodes.RegisterDataNode(call, request)
		cancel()
		if err != nil {
			return proto.FromStatus(err)
		}
		if answer := reply.Reconciliation; answer.GetEpoch() != order.Epoch || answer.GetStep() != order.Step {
			return retry("reconciliation starts over")
		}
		describe, renamings = append(describe, reply.Reconciliation.Describe...), append(renamings, reply.Reconciliation.Rename...)
		for _, number := range reply.Reconciliation.Quarantine {
			id := proto.ChunkID(number)
			delete(aside, id)
			if err := a.store.quarantine(id, order.Mark.GetEpoch(), order.Doubt); err != nil {
				return err
			}
			a.forget(m.cluster.ChunkUUID(id))
		}
	}
	if order.Step != pb.Reconciliation_QUARANTINE {
		return retry("the replicas were reported")
	}
	for id, q := range aside {
		if err := a.store.reinstate(id, q); err != nil {
			return err
		}
	}
	for _, renaming := range renamings {
		if err := a.store.renameShard(ctx, renaming, order.Mark.GetEpoch()); err != nil {
			return err
		}
		a.forget(m.cluster.ChunkUUID(proto.ChunkID(renaming.From)))
	}
	for _, f := range folders {
		err := f.syncQuarantine()
		if err == nil && order.Doubt {
			err = a.store.doubtAll(f)
		}
		if err != nil {
			return err
		}
	}
	a.store.storeMark(order.Mark)
	a.store.fenceInherited(order.Mark)
	return retry("the replicas were reconciled")
}
