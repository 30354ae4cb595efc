package auth

import (
	"context"
	"errors"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// DialFunc opens a connection. Nil stands for TCP.
type DialFunc = func(ctx context.Context, address string) (net.Conn, error)

// transport adapts a client's handshake to gRPC.
type transport struct {
	handshake func(ctx context.Context, address string, conn net.Conn) (net.Conn, error)
}

type transportInfo struct{}

func (transportInfo) AuthType() string { return uriScheme }

func (t transport) ClientHandshake(ctx context.Context, address string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, err := t.handshake(ctx, address, raw)
	return conn, transportInfo{}, err
}

func (transport) ServerHandshake(net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.ErrUnsupported
}

func (transport) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: uriScheme}
}
func (t transport) Clone() credentials.TransportCredentials { return t }
func (transport) OverrideServerName(string) error           { return nil }

// DialOption secures gRPC connections to masters, whatever dialer makes them. They are plaintext
// only while there are no credentials, and are closed when they are outdated.
func (s *Source) DialOption() grpc.DialOption { return s.PeerDialOption(nil) }

// PeerDialOption is DialOption for a master, which knows the keys of the others. It connects to one
// whose certificate is outdated too, because that may know no live master at which to renew it.
func (s *Source) PeerDialOption(known func(Peer) bool) grpc.DialOption {
	return grpc.WithTransportCredentials(transport{func(ctx context.Context, address string, raw net.Conn) (net.Conn, error) {
		return s.connectMaster(ctx, address, raw, known)
	}})
}

func (s *Source) handshakeMaster(ctx context.Context, _ string, conn net.Conn) (net.Conn, error) {
	return s.Handshake(ctx, conn, RoleMaster)
}

// masterConn is a connection that its Source may close.
type masterConn struct {
	net.Conn
	source  *Source
	ca      uint32 // of the certificate that was presented; 0: none
	expired bool   // it was only good for a renewal
}

func (c *masterConn) Close() error {
	c.source.mu.Lock()
	delete(c.source.conns, c)
	c.source.mu.Unlock()
	return c.Conn.Close()
}

func (s *Source) connectMaster(ctx context.Context, address string, raw net.Conn, known func(Peer) bool) (_ net.Conn, err error) {
	changed := s.Changed()
	secured, _ := raw.(*Conn)
	if secured == nil && !s.usePlaintext(address) {
		if secured, err = s.handshake(ctx, raw, RoleMaster, known); err != nil {
			s.handshakeFailed(address, err)
			return nil, err
		}
	}
	conn := &masterConn{Conn: raw, source: s}
	if secured != nil {
		conn.Conn, conn.ca, conn.expired = secured, secured.own.CA, secured.own.checkTime(time.Now()) != ""
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.Credentials(); c != nil && s.changed != changed && (conn.ca != c.Peer.CA || conn.expired) {
		raw.Close()
		return nil, errors.New("the credentials changed during the handshake")
	}
	s.conns[conn] = struct{}{}
	return conn, nil
}

// mayFallBack reports whether this is a master whose peers may not have joined yet. It needs mu.
func (s *Source) mayFallBack() bool {
	c := s.Credentials()
	return c != nil && c.Peer.Role == RoleMaster && s.phase() <= pb.SecurityPhase_PHASE_SERVERS
}

// handshakeFailed arranges the fallback, or logs why the master was refused: gRPC redials by itself,
// so callers that wait for a connection never see the error.
func (s *Source) handshakeFailed(address string, err error) {
	s.mu.Lock()
	fallsBack := s.mayFallBack()
	if fallsBack {
		s.openNext[address] = true
	}
	s.mu.Unlock()
	if kind := proto.KindOf(err); !fallsBack && (kind == proto.WrongCluster || kind == proto.Invalid) {
		s.warn.Do(func() { s.opts.Log.Warn("refusing to connect to a master", "address", address, "error", err) })
	}
}

func (s *Source) usePlaintext(address string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer delete(s.openNext, address)
	return s.Credentials() == nil || s.openNext[address] && s.mayFallBack()
}

// callMaster makes one call on a connection of its own.
func callMaster(ctx context.Context, address string, connect DialFunc, timeout time.Duration, t transport, call func(context.Context, *grpc.ClientConn) error) error {
	if connect == nil {
		connect = dial.TCP
	}
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(t), grpc.WithNoProxy(),
		grpc.WithContextDialer(connect), proto.ClientCodec())
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return proto.FromStatus(call(ctx, conn))
}
