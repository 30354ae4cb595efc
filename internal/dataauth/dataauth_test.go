package dataauth

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/auth/authtest"
	"github.com/distrifs/distrifs/internal/samehost"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// echoServer returns every byte to the peers that its Guard admits.
type echoServer struct {
	*Guard
	listener net.Listener
	address  string
	isolated atomic.Bool
	admitted chan *Peer
}

func newEchoServer(t *testing.T, source *auth.Source) *echoServer {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	s := &echoServer{listener: listener, address: listener.Addr().String(), admitted: make(chan *Peer, 16)}
	s.Guard = NewGuard(source, func() bool { return !s.isolated.Load() }, slog.New(slog.DiscardHandler))
	s.serve(t, listener)
	return s
}

func (s *echoServer) serve(t *testing.T, listener net.Listener) {
	accept(t, listener, func(conn net.Conn) {
		conn, peer, err := s.Admit(conn)
		if err != nil {
			return
		}
		defer peer.Leave()
		s.admitted <- peer
		if first := make([]byte, 1); readFull(conn, first) == nil && first[0] != 22 { // not TLS
			conn.Write(first)
			io.Copy(conn, conn)
		}
	})
}

func accept(t *testing.T, listener net.Listener, serve func(net.Conn)) {
	t.Cleanup(func() { listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func() {
				defer conn.Close()
				serve(conn)
			}()
		}
	}()
}

func readFull(conn net.Conn, p []byte) error {
	_, err := io.ReadFull(conn, p)
	return err
}

func echoes(conn net.Conn) bool {
	conn.SetDeadline(time.Now().Add(time.Minute))
	_, err := conn.Write([]byte("D"))
	return err == nil && readFull(conn, make([]byte, 1)) == nil
}

// connect returns a connection that is served, or nil.
func connect(t *testing.T, source *auth.Source, address string) net.Conn {
	conn, err := Dialer{Source: source}.Data(t.Context(), address)
	if err != nil {
		return nil
	}
	if t.Cleanup(func() { conn.Close() }); !echoes(conn) {
		return nil
	}
	return conn
}

func must(t *testing.T, err error) {
	if t.Helper(); err != nil {
		t.Fatal(err)
	}
}

func needsUnixSockets(t *testing.T, err error) {
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip("no abstract unix sockets")
	}
	must(t, err)
}

func TestPlaintextEndsWithTheConversion(t *testing.T) {
	ca := authtest.NewCA(t)
	ca.Phase = pb.SecurityPhase_PHASE_CLIENTS
	s := newEchoServer(t, ca.Source(auth.RoleChunkserver))
	if connect(t, nil, s.address) != nil {
		t.Error("plaintext was served before the master announced the phase")
	}
	s.Update(ca.Cluster, ca.Security())
	plain, secured := connect(t, nil, s.address), connect(t, ca.Source(auth.RoleClient), s.address)
	if plain == nil || secured == nil {
		t.Fatalf("during the conversion: plaintext %v, TLS %v", plain, secured)
	}
	ca.Phase = pb.SecurityPhase_PHASE_SECURE
	s.Update(ca.Cluster, ca.Security())
	if echoes(plain) || connect(t, nil, s.address) != nil || !echoes(secured) {
		t.Error("afterwards, exactly the TLS connection must be served")
	}
}

func TestOnlyAJoiningChunkserverFallsBackToPlaintext(t *testing.T) {
	ca := authtest.NewCA(t)
	none, err := auth.Open(auth.Options{Dir: auth.None})
	must(t, err)
	open := newEchoServer(t, none)
	for _, role := range []auth.Role{auth.RoleChunkserver, auth.RoleClient, auth.RoleAdmin} {
		for phase := range pb.SecurityPhase_PHASE_SECURE + 1 {
			ca.Phase = phase
			source := ca.Source(role)
			source.Announce(ca.Cluster, ca.Security().State)
			want := role == auth.RoleChunkserver && phase == pb.SecurityPhase_PHASE_SERVERS
			if got := connect(t, source, open.address) != nil; got != want {
				t.Errorf("%s in %v: connected is %v", role, phase, got)
			}
		}
	}
}

