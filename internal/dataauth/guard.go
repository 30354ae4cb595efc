package dataauth

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxPerIdentity lets as many clients share an identity as a master admits. A busy one has up to
// four connections to a chunkserver.
const maxPerIdentity = 4 * auth.MaxPerIdentity

// Guard authenticates and authorizes the peers of one chunkserver. A nil Guard admits everybody. It
// is safe for concurrent use.
type Guard struct {
	source  *auth.Source
	current func() bool
	audit   *auth.Audit
	gate    *auth.Gate
	rules   atomic.Pointer[rules]
}

// rules are the master's latest word. They are immutable.
type rules struct {
	keys    *auth.TokenKeys
	revoked map[uint64]bool
}

// NewGuard returns a Guard. current reports whether the chunkserver is in contact with the master,
// so that the last Update can be relied on.
func NewGuard(source *auth.Source, current func() bool, log *slog.Logger) *Guard {
	g := &Guard{source: source, current: current, audit: auth.NewAudit(log)}
	g.rules.Store(new(rules))
	g.gate = auth.NewGate(auth.GateConfig{Source: source, Open: g.isOpen, Check: g.check, Audit: g.audit, MaxPerIdentity: maxPerIdentity})
	return g
}

func (g *Guard) isOpen() bool {
	return g.source.Credentials() == nil || g.source.Phase() < pb.SecurityPhase_PHASE_SECURE
}

func (g *Guard) check(peer auth.Peer) error {
	switch {
	case peer.Role == auth.RoleMaster:
		return proto.E(proto.Access, "", "", "a master has no access to chunks")
	case g.rules.Load().revoked[peer.ID]:
		return proto.E(proto.Unauthenticated, "", "", "the identity is revoked")
	}
	return nil
}

// Update applies what the master has sent, and closes the connections that it rules out.
func (g *Guard) Update(cluster proto.ClusterID, security *pb.NodeSecurity) {
	next := &rules{keys: auth.NewTokenKeys(security.TokenKeys), revoked: map[uint64]bool{}}
	for _, id := range security.Revoked {
		next.revoked[id] = true
	}
	g.rules.Store(next)
	g.source.Announce(cluster, security.State)
	g.gate.Recheck()
}

// Run checks the connections again whenever the credentials change. When ctx ends, it ends the
// handshakes in progress and returns.
func (g *Guard) Run(ctx context.Context) {
	defer g.gate.Close()
	for {
		changed := g.source.Changed()
		g.gate.Recheck()
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// Peer is the other end of an admitted connection. A nil Peer may do anything.
type Peer struct {
	guard *Guard
	entry *auth.Entry
}

// Admit authenticates a connection and returns the one to use in its place, or closes it. A unix
// socket is returned as it is.
func (g *Guard) Admit(conn net.Conn) (_ net.Conn, _ *Peer, err error) {
	if g == nil {
		return conn, nil, nil
	}
	var entry *auth.Entry
	if local, ok := conn.(*net.UnixConn); ok {
		entry, err = g.gate.AdmitLocal(local)
	} else if entry, err = g.gate.Admit(conn); err == nil {
		conn = entry.Conn
	}
	if err != nil {
		return nil, nil, err
	}
	return conn, &Peer{g, entry}, nil
}

// Leave must be called when the connection has been closed.
func (p *Peer) Leave() {
	if p != nil {
		p.entry.Leave()
	}
}

// NeedsToken reports whether the peer's requests must pass Allow.
func (p *Peer) NeedsToken() bool {
	return p != nil && p.entry.Peer != nil && p.entry.Peer.Role != auth.RoleChunkserver
}

// Allow checks the token of a request, and fills in the identity of access. It fails with
// TokenRefused, or with Unavailable if it is the chunkserver that may be out of date.
func (p *Peer) Allow(op string, token proto.ChunkToken, access auth.ChunkAccess) error {
	if !p.NeedsToken() {
		return nil
	}
	g := p.guard
	access.Identity = p.entry.Peer.ID
	valid := g.rules.Load().keys.Verify(token, access)
	// The store refuses to serve without the master too, but by then a write has been forwarded,
	// perhaps for a peer that has been revoked since.
	if (!valid || len(access.Hops) > 0) && !g.current() {
		return proto.E(proto.Unavailable, op, "chunk "+access.Chunk.String(), "the chunkserver is out of contact with the master")
	}
	if valid {
		return nil
	}
	why := "the token does not allow this request"
	if token == (proto.ChunkToken{}) {
		why = "the request has no token"
	}
	err := proto.E(proto.TokenRefused, op, fmt.Sprintf("chunk %s version %d", access.Chunk, access.Version), why)
	g.audit.Refused(p.entry.Who(), op, err)
	return err
}
