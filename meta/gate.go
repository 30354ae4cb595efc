package meta

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Peers that the gate refuses never reach the master's gRPC server. They get a second one, the
// lobby, which is small, knows only Enrollment, and answers every other call with the refusal.
const (
	lobbyMessage = 4 << 10
	lobbyStreams = 8
	lobbyAge     = 2 * time.Second // then the peer is asked to reconnect, and is judged again
	lobbyLimit   = 10 * time.Second
)

// gateCredentials are the transport credentials of both servers. They have the gate examine each
// connection, and pass the refused ones to the lobby.
type gateCredentials struct {
	gate  *auth.Gate
	lobby *handoff
}

// gatedConn is a connection with the gate's verdict on it.
type gatedConn struct {
	net.Conn
	entry *auth.Entry
	reads atomic.Uint64 // shows that the peer is still heard

	carried atomic.Int32 // calls in progress on its streams of calls
	held    int64        // bytes of its large requests; see callMemory
}

func (c *gatedConn) Read(p []byte) (int, error) {
	defer c.reads.Add(1)
	return c.Conn.Read(p)
}

func (*gatedConn) AuthType() string { return "distrifs" }

func (c *gatedConn) Close() error {
	c.entry.Leave()
	return c.Conn.Close()
}

// Write leaves the gate on failure, because gRPC closes only the socket if its greeting fails.
func (c *gatedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err != nil {
		c.entry.Leave()
	}
	return n, err
}

// connOf returns the connection of a call that came through gateCredentials.
func connOf(ctx context.Context) *gatedConn {
	p, _ := peer.FromContext(ctx)
	return p.AuthInfo.(*gatedConn)
}

func entryOf(ctx context.Context) *auth.Entry { return connOf(ctx).entry }

func (g gateCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if conn, inLobby := raw.(*gatedConn); inLobby {
		return conn, conn, nil
	}
	entry, err := g.gate.Examine(raw)
	if err != nil {
		return nil, nil, io.EOF // which gRPC does not log
	}
	conn := &gatedConn{Conn: entry.Conn, entry: entry}
	if entry.Refusal == nil {
		_ = raw.SetDeadline(time.Now().Add(pingTimeout)) // the gate has cleared gRPC's
		return conn, conn, nil
	}
	time.AfterFunc(lobbyLimit, func() { conn.Close() })
	g.lobby.put(conn)
	return nil, nil, credentials.ErrConnDispatched
}

func (gateCredentials) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.ErrUnsupported
}

func (gateCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "distrifs"}
}
func (g gateCredentials) Clone() credentials.TransportCredentials { return g }
func (gateCredentials) OverrideServerName(string) error           { return nil }

func newLobby(m *Master, creds gateCredentials, fromFormerMember func(grpc.ServerStream) bool) *grpc.Server {
	lobby := grpc.NewServer(
		grpc.Creds(creds),
		proto.ServerCodec(),
		grpc.MaxRecvMsgSize(lobbyMessage),
		grpc.MaxHeaderListSize(lobbyMessage),
		grpc.MaxConcurrentStreams(lobbyStreams),
		grpc.StaticStreamWindowSize(64<<10),
		grpc.ReadBufferSize(lobbyMessage),
		grpc.WriteBufferSize(lobbyMessage),
		grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionAge: lobbyAge}),
		grpc.ChainUnaryInterceptor(unaryErrors, func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
			reply, err := handle(ctx, req)
			if err != nil {
				return nil, err
			}
			return m.announce(ctx, reply), nil
		}),
		grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			entry := entryOf(stream.Context())
			method, _ := grpc.MethodFromServerStream(stream)
			m.audit.Refused(entry.Who(), method, entry.Refusal)
			// A master that has missed its removal must still learn of it, in order to stop.
			if method == pb.Peers_Exchange_FullMethodName && entry.Claimed != nil && m.security.IsRevoked(*entry.Claimed) && fromFormerMember(stream) {
				return proto.ToStatus(ErrRemoved)
			}
			return proto.ToStatus(entry.Refusal)
		}),
	)
	pb.RegisterEnrollmentServer(lobby, enrollmentServer{master: m})
	pb.RegisterSetupServer(lobby, setupServer{master: m})
	return lobby
}

// handoff is a listener for connections that were accepted elsewhere.
type handoff struct {
	conns   chan net.Conn
	closed  chan struct{}
	closing sync.Once
}

func newHandoff() *handoff { return &handoff{conns: make(chan net.Conn), closed: make(chan struct{})} }

func (h *handoff) put(conn net.Conn) {
	select {
	case h.conns <- conn:
	case <-h.closed:
		conn.Close()
	}
}

func (h *handoff) Accept() (net.Conn, error) {
	select {
	case conn := <-h.conns:
		return conn, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

func (h *handoff) Close() error {
	h.closing.Do(func() { close(h.closed) })
	return nil
}

func (*handoff) Addr() net.Addr { return &net.UnixAddr{Name: "lobby", Net: "unix"} }
