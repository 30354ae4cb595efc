package auth

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// Limits of a Gate.
const (
	// HandshakeTimeout bounds a TLS handshake.
	HandshakeTimeout = 5 * time.Second
	// MaxPending bounds the connections that are not admitted, and MaxPendingPerHost those of one
	// address. The oldest makes room, so idle connections cannot lock others out.
	MaxPending        = 1024
	MaxPendingPerHost = 256
	// MaxPerIdentity is the default bound on the admitted connections of one identity.
	MaxPerIdentity = 4096
)

// GateConfig holds the dependencies of a Gate.
type GateConfig struct {
	Source *Source
	// Open reports whether peers without credentials are admitted.
	Open func() bool
	// Check refuses a peer that has a valid certificate. It may be nil.
	Check func(Peer) error
	// Audit may be nil.
	Audit *Audit
	// MaxConnections bounds the admitted connections; 0 means no limit.
	MaxConnections int
	// MaxPerIdentity replaces the constant, unless it is 0.
	MaxPerIdentity int
}

// Gate authenticates a server's incoming connections. It is safe for concurrent use.
type Gate struct {
	cfg GateConfig

	mu         sync.Mutex
	pending    []*Entry // oldest first
	admitted   map[*Entry]struct{}
	byIdentity map[uint64]int
	closed     bool
}

// Entry is a connection at a Gate.
type Entry struct {
	Conn net.Conn // a *Conn if it is encrypted
	Peer *Peer    // nil if it is plaintext or refused
	// Refusal says why Examine has not admitted the peer, as one line for its user.
	Refusal error
	// Claimed is what the peer's certificate says, even if refused. Only the key is proven.
	Claimed *Peer

	gate    *Gate
	raw     net.Conn
	host    string
	chain   []*x509.Certificate
	usesTLS bool
	// verified are the roots that chain was found to lead to. A Recheck of thousands of connections
	// would take a second if it verified the signatures again.
	verified atomic.Pointer[x509.CertPool]
}

// NewGate returns a Gate. Its owner calls Recheck when the Source or its own verdicts change.
func NewGate(cfg GateConfig) *Gate {
	if cfg.Check == nil {
		cfg.Check = func(Peer) error { return nil }
	}
	cfg.MaxPerIdentity = cmp.Or(cfg.MaxPerIdentity, MaxPerIdentity)
	return &Gate{cfg: cfg, admitted: map[*Entry]struct{}{}, byIdentity: map[uint64]int{}}
}

// Who describes the peer for the audit log.
func (e *Entry) Who() string {
	switch {
	case e.Peer != nil:
		return e.Peer.Name + "@" + e.host
	case e.Claimed != nil:
		return "unverified " + e.Claimed.Name + "@" + e.host
	}
	return "anonymous@" + e.host
}

// Host returns the peer's IP address, or LocalHost.
func (e *Entry) Host() string { return e.host }

// LocalHost is the host of a peer on a Unix socket.
const LocalHost = "local"

// Leave must be called when the connection has been closed. It may be repeated.
func (e *Entry) Leave() {
	e.gate.mu.Lock()
	defer e.gate.mu.Unlock()
	e.gate.remove(e)
}

// remove needs mu.
func (g *Gate) remove(e *Entry) {
	if _, ok := g.admitted[e]; !ok {
		g.pending = slices.DeleteFunc(g.pending, func(other *Entry) bool { return other == e })
		return
	}
	if delete(g.admitted, e); e.Peer != nil {
		if g.byIdentity[e.Peer.ID]--; g.byIdentity[e.Peer.ID] == 0 {
			delete(g.byIdentity, e.Peer.ID)
		}
	}
}

// Admit authenticates a connection, or closes it.
func (g *Gate) Admit(conn net.Conn) (*Entry, error) { return g.admitOrClose(g.Examine(conn)) }

// AdmitLocal is Admit for a unix socket, which stays in plaintext.
func (g *Gate) AdmitLocal(conn *net.UnixConn) (*Entry, error) {
	return g.admitOrClose(g.examine(conn, conn))
}

func (g *Gate) admitOrClose(e *Entry, err error) (*Entry, error) {
	if err != nil || e.Refusal == nil {
		return e, err
	}
	g.cfg.Audit.Refused(e.Who(), "connect", e.Refusal)
	e.raw.Close()
	e.Leave()
	return nil, e.Refusal
}

// Examine is Admit, except that it leaves a refused connection open, for the caller to explain the
// refusal and to close it soon.
func (g *Gate) Examine(conn net.Conn) (*Entry, error) { return g.examine(conn, nil) }

func (g *Gate) examine(conn net.Conn, local *net.UnixConn) (*Entry, error) {
	e := &Entry{Conn: conn, gate: g, raw: conn, host: hostOf(conn.RemoteAddr())}
	own := g.cfg.Source.Credentials()
	err := g.enter(e)
	if err == nil && own != nil {
		_ = conn.SetDeadline(time.Now().Add(HandshakeTimeout)) // if it is closed, the read fails
		err = e.handshake(own, local)
	}
	if err == nil {
		err = g.judge(e)
	}
	if secured, ok := e.Conn.(*Conn); ok && local != nil && err == nil && e.Refusal == nil {
		e.Conn, err = local, sendBinding(secured)
	}
	if err != nil {
		if _, refused := errors.AsType[*proto.Error](err); refused {
			g.cfg.Audit.Refused(e.Who(), "connect", err)
		}
		conn.Close()
		e.Leave()
		return nil, err
	}
	if own != nil {
		_ = conn.SetDeadline(time.Time{})
	}
	return e, nil
}

