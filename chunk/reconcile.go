package chunk

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// reconcile quarantines the replicas that a master does not expect here after an operator has
// accepted a stale directory: it will issue their ids again. The error is never nil, because
// the chunkserver must register again.
func (a *agent) reconcile(ctx context.Context, nodes pb.DataNodesClient, request *pb.RegisterDataNodeRequest, position *pb.LogPosition) error {
	retry := func(detail string) error { return proto.E(proto.Unavailable, "register with", a.master, detail) }
	if a.store.membership.Load() == nil {
		return retry("the master asked a new chunkserver to reconcile its replicas")
	}
	var ids []uint64
	for _, r := range a.store.replicas(func(proto.ChunkID) bool { return true }) {
		ids = append(ids, uint64(r.id))
	}
	for request.Reconcile = range slices.Chunk(ids, maxReported) {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		reply, err := nodes.RegisterDataNode(call, request)
		cancel()
		if err != nil {
			return proto.FromStatus(err)
		}
		if reply.Reconciliation.GetPosition().GetEpoch() != position.GetEpoch() {
			return retry("the master restarted during reconciliation")
		}
		for _, id := range reply.Reconciliation.GetQuarantine() {
			if err := a.store.quarantine(proto.ChunkID(id), position.GetEpoch()); err != nil {
				return err
			}
			a.forget(a.store.membership.Load().cluster.ChunkUUID(proto.ChunkID(id)))
		}
	}
	a.store.position.advance(position.GetEpoch(), position.GetIndex())
	return retry("replicas were reconciled with the master's accepted stale directory; registering again")
}

// quarantine durably moves a replica's file out of service. The epoch makes its name unique.
func (s *Store) quarantine(id proto.ChunkID, epoch uint64) error {
	r := s.find(id)
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state != whole {
		return nil
	}
	f := r.folder
	to := filepath.Join(f.path, quarantineDir, fmt.Sprintf("%s.%d", filepath.Base(r.path()), epoch))
	err := f.fs.Rename(r.path(), to)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = errors.Join(f.fs.SyncDir(filepath.Dir(to)), f.fs.SyncDir(f.dirOf(id)))
	}
	if err != nil {
		return f.failed("quarantine", r.path(), err)
	}
	f.log.Warn("quarantined a replica that the master's accepted directory does not know", "chunk", id, "file", to)
	s.drop(r)
	return nil
}
