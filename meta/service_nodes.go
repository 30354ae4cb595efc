package meta

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/google/uuid"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/internal/freshness"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The service for chunkservers.

// RegisterDataNode takes a chunkserver in. A new one gets its id from the log, and
// keeps it however often it asks: the instance tells that it is the same.
func (m *Master) RegisterDataNode(ctx context.Context, req *pb.RegisterDataNodeRequest) (*pb.RegisterDataNodeReply, error) {
	reply, err := m.register(ctx, req)
	if err != nil && m.refused.note(req.Address, err, m.cfg.Now()) {
		m.log.Warn("a chunkserver is refused", "address", req.Address, "error", err)
	}
	return reply, err
}

func (m *Master) register(ctx context.Context, req *pb.RegisterDataNodeRequest) (*pb.RegisterDataNodeReply, error) {
	refuse := func(kind proto.Kind, detail string) error {
		return proto.E(kind, "register chunkserver", req.Address, detail)
	}
	instance, err := uuid.Parse(req.Instance)
	if err != nil || proto.Incarnation(req.Incarnation).Start() == 0 || req.Address == "" || len(req.Address) > state.MaxAddress {
		return nil, refuse(proto.Malformed, "an instance, an incarnation and an address are needed")
	}
	if err := m.freshness.CheckChunkserver(ctx, req); err != nil {
		return nil, err
	}
	if err := m.belongs(req, instance, refuse); err != nil {
		return nil, err
	}
	if err := m.levels.Check("register chunkserver", req.Address, req.Levels); err != nil {
		return nil, err
	}
	if m.freshness.MustReconcile(req) {
		return m.freshness.Reconcile(req)
	}
	if !m.admissions.begin(instance) {
		return nil, refuse(proto.Unavailable, "another registration of this chunkserver is under way")
	}
	defer m.admissions.end(instance)
	process := applicant{instance, req.Incarnation, req.Address}
	if err := m.checkAddress(ctx, process); err != nil {
		return nil, err
	}
	if err := m.checkIdentity(ctx, process); err != nil {
		return nil, err
	}
	if newest := m.newest(instance); !descendsFrom(req, newest) {
		why := refuse(proto.OldEpoch, "a later start of this chunkserver was registered: restart it if this lasts")
		if m.refused.note(req.Address, why, m.cfg.Now()) {
			m.log.Error("a chunkserver has come back with an older copy of its data folders: it is to doubt all they hold",
				"address", req.Address, "incarnation", req.Incarnation, "newest", newest)
		}
		return &pb.RegisterDataNodeReply{Newest: uint64(newest)}, nil
	}
	node, err := m.nodeID(req, instance)
	if err != nil {
		return nil, &proto.Error{Kind: proto.KindOf(err), Op: "register chunkserver", Subject: req.Address, Err: err}
	}
	who := registry.Identity{Node: node, Instance: req.Instance, Incarnation: req.Incarnation, Address: req.Address, Version: req.Version}
	if err := m.nodes.Register(who, req.Disks, req.Chunks); err != nil {
		return nil, err
	}
	m.refused.forget(req.Address)
	m.levels.SetNode(node, req.Levels)
	m.log.Info("chunkserver registered", "node", node, "address", req.Address, "incarnation", req.Incarnation, "chunks", req.Chunks)
	return &pb.RegisterDataNodeReply{
		Cluster: m.cluster.Cluster.String(), Node: uint32(node), Epoch: m.freshness.EpochToStore(req), FeatureLevel: uint32(m.store.FeatureLevel()),
		HeartbeatMs: uint32(m.cfg.Heartbeat.Milliseconds()), DeadAfterMs: uint32(m.cfg.DeadAfter.Milliseconds()), ReportMs: uint32(m.cfg.Report.Milliseconds()),
		ChunkSize: m.cluster.ChunkSize, Buckets: registry.Buckets,
	}, nil
}

// belongs checks that a chunkserver is this cluster's, or new and empty (G10, L15).
func (m *Master) belongs(req *pb.RegisterDataNodeRequest, instance uuid.UUID, refuse func(proto.Kind, string) error) error {
	cluster, err := proto.ParseClusterID(req.Cluster)
	switch {
	case err != nil:
		return err
	case cluster == (proto.ClusterID{}) && req.Chunks > 0:
		return refuse(proto.WrongCluster, "it holds chunks and does not know of which cluster; they are not taken over")
	case cluster != (proto.ClusterID{}) && cluster != m.cluster.Cluster:
		return refuse(proto.WrongCluster, fmt.Sprintf("it belongs to cluster %v and this master to %v: start the master of its cluster, with the folder of that, or point it there", cluster, m.cluster.Cluster))
	case req.Node == 0:
		return nil
	}
	known, ok := m.nodeInfo(proto.NodeID(req.Node))
	if !ok || known.Instance != instance {
		return refuse(proto.WrongCluster, fmt.Sprintf("chunkserver %d of this cluster is not this one", req.Node))
	}
	return nil
}

func (m *Master) nodeInfo(id proto.NodeID) (info state.NodeInfo, ok bool) {
	return m.findNode(func(n state.NodeInfo) bool { return n.ID == id })
}

func (m *Master) findNode(is func(state.NodeInfo) bool) (info state.NodeInfo, ok bool) {
	m.store.Read(func(st *state.State) {
		nodes := st.Nodes()
		if i := slices.IndexFunc(nodes, is); i >= 0 {
			info, ok = nodes[i], true
		}
	})
	return info, ok
}

// newest is the incarnation of an instance that registered last; 0: none is known.
func (m *Master) newest(instance uuid.UUID) proto.Incarnation {
	known, _ := m.instance(instance)
	return proto.Incarnation(known.Incarnation)
}

