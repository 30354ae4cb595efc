package meta

import (
	"context"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto/pb"
)

// The calls of chunkservers and operators.

// RegisterDataNode admits a chunkserver. A new one gets its id from the log and keeps it.
func (m *Master) RegisterDataNode(ctx context.Context, req *pb.RegisterDataNodeRequest) (*pb.RegisterDataNodeReply, error) {
	return m.datanodes.Register(ctx, req)
}

type heartbeatStream = grpc.BidiStreamingServer[pb.HeartbeatRequest, pb.NodeCommand]

// Heartbeat receives a chunkserver's heartbeats and sends it commands.
func (m *Master) Heartbeat(stream heartbeatStream) error { return m.datanodes.Heartbeat(stream) }

// BlockReport compares what a chunkserver holds with what the master knows.
func (m *Master) BlockReport(_ context.Context, req *pb.BlockReportRequest) (*pb.BlockReportReply, error) {
	return m.datanodes.BlockReport(req)
}

// Status describes the cluster. It is answered in every condition.
func (m *Master) Status(context.Context, *pb.StatusRequest) (*pb.StatusReply, error) {
	reply := m.admin.Status(m.tasks.Context())
	reply.Version, reply.Refused, reply.StaleDirectory = m.cfg.Version, m.datanodes.Rejected(), m.freshness.StaleReason()
	m.store.Read(func(st *state.State) { reply.Sessions = m.sessions.Status(st) })
	m.levels.AddStatus(reply)
	leases := m.leases.Stats()
	reply.Leases, reply.Claims, reply.Recalls = uint64(leases.Held), uint64(leases.Waiting), leases.Recalls
	if address := m.address.Load(); address != nil {
		reply.Address = *address
	}
	return reply, nil
}

// Operate begins or ends a decommission, maintenance or rebalance, or raises the feature level.
func (m *Master) Operate(_ context.Context, req *pb.OperateRequest) (*pb.OperateReply, error) {
	if req.FeatureLevel != 0 {
		return &pb.OperateReply{}, m.levels.Raise(req)
	}
	return m.admin.Operate(m.tasks.Context(), req)
}

type fsckStream = grpc.ServerStreamingServer[pb.FsckFinding]

// Fsck checks the namespace and the replicas. It sends the findings and then a summary.
func (m *Master) Fsck(req *pb.FsckRequest, stream fsckStream) error {
	return m.admin.Fsck(stream.Context(), req.Repair, stream.Send)
}