func hostOf(addr net.Addr) string {
	if addr == nil || addr.Network() == "unix" {
		return LocalHost
	}
	host, _, _ := net.SplitHostPort(addr.String())
	return cmp.Or(host, addr.String())
}

// enter makes room for a pending connection.
func (g *Gate) enter(e *Entry) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return net.ErrClosed
	}
	oldest, count := 0, 0
	for i, other := range slices.Backward(g.pending) {
		if other.host == e.host {
			oldest, count = i, count+1
		}
	}
	if count < MaxPendingPerHost {
		oldest = 0
	}
	if count >= MaxPendingPerHost || len(g.pending) >= MaxPending {
		g.pending[oldest].raw.Close()
		g.pending = slices.Delete(g.pending, oldest, oldest+1)
	}
	g.pending = append(g.pending, e)
	return nil
}

const recordHandshake = 22 // the first byte of TLS, and of neither of our protocols

// handshake runs TLS if the peer begins with it. Any certificate passes, so that a refusal can be
// explained afterwards.
func (e *Entry) handshake(own *Credentials, local *net.UnixConn) error {
	conn, first, err := peek(e.raw)
	if e.Conn = conn; err != nil || first != recordHandshake {
		return err
	}
	c, config := &Conn{wire: &wire{Conn: conn}, own: own.Peer}, baseConfig()
	config.ClientAuth, config.Certificates = tls.RequestClientCert, []tls.Certificate{*own.tls()}
	session := tls.Server(c.wire, config)
	if err := session.Handshake(); hungUp(err) {
		return err // not a refusal: a client abandons its other dials once one master answers
	} else if err != nil {
		return proto.E(proto.Unauthenticated, "", "", fmt.Sprintf("the TLS handshake failed: %.200v", err))
	}
	c.Conn, e.Conn, e.usesTLS = session, c, true
	e.chain = session.ConnectionState().PeerCertificates
	if len(e.chain) > 0 {
		if claimed, err := peerOf(e.chain[0]); err == nil {
			e.Claimed = &claimed
		}
	}
	if local != nil {
		return checkBinding(c, local)
	}
	return nil
}

func hungUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// ErrNoCredentials is the refusal of a peer that has presented no certificate. Clients recognize it
// by its detail, so the wording is part of the protocol.
var ErrNoCredentials = proto.E(proto.Unauthenticated, "", "",
	"this cluster is secure and no credentials were found for this program's role; pass --credentials DIR, or get some with 'distrifs join'")

// verdict refuses a peer for any reason but time. An Unavailable one is cured by a renewal.
func (g *Gate) verdict(e *Entry) error {
	own := g.cfg.Source.Credentials()
	switch {
	case !e.usesTLS && g.cfg.Open():
		return nil
	case e.Claimed == nil || own == nil:
		return ErrNoCredentials
	case e.Claimed.Cluster != own.Peer.Cluster:
		return proto.E(proto.WrongCluster, "", "", fmt.Sprintf("the credentials are for cluster %v, not %v", e.Claimed.Cluster, own.Peer.Cluster))
	}
	if err := g.cfg.Check(*e.Claimed); err != nil {
		return err
	}
	if e.verified.Load() != own.roots && !signedBy(e.chain, own.roots) {
		return proto.E(proto.Unavailable, "", "", "the certificate is not from a current CA and must be renewed")
	}
	e.verified.Store(own.roots)
	return nil
}

// judge admits e or sets its Refusal.
func (g *Gate) judge(e *Entry) error {
	if e.Refusal = g.verdict(e); e.Refusal == nil && e.Claimed != nil {
		if why := e.Claimed.checkTime(time.Now()); why != "" {
			e.Refusal = proto.E(proto.Unavailable, "", "", fmt.Sprintf(
				"the certificate %s and the server's clock says %s; it must be renewed, or the clocks synchronized", why, timeText(time.Now())))
		}
	}
	if e.Refusal != nil {
		return nil
	}
	if err := g.admit(e); err != nil || e.Refusal != nil {
		return err
	}
	return g.verdict(e) // a Recheck may have run since the first one
}

func (g *Gate) admit(e *Entry) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch limit := g.cfg.MaxConnections; {
	case !slices.Contains(g.pending, e):
		return net.ErrClosed
	case limit > 0 && len(g.admitted) >= limit:
		e.Refusal = proto.E(proto.Unavailable, "", "", fmt.Sprintf("the server is at its limit of %d connections", limit))
		return nil
	case e.Claimed != nil && g.byIdentity[e.Claimed.ID] >= g.cfg.MaxPerIdentity:
		e.Refusal = proto.E(proto.Unavailable, "", "", fmt.Sprintf("the identity is at its limit of %d connections", g.cfg.MaxPerIdentity))
		return nil
	}
	g.remove(e)
	if g.admitted[e], e.Peer = struct{}{}, e.Claimed; e.Peer != nil {
		g.byIdentity[e.Peer.ID]++
		e.Conn.(*Conn).Peer = *e.Peer
	}
	return nil
}

// Count returns the number of admitted connections.
func (g *Gate) Count() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.admitted)
}

// Admitted lists the admitted connections.
func (g *Gate) Admitted() (entries []*Entry) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for e := range g.admitted {
		entries = append(entries, e)
	}
	return entries
}

// Recheck closes the admitted connections that would be refused now.
func (g *Gate) Recheck() {
	for _, e := range g.Admitted() {
		if err := g.verdict(e); err != nil {
			g.cfg.Audit.Refused(e.Who(), "stay connected", err)
			e.raw.Close()
		}
	}
}

// Close ends the pending connections and refuses new ones. Admitted ones are left to their users.
func (g *Gate) Close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, e := range g.pending {
		e.raw.Close()
	}
	g.closed, g.pending = true, nil
}