func TestRevocationEndsTheConnectionsOfOneIdentity(t *testing.T) {
	ca := authtest.NewCA(t)
	s := newEchoServer(t, ca.Source(auth.RoleChunkserver))
	revoked := ca.Source(auth.RoleClient)
	gone, kept := connect(t, revoked, s.address), connect(t, ca.Source(auth.RoleClient), s.address)
	s.Update(ca.Cluster, ca.Security(revoked.Credentials().Peer.ID))
	if echoes(gone) || connect(t, revoked, s.address) != nil || !echoes(kept) {
		t.Error("exactly the other identity must be served")
	}
}

// A client would retry a refused token for ever, and a revoked one must not get a write forwarded.
func TestIsolatedChunkserverIsUnavailable(t *testing.T) {
	ca := authtest.NewCA(t)
	s, client := newEchoServer(t, ca.Source(auth.RoleChunkserver)), ca.Source(auth.RoleClient)
	s.Update(ca.Cluster, ca.Security())
	connect(t, client, s.address)
	peer := <-s.admitted
	write := auth.ChunkAccess{Version: 1, Right: proto.RightWrite, Head: 1, Hops: auth.AppendHop(nil, 2, "next:1")}
	for isolated, want := range map[bool][2]proto.Kind{false: {proto.OK, proto.TokenRefused}, true: {proto.Unavailable, proto.Unavailable}} {
		s.isolated.Store(isolated)
		valid, missing := peer.Allow("write", ca.Token(client, write), write), peer.Allow("write", proto.ChunkToken{}, write)
		if got := [2]proto.Kind{proto.KindOf(valid), proto.KindOf(missing)}; got != want {
			t.Errorf("isolated %v: got %v, want %v", isolated, got, want)
		}
	}
}

func TestUnverifiedLocalSocketGetsNothing(t *testing.T) {
	ca := authtest.NewCA(t)
	for name, impostor := range map[string]func(*echoServer, net.Listener){
		"silent": func(_ *echoServer, l net.Listener) { accept(t, l, func(c net.Conn) { io.Copy(io.Discard, c) }) },
		"of another cluster": func(_ *echoServer, l net.Listener) {
			newEchoServer(t, authtest.NewCA(t).Source(auth.RoleChunkserver)).serve(t, l)
		},
		"a client": func(_ *echoServer, l net.Listener) { newEchoServer(t, ca.Source(auth.RoleClient)).serve(t, l) },
	} {
		s := newEchoServer(t, ca.Source(auth.RoleChunkserver))
		local, err := samehost.Listen(samehost.Data, s.address)
		needsUnixSockets(t, err)
		impostor(s, local)
		if conn, ok := connect(t, ca.Source(auth.RoleClient), s.address).(*auth.Conn); !ok || conn.RemoteAddr().Network() != "tcp" {
			t.Errorf("%s: want TLS over TCP, got %v", name, conn)
		}
	}
}

func TestControlSocketIsUsedOnlyIfItIsTheMasters(t *testing.T) {
	ca := authtest.NewCA(t)
	for network, owner := range map[string]*authtest.CA{"unix": ca, "tcp": authtest.NewCA(t)} {
		tcp, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		defer tcp.Close()
		local, err := samehost.ListenControl(tcp)
		needsUnixSockets(t, err)
		gate := auth.NewGate(auth.GateConfig{Source: owner.Source(auth.RoleMaster), Open: func() bool { return false }})
		accept(t, local, func(conn net.Conn) {
			if entry, err := gate.Admit(conn); err == nil {
				io.Copy(entry.Conn, entry.Conn)
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		conn, err := Dialer{Source: ca.Source(auth.RoleClient)}.Control(ctx, tcp.Addr().String())
		must(t, err)
		defer conn.Close()
		if _, secured := conn.(*auth.Conn); conn.RemoteAddr().Network() != network || secured != (network == "unix") {
			t.Errorf("got %T over %s, want %s", conn, conn.RemoteAddr().Network(), network)
		}
	}
}
