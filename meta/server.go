package meta

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Limits of the gRPC server.
const (
	maxMessage   = 32 << 20 // bytes received: a Hello at the limits of a session is the largest
	maxHeaders   = 64 << 10
	maxStreams   = 1 << 14         // concurrent calls on one connection
	pingAfter    = 4 * time.Second // with pingTimeout, how long a silent connection lasts
	pingTimeout  = 10 * time.Second
	minPingEvery = time.Second // clients that ping more often are disconnected
)

func newServer(m *Master, d door, peers pb.PeersServer) *grpc.Server {
	server := grpc.NewServer(m.metrics.serverOptions(
		grpc.Creds(d),
		grpc.MaxRecvMsgSize(maxMessage),
		grpc.MaxHeaderListSize(maxHeaders),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.StaticStreamWindowSize(proto.StreamWindow),
		grpc.StaticConnWindowSize(proto.ConnectionWindow),
		grpc.ConnectionTimeout(pingTimeout),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: pingAfter, Timeout: pingTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: minPingEvery, PermitWithoutStream: true}),
		grpc.ChainUnaryInterceptor(unaryErrors, m.authorizeUnary),
		grpc.ChainStreamInterceptor(streamErrors, m.authorizeStream),
	)...)
	pb.RegisterMasterServer(server, m)
	pb.RegisterRecoveryServer(server, recoveryServer{master: m})
	pb.RegisterBackupsServer(server, backupServer{master: m})
	pb.RegisterPoliciesServer(server, policyServer{master: m})
	pb.RegisterDataNodesServer(server, m)
	pb.RegisterMastersServer(server, mastersServer{master: m})
	pb.RegisterMonitorServer(server, monitorServer{master: m})
	pb.RegisterEnrollmentServer(server, enrollmentServer{master: m})
	pb.RegisterSecurityServer(server, securityServer{master: m})
	pb.RegisterHandoverServer(server, handoverServer{master: m})
	pb.RegisterPeersServer(server, peers)
	return server
}

// The interceptors convert the errors of handlers to their wire form.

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
