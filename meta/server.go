package meta

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/distrifs/distrifs/internal/callstream"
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

func newServer(m *Master, creds gateCredentials, peers pb.PeersServer) *grpc.Server {
	intercept := m.metrics.measured(m.checkUnary)
	streams := []grpc.StreamServerInterceptor{streamErrors, m.authorizeStream}
	if m.cfg.WrapStream != nil {
		streams = append(streams, m.cfg.WrapStream)
	}
	direct := grpc.NewServer(m.metrics.serverOptions(
		grpc.Creds(creds),
		proto.ServerCodec(),
		grpc.MaxRecvMsgSize(maxMessage),
		grpc.MaxHeaderListSize(maxHeaders),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.StaticStreamWindowSize(proto.StreamWindow),
		grpc.StaticConnWindowSize(proto.ConnectionWindow),
		grpc.ConnectionTimeout(pingTimeout),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: pingAfter, Timeout: pingTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: minPingEvery, PermitWithoutStream: true}),
		grpc.UnaryInterceptor(intercept),
		grpc.ChainStreamInterceptor(streams...),
	)...)
	calls := callstream.NewServer(callstream.Config{
		Intercept: intercept,
		Carries:   func(method string) bool { return slices.Equal(rpcs[method].roles, fileRoles) },
		Running:   func(ctx context.Context) *atomic.Int32 { return &connOf(ctx).carried },
		Stopping:  m.tasks.Done(),
	})
	server := registrar{m, []grpc.ServiceRegistrar{direct, calls}}
	pb.RegisterCallsServer(server, calls)
	pb.RegisterMasterServer(server, masterServer{Master: m})
	pb.RegisterBackupsServer(server, backupServer{master: m})
	pb.RegisterDataNodesServer(server, masterServer{Master: m})
	pb.RegisterMastersServer(server, mastersServer{master: m})
	pb.RegisterMonitorServer(server, monitorServer{master: m})
	pb.RegisterDiagnosisServer(server, diagnosisServer{master: m})
	pb.RegisterInquiriesServer(server, inquiryServer{master: m})
	pb.RegisterEnrollmentServer(server, enrollmentServer{master: m})
	pb.RegisterSetupServer(server, setupServer{master: m})
	pb.RegisterSecurityServer(server, securityServer{master: m})
	pb.RegisterHandoverServer(server, handoverServer{master: m})
	pb.RegisterPeersServer(server, peers)
	registerRows(server, direct.GetServiceInfo())
	return direct
}

// registerRows registers the services that have no hand-written server, from their rows.
func registerRows(server grpc.ServiceRegistrar, registered map[string]grpc.ServiceInfo) {
	services := map[string][]grpc.MethodDesc{}
	for method, row := range rpcs {
		service, name, _ := strings.Cut(method[1:], "/")
		if _, done := registered[service]; !done && row.call != ownServer {
			services[service] = append(services[service], grpc.MethodDesc{MethodName: name})
		}
	}
	for service, methods := range services {
		server.RegisterService(&grpc.ServiceDesc{ServiceName: service, Methods: methods}, nil)
	}
}

// handler adapts a call to a gRPC server that has an interceptor.
func (c *unaryCall) handler(m *Master, method string) grpc.MethodHandler {
	info := &grpc.UnaryServerInfo{Server: m, FullMethod: method}
	serve := func(ctx context.Context, req any) (any, error) { return c.serve(ctx, m, req) }
	return func(_ any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		req := c.newRequest()
		if err := decode(req); err != nil {
			return nil, err
		}
		return intercept(ctx, req, info, serve)
	}
}

// registrar registers each service with several servers. A method whose row has a call is served by
// that call.
type registrar struct {
	master  *Master
	servers []grpc.ServiceRegistrar
}

func (r registrar) RegisterService(generated *grpc.ServiceDesc, service any) {
	desc := *generated
	desc.Methods = slices.Clone(desc.Methods)
	for i, method := range desc.Methods {
		name := "/" + desc.ServiceName + "/" + method.MethodName
		if call := rpcs[name].call; call != ownServer {
			desc.Methods[i].Handler = call.handler(r.master, name)
		}
	}
	for _, server := range r.servers {
		server.RegisterService(&desc, service)
	}
}

// checkUnary surrounds every call, whether it is a unary RPC or a stream has carried it.
func (m *Master) checkUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if wrap := m.cfg.WrapUnary; wrap != nil {
		inner := handle
		handle = func(ctx context.Context, req any) (any, error) { return wrap(ctx, req, info, inner) }
	}
	return unaryErrors(ctx, req, info, func(ctx context.Context, req any) (any, error) {
		release, err := m.holdRequest(ctx, info.FullMethod, req)
		if err != nil {
			return nil, err
		}
		defer release()
		return m.authorizeUnary(ctx, req, info, handle)
	})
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
