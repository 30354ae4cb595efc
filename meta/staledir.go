package meta

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A master started from a stale copy of its directory would reissue ids that are in use and mix
// up files (G1, G10). Only its peers can tell. This file compares what they know with the log
// and enforces the verdict in freshness.go.

// chunkserverWait bounds how long a start waits for absent chunkservers. It covers several
// reconnection attempts; one that arrives later is still checked.
const chunkserverWait = time.Second

func (m *Master) limitChunkserverWait(ctx context.Context) {
	select {
	case <-m.freshness.ready:
	case <-ctx.Done():
	case <-time.After(min(chunkserverWait, m.cfg.DeadAfter/2, m.cfg.SessionTimeout/2)):
		m.freshness.stopWaiting()
	}
}

func (m *Master) markStale(peer, evidence string) {
	reason := fmt.Sprintf("this master was started with an older copy of its directory (%s %s): "+
		"stop it and start it with the newest. If that is lost, stop all mounts and start with "+
		"--accept-stale-dir %d to give up all later changes", peer, evidence, m.cluster.Epoch)
	if m.freshness.markStale(reason) {
		m.log.Error("refusing to serve", "dir", m.cfg.Dir, "reason", reason)
	}
}

// checkPosition marks the directory stale if a peer has seen a record that is missing from a
// known epoch. It returns false if the epoch is unknown: then either side may be the stale one.
func (m *Master) checkPosition(peer string, epoch, index uint64) bool {
	if epoch == 0 || m.abandonedEpoch(epoch) {
		return true
	}
	if !m.remembers(epoch) {
		return false
	}
	if end := m.history.end(proto.Epoch(epoch), m.logIndex()); index > end {
		m.markStale(peer, fmt.Sprintf("has seen log record %d, the copy ends at %d", index, end))
	}
	return true
}

const unknownEpoch = "has seen a master start that this directory does not record"

// checkChunkserverHistory weighs what a registering chunkserver knows and waits for the verdict.
func (m *Master) checkChunkserverHistory(ctx context.Context, req *pb.RegisterDataNodeRequest) error {
	if req.Cluster != m.cluster.Cluster.String() {
		return m.freshness.await(ctx) // new or foreign: it knows nothing of this log
	}
	peer := fmt.Sprintf("chunkserver %d", req.Node)
	known := m.checkPosition(peer, req.Position.GetEpoch(), req.Position.GetIndex()) &&
		m.checkPosition(peer, req.Epoch, 0)
	switch confirmed := m.freshness.isConfirmed(); {
	case !known && confirmed:
		return proto.E(proto.WrongCluster, "register chunkserver", req.Address,
			"it "+unknownEpoch+": one of the two masters used an older copy")
	case !known:
		m.markStale(peer, unknownEpoch)
	case !confirmed && !m.abandonedEpoch(newestEpoch(req)):
		// The position may lag behind the replicas: after a power cut, or right after an upgrade.
		for _, id := range req.NewestChunks {
			if chunk := proto.ChunkID(id); m.fate(chunk) == state.NeverIssued {
				m.markStale(peer, fmt.Sprintf("holds chunk %v, which the copy never issued", chunk))
				break
			}
		}
	}
	m.freshness.agree(proto.NodeID(req.Node))
	return m.freshness.await(ctx)
}

func newestEpoch(req *pb.RegisterDataNodeRequest) uint64 {
	return max(req.Epoch, req.Position.GetEpoch())
}

// epochToStore is the epoch for a registration reply. A chunkserver that has stored this master's
// epoch is refused by every other copy of the directory, so it keeps its own until confirmation.
func (m *Master) epochToStore(req *pb.RegisterDataNodeRequest) uint64 {
	if req.Epoch != 0 && !m.freshness.isConfirmed() {
		return req.Epoch
	}
	return uint64(m.cluster.Epoch)
}

// checkClientHistory weighs what a client knows. An unknown epoch only disqualifies the client,
// because a stale master opens sessions too: 'distrifs status' needs one.
func (m *Master) checkClientHistory(hello *pb.Hello) error {
	refuse := func(detail string) error {
		return proto.E(proto.WrongCluster, "open session", hello.Client, detail)
	}
	switch {
	case m.abandonedEpoch(hello.Epoch):
		return refuse("the master has accepted an older copy of its directory since: mount again")
	case !m.checkPosition("a client", hello.Epoch, hello.LogIndex):
		return refuse("the client " + unknownEpoch +
			": if this is an older copy, start the master with the newest; otherwise mount again")
	case hello.Epoch != 0 && m.freshness.staleReason() != "":
		return refuse(m.freshness.staleReason())
	}
	return nil
}

// confirmByUse runs in Apply. It lets a cluster that has lost half of its chunkservers go on.
func (m *Master) confirmByUse(c state.Command, r *state.Result) {
	if len(r.Chunks) > 0 && state.SessionOf(c) != 0 {
		m.freshness.confirm()
	}
	if c, ok := c.(*state.Operate); ok && r.Kind == proto.OK && c.Move == state.Decommission && c.On {
		m.freshness.agree(c.Node)
	}
}

// guardCall holds calls while the master is waiting and rejects them if it is stale.
func (m *Master) guardCall(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	switch req.(type) {
	case *pb.StatusRequest, *pb.RegisterDataNodeRequest:
		return handle(ctx, req)
	}
	err := m.freshness.await(ctx)
	if err == nil {
		return handle(ctx, req)
	}
	// A client that this master has welcomed cannot continue with another directory: fail it now.
	call, ok := req.(interface{ GetCaller() *pb.Caller })
	reason := m.freshness.staleReason()
	if reason != "" && ok && m.levels.ofSession(proto.SessionID(call.GetCaller().GetSession())) != nil {
		err = proto.E(proto.WrongCluster, "", "", reason)
	}
	return nil, err
}

// guardStream is guardCall for each message of a stream.
func (m *Master) guardStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	if info.FullMethod == pb.Master_Session_FullMethodName {
		return handle(srv, stream)
	}
	return handle(srv, guardedStream{stream, m.freshness})
}

type guardedStream struct {
	grpc.ServerStream
	fresh *freshness
}

func (s guardedStream) RecvMsg(message any) error {
	if err := s.ServerStream.RecvMsg(message); err != nil {
		return err
	}
	return s.fresh.await(s.Context())
}
