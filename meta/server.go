package meta

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/distrifs/distrifs/meta/internal/freshness"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Limits of the gRPC server.
const (
	maxMessage   = 16 << 20        // bytes received: a bucket of a block report is the largest
	maxStreams   = 1 << 14         // calls under way on one connection
	pingAfter    = 4 * time.Second // with pingTimeout, how long a silent connection lasts
	pingTimeout  = 10 * time.Second
	minPingEvery = time.Second // by clients; more often is abuse
)

func newServer(m *Master) *grpc.Server {
	server := grpc.NewServer(
		grpc.MaxRecvMsgSize(maxMessage),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.StaticStreamWindowSize(proto.StreamWindow),
		grpc.StaticConnWindowSize(proto.ConnectionWindow),
		grpc.ConnectionTimeout(pingTimeout),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: pingAfter, Timeout: pingTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: minPingEvery, PermitWithoutStream: true}),
		grpc.ChainUnaryInterceptor(unaryErrors, m.guardCall, m.withholdLocations),
		grpc.ChainStreamInterceptor(streamErrors, m.guardStream),
	)
	pb.RegisterMasterServer(server, m)
	pb.RegisterRecoveryServer(server, recoveryServer{master: m})
	pb.RegisterDataNodesServer(server, m)
	return server
}

// The interceptors put the errors of handlers into their wire form.

func unaryErrors(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	reply, err := handle(ctx, req)
	if err != nil {
		return nil, proto.ToStatus(err)
	}
	return reply, nil
}

func streamErrors(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	return proto.ToStatus(handle(srv, stream))
}

// guardCall holds calls while the master is waiting and rejects them if it is stale.
func (m *Master) guardCall(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	switch req.(type) {
	case *pb.StatusRequest, *pb.RegisterDataNodeRequest:
		return handle(ctx, req)
	}
	err := m.freshness.Await(ctx)
	if err == nil {
		return handle(ctx, req)
	}
	// A client that this master has welcomed cannot continue with another directory: fail it now.
	call, ok := req.(interface{ GetCaller() *pb.Caller })
	reason := m.freshness.StaleReason()
	if reason != "" && ok && m.sessions.IsWelcomed(proto.SessionID(call.GetCaller().GetSession())) {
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
	fresh *freshness.Guard
}

func (s guardedStream) RecvMsg(message any) error {
	if err := s.ServerStream.RecvMsg(message); err != nil {
		return err
	}
	return s.fresh.Await(s.Context())
}