func (m *Master) instance(instance uuid.UUID) (info state.NodeInfo, ok bool) {
	return m.findNode(func(n state.NodeInfo) bool { return n.Instance == instance })
}

// nodeID finds the id of an instance, or has the log give it one, and has the log know of
// this start: only then can the next one be told from one with an older copy of the folders.
func (m *Master) nodeID(req *pb.RegisterDataNodeRequest, instance uuid.UUID) (proto.NodeID, error) {
	if known, ok := m.instance(instance); ok && known.Address == req.Address && known.Incarnation == req.Incarnation {
		return known.ID, nil
	}
	result, err := m.store.Propose(&state.RegisterNode{Instance: instance, Address: req.Address, Incarnation: req.Incarnation})
	return result.Node, err
}

type heartbeatStream = grpc.BidiStreamingServer[pb.HeartbeatRequest, pb.NodeCommand]

// Heartbeat serves the stream of a chunkserver.
func (m *Master) Heartbeat(stream heartbeatStream) error {
	requests, broken := wire.Receive(stream)
	var first *pb.HeartbeatRequest
	select {
	case first = <-requests:
	case err := <-broken:
		return wire.EndOfStream(err)
	case <-m.stopping.Done():
		return wire.Stopping("heartbeat")
	}
	node := proto.NodeID(first.Node)
	connection, err := m.nodes.Connect(node, first.Incarnation)
	if err != nil {
		again := &pb.NodeCommand{Epoch: uint64(m.cluster.Epoch), Command: &pb.NodeCommand_Register{Register: &pb.RegisterAgain{}}}
		return stream.Send(again)
	}
	err = m.converse(stream, connection, first, requests, broken)
	if m.nodes.Disconnect(node, connection) && m.stopping.Err() == nil {
		m.tasks.Go(func(ctx context.Context) { m.buryIfGone(ctx, node, first.Incarnation) })
	}
	return err
}

// converse takes heartbeats in and sends commands until the stream ends.
func (m *Master) converse(stream heartbeatStream, connection *registry.Stream, request *pb.HeartbeatRequest, requests <-chan *pb.HeartbeatRequest, broken <-chan error) error {
	var logged atomic.Uint64
	announce, unsubscribe := m.freshness.Subscribe(freshness.AllChanges, m.levels.OfNode(proto.NodeID(request.Node)))
	defer unsubscribe()
	for {
		if request != nil {
			m.logIncarnation(request, &logged)
			if !m.heartbeat(connection, request) {
				m.log.Debug("an old heartbeat is ignored", "node", request.Node, "sequence", request.Sequence)
			}
			ack := &pb.NodeCommand{Epoch: uint64(m.cluster.Epoch), Command: &pb.NodeCommand_Acknowledge{Acknowledge: &pb.Acknowledge{TypicalLatencyUs: m.nodes.TypicalLatency()}}}
			if err := stream.Send(ack); err != nil {
				return err
			}
			request = nil
		}
		select {
		case request = <-requests:
		case <-announce:
			if err := m.announceToChunkserver(stream); err != nil {
				return err
			}
		case command := <-connection.Commands():
			if err := stream.Send(command); err != nil {
				return err
			}
		case err := <-broken:
			return wire.EndOfStream(err)
		case <-connection.Done():
			return proto.E(proto.Unavailable, "heartbeat", "", "the stream was replaced by a later one, or was silent for too long; register again")
		case <-m.stopping.Done():
			if announce != nil {
				_ = m.announceToChunkserver(stream) // the stream ends either way
			}
			return wire.Stopping("heartbeat")
		}
	}
}

func (m *Master) heartbeat(connection *registry.Stream, req *pb.HeartbeatRequest) (ok bool) {
	var homeless []registry.Stray
	m.store.Read(func(st *state.State) { homeless, ok = m.nodes.Heartbeat(connection, req, st) })
	m.homeless(homeless)
	if slices.ContainsFunc(req.Changed, func(s *pb.ReplicaState) bool { return s.Corrupt }) {
		m.wakeRepair() // L13
	}
	return ok
}

// Writers get their turn after so many replicas of a report, or buckets: one that lacks
// replicas is compared with all chunks that belong into it.
const (
	reportPiece   = 1 << 12
	reportBuckets = 4
)

// BlockReport compares what a chunkserver holds with what is known of it.
func (m *Master) BlockReport(_ context.Context, req *pb.BlockReportRequest) (*pb.BlockReportReply, error) {
	reply := &pb.BlockReportReply{}
	piece := &pb.BlockReportRequest{Node: req.Node, Incarnation: req.Incarnation, Sequence: req.Sequence, Digests: req.Digests}
	for rest := req.Buckets; ; {
		replicas := 0
		for len(rest) > 0 && replicas < reportPiece && len(piece.Buckets) < reportBuckets {
			replicas += len(rest[0].Replicas)
			piece.Buckets, rest = append(piece.Buckets, rest[0]), rest[1:]
		}
		var wanted []uint32
		var homeless []registry.Stray
		var err error
		m.store.Read(func(st *state.State) { wanted, homeless, err = m.nodes.Report(piece, st) })
		if err != nil {
			return nil, err
		}
		m.homeless(homeless)
		reply.Wanted = append(reply.Wanted, wanted...)
		if len(rest) == 0 {
			return reply, nil
		}
		piece.Digests, piece.Buckets = nil, nil
	}
}

// announceToChunkserver sends nothing before confirmation; see freshness.Guard.EpochToStore.
func (m *Master) announceToChunkserver(stream heartbeatStream) error {
	if !m.freshness.IsConfirmed() {
		return nil
	}
	return stream.Send(&pb.NodeCommand{Command: &pb.NodeCommand_Position{Position: m.freshness.Position()}})
}
