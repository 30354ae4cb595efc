package auth

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// Conn is a TLS connection. Its Close does no I/O: both protocols frame their messages, so they need
// no close_notify, and sending it could block.
type Conn struct {
	net.Conn
	Peer Peer // zero at a Gate that has refused the peer

	wire *wire
	own  Peer // that was presented
}

// NetConn returns the socket.
func (c *Conn) NetConn() net.Conn { return c.wire.Conn }

// Close closes the socket.
func (c *Conn) Close() error { return c.wire.Conn.Close() }

// Seal appends the TLS records for p to dst, for the caller to send through NetConn in order. It
// has one caller at a time, and Write must not be used afterwards.
func (c *Conn) Seal(dst, p []byte) ([]byte, error) {
	w := c.wire
	w.mu.Lock()
	w.held, w.diverted, w.sealing = append(dst, w.held...), true, true
	w.mu.Unlock()
	_, err := c.Conn.Write(p)
	w.mu.Lock()
	defer w.mu.Unlock()
	dst, w.held, w.sealing = w.held, nil, false
	return dst, err
}

// maxHeld bounds the records that TLS writes by itself between two calls of Seal.
const maxHeld = 16 << 10

// wire is the socket as TLS sees it.
type wire struct {
	net.Conn

	mu       sync.Mutex
	diverted bool // writes go to held
	sealing  bool
	held     []byte
}

func (w *wire) Write(p []byte) (int, error) {
	w.mu.Lock()
	if !w.diverted {
		w.mu.Unlock()
		return w.Conn.Write(p)
	}
	defer w.mu.Unlock()
	if !w.sealing && len(w.held) > maxHeld {
		return 0, errors.New("too many TLS key updates")
	}
	w.held = append(w.held, p...)
	return len(p), nil
}

func baseConfig() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{"h2"},
		SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
	}
}

// handshakeClient runs TLS with an optional certificate. verify replaces the standard verification,
// which is by host name; it runs before the client has sent anything about itself.
func handshakeClient(ctx context.Context, raw net.Conn, own *Credentials, verify func(Peer, []*x509.Certificate) error) (*Conn, error) {
	c, config := &Conn{wire: &wire{Conn: raw}}, baseConfig()
	config.InsecureSkipVerify = true
	config.VerifyConnection = func(state tls.ConnectionState) (err error) {
		if c.Peer, err = peerOf(state.PeerCertificates[0]); err != nil {
			return proto.E(proto.WrongCluster, "", "", "the server's certificate is not one of DistriFS; check the address")
		}
		return verify(c.Peer, state.PeerCertificates)
	}
	if own != nil {
		c.own = own.Peer
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own.tls(), nil }
	}
	session := tls.Client(c.wire, config)
	c.Conn = session
	if err := session.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, err
	}
	return c, nil
}

// SpeaksTLS reports whether a server has credentials, without verifying them. It closes conn.
func SpeaksTLS(ctx context.Context, conn net.Conn) bool {
	defer conn.Close()
	_, err := handshakeClient(ctx, conn, nil, func(Peer, []*x509.Certificate) error { return nil })
	return err == nil
}

func isPlaintext(err error) bool {
	_, ok := errors.AsType[tls.RecordHeaderError](err)
	return ok
}

// checkServer makes the checks that follow once a server's CA is known to be the right one.
func checkServer(server Peer, role Role) error {
	now := time.Now()
	if server.Role != role {
		return proto.E(proto.WrongCluster, "", "", fmt.Sprintf("the server is a %s, not a %s; check the address", server.Role, role))
	}
	if why := server.checkTime(now); why != "" {
		return proto.E(proto.Invalid, "", "", fmt.Sprintf(
			"the %s's certificate %s, and this machine's clock says %s; synchronize the clocks", role, why, timeText(now)))
	}
	return nil
}

// Handshake runs the client side of TLS with a server of the given role. It closes conn on failure.
// WrongCluster means that the server is not of the credentials' cluster, and Invalid that a clock is
// wrong. Whether the server accepts the credentials shows only in its replies.
func (s *Source) Handshake(ctx context.Context, conn net.Conn, role Role) (*Conn, error) {
	return s.handshake(ctx, conn, role, nil)
}

// handshake also accepts a server that is known by its key, whatever the CA and the dates of its
// certificate. known may be nil.
func (s *Source) handshake(ctx context.Context, conn net.Conn, role Role, known func(Peer) bool) (*Conn, error) {
	own := s.Credentials()
	if own == nil {
		conn.Close()
		return nil, proto.E(proto.Unauthenticated, "", "", "this process has no credentials")
	}
	wrong := func(format string, args ...any) error {
		return proto.E(proto.WrongCluster, "", "", fmt.Sprintf("the credentials in %s are for cluster %v, ", own.Path, own.Peer.Cluster)+fmt.Sprintf(format, args...))
	}
	var signed bool
	c, err := handshakeClient(ctx, conn, own, func(server Peer, chain []*x509.Certificate) error {
		switch signed = signedBy(chain, own.roots); {
		case server.Cluster != own.Peer.Cluster:
			return wrong("but this %s belongs to cluster %v; check the address and --credentials", server.Role, server.Cluster)
		case known != nil && server.Role == role && known(server):
			return nil
		case !signed:
			return wrong("but do not know the CA of this %s; if the cluster has new keys, join again with --force", server.Role)
		}
		return checkServer(server, role)
	})
	if isPlaintext(err) {
		return nil, wrong("but this %s is open and does not speak TLS; check the address, or use --credentials none", role)
	}
	if err == nil && signed && role == RoleMaster && c.Peer.CA > own.Peer.CA {
		s.mu.Lock()
		s.seenCA = max(s.seenCA, c.Peer.CA)
		s.mu.Unlock()
		syncx.Notify(s.wake)
	}
	return c, err
}
