package auth

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

type issuer struct {
	ca    *Authority
	trust *pb.TrustRecord
}

func newIssuer(cluster proto.ClusterID) issuer {
	ca := NewAuthority(cluster, 1)
	record := must(ca.Record(nil))
	return issuer{ca, &pb.TrustRecord{Phase: pb.SecurityPhase_PHASE_SECURE, Version: 1, Cas: []*pb.CARecord{record}, Lineage: [][]byte{record.Certificate}}}
}

// source returns credentials for an hour from the given time.
func (i issuer) source(t testing.TB, role Role, at time.Time) *Source {
	key, dir := newKey(), t.TempDir()
	id := &pb.IdentityRecord{Id: NewID(), Name: string(role), Role: string(role), PublicKey: key.Public().(ed25519.PublicKey)}
	must(saveNew(File(dir, role), key, must(i.ca.Issue(i.trust, id, at, time.Hour))))
	return must(Open(Options{Dir: dir, Roles: []Role{role}}))
}

func newCluster() proto.ClusterID { return proto.ClusterID(uuid.New()) }

func closedGate(server *Source) *Gate {
	return NewGate(GateConfig{Source: server, Open: func() bool { return false }})
}

// meet runs both sides of a handshake, and returns the first refusal.
func meet(t *testing.T, client *Source, gate *Gate) (*Conn, *Entry, error) {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	near := must(net.Dial("tcp", l.Addr().String()))
	far := must(l.Accept())
	t.Cleanup(func() { near.Close(); far.Close() })
	var entry *Entry
	admitted := make(chan error)
	go func() {
		var err error
		entry, err = gate.Admit(far)
		admitted <- err
	}()
	conn, err := client.Handshake(t.Context(), near, RoleChunkserver)
	if refusal := <-admitted; err == nil {
		err = refusal
	}
	return conn, entry, err
}

func TestHandshakeNamesTheCause(t *testing.T) {
	id, now := newCluster(), time.Now()
	own, forged, foreign := newIssuer(id), newIssuer(id), newIssuer(newCluster())
	forged.trust.Cas = append(forged.trust.Cas, own.trust.Cas...) // it trusts the server, which does not trust it
	server := own.source(t, RoleChunkserver, now)
	for _, c := range []struct {
		name           string
		client, server *Source
		want           string
	}{
		{"valid", own.source(t, RoleClient, now), server, ""},
		{"another cluster", foreign.source(t, RoleClient, now), server, "belongs to cluster"},
		{"forged server", own.source(t, RoleClient, now), forged.source(t, RoleChunkserver, now), "do not know the CA"},
		{"forged client", forged.source(t, RoleClient, now), server, "not from a current CA"},
		{"a client as the server", own.source(t, RoleClient, now), own.source(t, RoleClient, now), "is a client, not a chunkserver"},
		{"expired client", own.source(t, RoleClient, now.Add(-2*time.Hour)), server, "expired on"},
		{"client's clock ahead", own.source(t, RoleClient, now), own.source(t, RoleChunkserver, now.Add(-2*time.Hour)), "synchronize the clocks"},
		{"client's clock behind", own.source(t, RoleClient, now), own.source(t, RoleChunkserver, now.Add(25*time.Hour)), "issued in the future"},
	} {
		_, entry, err := meet(t, c.client, closedGate(c.server))
		switch {
		case c.want == "" && (err != nil || entry.Peer.ID != c.client.Credentials().Peer.ID):
			t.Errorf("%s: %v", c.name, err)
		case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
	}
}

func TestRefusedMasterIsLoggedOnce(t *testing.T) {
	var log bytes.Buffer
	client := newIssuer(newCluster()).source(t, RoleChunkserver, time.Now())
	client.opts.Log = slog.New(slog.NewTextHandler(&log, nil))
	gate := closedGate(newIssuer(newCluster()).source(t, RoleMaster, time.Now()))
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	for range 2 {
		near, far := must(net.Dial("tcp", l.Addr().String())), must(l.Accept())
		done := make(chan struct{})
		go func() { _, _ = gate.Admit(far); far.Close(); close(done) }()
		if _, err := client.connectMaster(t.Context(), "m", near, nil); proto.KindOf(err) != proto.WrongCluster {
			t.Errorf("got %v", err)
		}
		<-done
	}
	if strings.Count(log.String(), "belongs to cluster") != 1 {
		t.Errorf("the log has %q", log.String())
	}
}

func TestSealedRecordsArriveAndRecheckCloses(t *testing.T) {
	i, revoked := newIssuer(newCluster()), false
	gate := NewGate(GateConfig{Source: i.source(t, RoleChunkserver, time.Now()), Open: func() bool { return false }, Check: func(Peer) error {
		if revoked {
			return proto.Unauthenticated
		}
		return nil
	}})
	conn, entry, err := meet(t, i.source(t, RoleClient, time.Now()), gate)
	if err != nil {
		t.Fatal(err)
	}
	text := bytes.Repeat([]byte("plain text "), 3000)
	sealed := must(conn.Seal(must(conn.Seal(nil, text[:10])), text[10:]))
	if bytes.Contains(sealed, text[:11]) {
		t.Error("the records are not encrypted")
	}
	go conn.NetConn().Write(sealed)
	gate.Recheck()
	got := make([]byte, len(text))
	if _, err := io.ReadFull(entry.Conn, got); err != nil || !bytes.Equal(got, text) {
		t.Fatalf("the data differs: %v", err)
	}
	revoked = true
	gate.Recheck()
	if _, err := conn.Read(got); err == nil {
		t.Error("the connection outlived its revocation")
	}
}

func TestIdleStrangersAreBoundedAndLockNobodyOut(t *testing.T) {
	i := newIssuer(newCluster())
	synctest.Test(t, func(t *testing.T) {
		gate, ended := closedGate(i.source(t, RoleChunkserver, time.Now())), make(chan error, 2*MaxPending)
		for range 2 * MaxPendingPerHost {
			_, far := net.Pipe()
			go func() { _, err := gate.Admit(far); ended <- err }()
			synctest.Wait()
		}
		if len(ended) != MaxPendingPerHost {
			t.Errorf("%d connections were dropped, want %d", len(ended), MaxPendingPerHost)
		}
		near, far := net.Pipe()
		go i.source(t, RoleClient, time.Now()).Handshake(t.Context(), near, RoleChunkserver)
		if _, err := gate.Admit(far); err != nil {
			t.Error(err)
		}
		time.Sleep(HandshakeTimeout + time.Second)
		synctest.Wait()
		if len(ended) != 2*MaxPendingPerHost || len(gate.pending) != 0 {
			t.Errorf("%d connections are still pending", len(gate.pending))
		}
	})
}

func TestConnectionLimit(t *testing.T) {
	i := newIssuer(newCluster())
	gate, client := closedGate(i.source(t, RoleChunkserver, time.Now())), i.source(t, RoleClient, time.Now())
	gate.cfg.MaxConnections = 1
	_, first, _ := meet(t, client, gate)
	if _, _, err := meet(t, client, gate); err == nil || !strings.Contains(err.Error(), "limit of 1 connections") {
		t.Errorf("past the limit: %v", err)
	}
	first.Leave()
	if _, _, err := meet(t, client, gate); err != nil {
		t.Errorf("after one has left: %v", err)
	}
}

func TestJoinTokensAsPeoplePasteThem(t *testing.T) {
	token := JoinToken{Role: RoleClient, Fingerprint: [16]byte{1, 2, 3}, Secret: [16]byte{15: 9}}
	text := token.Text()
	if golden := string(must(os.ReadFile("testdata/token-1.txt"))); text+"\n" != golden {
		t.Errorf("the format has changed: %s", text)
	}
	for _, pasted := range []string{text, "  " + text + " \r\n", "\ufeff" + text, `"` + text + `"`, text[:30] + "\r\n  " + text[30:], strings.ToUpper(text)} {
		if got, err := ParseJoinToken(pasted); err != nil || got != token {
			t.Errorf("%q: %v", pasted, err)
		}
	}
	for i := len(TokenPrefix); i < len(text); i++ {
		for _, mistyped := range []string{text[:i], text[:i] + text[i+1:], text[:i] + string(text[i]^1) + text[i+1:]} {
			if _, err := ParseJoinToken(mistyped); err == nil || !strings.Contains(err.Error(), "mistyped") {
				t.Errorf("%q: %v", mistyped, err)
			}
		}
	}
}

func TestChunkTokenCoversEveryField(t *testing.T) {
	old, next := NewAuthority(newCluster(), 1).TokenKey(), NewAuthority(newCluster(), 2).TokenKey()
	keys := NewTokenKeys([]*pb.NodeSecurity_TokenKey{old, next})
	write := ChunkAccess{Identity: 1, Chunk: uuid.New(), Version: 2, Right: proto.RightWrite, Head: 3, Hops: AppendHop(nil, 4, "b:1")}
	token := keys.Issue(write)
	for name, change := range map[string]func(*ChunkAccess){
		"identity": func(a *ChunkAccess) { a.Identity++ }, "chunk": func(a *ChunkAccess) { a.Chunk[15]++ },
		"version": func(a *ChunkAccess) { a.Version++ }, "right": func(a *ChunkAccess) { a.Right = proto.RightRead },
		"head": func(a *ChunkAccess) { a.Head++ }, "address": func(a *ChunkAccess) { a.Hops = AppendHop(nil, 4, "c:1") },
	} {
		other := write
		if change(&other); keys.Verify(token, other) {
			t.Errorf("the token is good for another %s", name)
		}
	}
	sync := write
	sync.Right = proto.RightSync
	raised := keys.Issue(sync)
	raised[0] = byte(proto.RightWrite)
	if !keys.Verify(token, write) || !keys.Verify(token, sync) || keys.Verify(keys.Issue(sync), write) || keys.Verify(raised, write) {
		t.Error("to write must include to sync, and not the reverse")
	}
	if NewTokenKeys([]*pb.NodeSecurity_TokenKey{next}).Verify(token, write) || keys.Verify(proto.ChunkToken{}, write) {
		t.Error("a retired key, or no token, is accepted")
	}
}

func TestGoldenCredentials(t *testing.T) {
	c := must(Load("testdata/master-1.pem"))
	if c.Peer.Role != RoleMaster || c.Peer.CA != 1 || len(c.Founding.GetIdentities()) != 2 {
		t.Fatalf("read %+v", c.Peer)
	}
	if ca := must(c.Unseal(c.Founding.Trust.Cas[0])); ca.Fingerprint() != fingerprint(must(x509.ParseCertificate(c.certificate.Trusted[0])).PublicKey.(ed25519.PublicKey)) {
		t.Error("the CA's key is derived differently")
	}
	text := must(os.ReadFile(c.Path))
	if !bytes.Equal(must(c.encode()), text) {
		t.Error("the format has changed")
	}
	if _, err := decodeCredentials("", append([]byte("\ufeff"), bytes.ReplaceAll(text, []byte("\n"), []byte("\r\n"))...)); err != nil {
		t.Errorf("with a byte order mark and CRLF: %v", err)
	}
}

func TestFindingCredentials(t *testing.T) {
	root := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", root)
	t.Setenv(SearchVariable, "")
	dir := filepath.Join(root, "local cluster")
	must(Found(FoundOptions{MasterDir: dir, AdminDir: dir}))
	for path, want := range map[string]os.FileMode{dir: 0o700, File(dir, RoleAdmin): 0o600, File(dir, RoleMaster): 0o600} {
		if got := must(os.Stat(path)).Mode().Perm(); got != want {
			t.Errorf("%s has mode %o", path, got)
		}
	}
	found := func(masters string) bool {
		return must(Open(Options{Search: SearchPath(masters)[:1], Roles: []Role{RoleClient, RoleAdmin}})).Credentials() != nil
	}
	if err := RegisterLocal([]string{"127.0.0.1:9520"}, dir); err != nil || !found("localhost:9520") || found("127.0.0.1:9420") || found("10.0.0.1:9520") {
		t.Errorf("a local cluster's credentials must apply to its address alone: %v", err)
	}
	if err := UnregisterLocal([]string{"127.0.0.1:9520"}, dir); err != nil || found("localhost:9520") {
		t.Errorf("they are still found: %v", err)
	}
	if _, err := Open(Options{Dir: dir, Roles: []Role{RoleChunkserver}}); proto.KindOf(err) != proto.NotFound {
		t.Errorf("named credentials that are missing: %v", err)
	}
	if _, err := Found(FoundOptions{MasterDir: dir, AdminDir: dir}); proto.KindOf(err) != proto.Exists {
		t.Errorf("overwriting: %v", err)
	}
	must(0, os.Truncate(File(dir, RoleAdmin), 300))
	if _, err := Open(Options{Search: []string{dir}, Roles: []Role{RoleAdmin}}); proto.KindOf(err) != proto.Damaged {
		t.Errorf("damaged credentials must not mean an open connection: %v", err)
	}
}

func TestOnlyAKnownMasterMayHaveAnOutdatedCertificate(t *testing.T) {
	cluster := newCluster()
	current, retired := newIssuer(cluster), newIssuer(cluster)
	for name, c := range map[string]struct {
		server          *Source
		known, accepted bool
	}{
		"retired CA":          {retired.source(t, RoleMaster, time.Now()), true, true},
		"expired":             {current.source(t, RoleMaster, time.Now().Add(-2*time.Hour)), true, true},
		"retired CA, unknown": {retired.source(t, RoleMaster, time.Now()), false, false},
		"expired, unknown":    {current.source(t, RoleMaster, time.Now().Add(-2*time.Hour)), false, false},
		"not a master":        {retired.source(t, RoleChunkserver, time.Now()), true, false},
		"another cluster":     {newIssuer(newCluster()).source(t, RoleMaster, time.Now()), true, false},
	} {
		l := must(net.Listen("tcp", "127.0.0.1:0"))
		near, far := must(net.Dial("tcp", l.Addr().String())), must(l.Accept())
		go closedGate(c.server).Examine(far)
		_, err := current.source(t, RoleMaster, time.Now()).handshake(t.Context(), near, RoleMaster, func(Peer) bool { return c.known })
		if (err == nil) != c.accepted {
			t.Errorf("%s: %v", name, err)
		}
		near.Close()
		far.Close()
		l.Close()
	}
}

func TestRenewalAtHalfTheLifetimeSurvivesFailures(t *testing.T) {
	i := newIssuer(newCluster())
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		s := i.source(t, RoleClient, began)
		own, renewals := s.Credentials().Peer, 0
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Minute)
		defer cancel()
		s.RunWith(ctx, func(context.Context, uint32) (*pb.Certificate, error) {
			if since := time.Since(began); since < 30*time.Minute {
				t.Errorf("renewing after %v", since)
			} else if since < 31*time.Minute {
				return nil, errors.New("no master")
			}
			renewals++
			return i.ca.Issue(i.trust, &pb.IdentityRecord{Id: own.ID, Name: own.Name, Role: "client", PublicKey: own.Key}, time.Now(), time.Hour)
		})
		if saved := must(Load(s.Credentials().Path)).Peer; renewals != 1 || !saved.Expires.After(began.Add(90*time.Minute)) {
			t.Errorf("%d renewals, and the saved certificate expires at %v", renewals, saved.Expires)
		}
	})
}

func TestCertificateFromAWrongClockIsReplaced(t *testing.T) {
	i := newIssuer(newCluster())
	for _, hours := range []time.Duration{3, -3, 48, 40_000, -40_000} {
		synctest.Test(t, func(t *testing.T) {
			s := i.source(t, RoleClient, time.Now().Add(hours*time.Hour))
			own, changed := s.Credentials().Peer, s.Changed()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			s.RunWith(ctx, func(context.Context, uint32) (*pb.Certificate, error) {
				return i.ca.Issue(i.trust, &pb.IdentityRecord{Id: own.ID, Name: own.Name, Role: "client", PublicKey: own.Key}, time.Now(), time.Hour)
			})
			if why := s.Credentials().Peer.checkTime(time.Now()); why != "" {
				t.Errorf("%d hours ahead: the certificate %s", hours, why)
			}
			if own.checkTime(time.Now()) != "" && s.Changed() == changed {
				t.Errorf("%d hours ahead: refused connections are not replaced", hours)
			}
		})
	}
}

func TestRenewalDoesNotWaitForSilentMasters(t *testing.T) {
	i := newIssuer(newCluster())
	synctest.Test(t, func(t *testing.T) {
		began, masters := time.Now(), []string{"m1:1", "m2:1", "m3:1"}
		dialed := make(chan time.Duration, 100)
		_, err := i.source(t, RoleClient, began).Renew(t.Context(), masters, func(ctx context.Context, address string) (net.Conn, error) {
			if address == masters[2] {
				dialed <- time.Since(began)
			}
			<-ctx.Done()
			return nil, ctx.Err()
		})
		if after := <-dialed; err == nil || after != 2*renewHedge || time.Since(began) != after+renewTimeout {
			t.Errorf("the last master was asked after %v; error %v after %v", after, err, time.Since(began))
		}
	})
}

func TestAuditIsRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		a := NewAudit(slog.New(slog.NewJSONHandler(&log, nil)))
		for range 1000 {
			a.Refused("noisy", "Status", ErrNoCredentials)
		}
		a.Refused("quiet", "line\nbreak", ErrNoCredentials)
		if lines := strings.Count(log.String(), "\n"); lines != repeatBurst+1 || !strings.Contains(log.String(), `"suppressed":995`) {
			t.Errorf("one peer's flood:\n%s", &log)
		}
		for range 10 * recordsBurst {
			a.Refused(uuid.NewString(), "Status", ErrNoCredentials)
		}
		a.Action("admin", "revoke")
		if lines := strings.Count(log.String(), "\n"); lines != recordsBurst+1 || !strings.Contains(log.String(), `"revoke"`) {
			t.Errorf("a flood of many gave %d lines, or hid an action", lines)
		}
	})
}

func TestAuditHidesPastedTokens(t *testing.T) {
	var log bytes.Buffer
	token := NewJoinToken(RoleAdmin).Text()
	NewAudit(slog.New(slog.NewJSONHandler(&log, nil))).Refused("admin", "revoke "+token, errors.New(strings.ToUpper(token)))
	if strings.Count(log.String(), "(a join token)") != 2 || strings.Contains(strings.ToLower(log.String()), token[len(token)-20:]) {
		t.Errorf("the log has a secret: %s", &log)
	}
}

func FuzzJoinToken(f *testing.F) {
	f.Add(NewJoinToken(RoleMaster).Text())
	f.Fuzz(func(t *testing.T, text string) {
		if token, err := ParseJoinToken(text); err == nil && must(ParseJoinToken(token.Text())) != token {
			t.Error("the token does not survive its text")
		}
	})
}

func FuzzCredentials(f *testing.F) {
	f.Add(must(os.ReadFile("testdata/master-1.pem")))
	f.Fuzz(func(t *testing.T, text []byte) {
		if c, err := decodeCredentials("", text); err == nil && must(decodeCredentials("", must(c.encode()))).Peer.ID != c.Peer.ID {
			t.Error("the credentials do not survive saving")
		}
	})
}

func FuzzCertificate(f *testing.F) {
	f.Add(must(Load("testdata/master-1.pem")).certificate.Chain[0])
	f.Fuzz(func(t *testing.T, der []byte) {
		if leaf, err := x509.ParseCertificate(der); err == nil {
			if p, err := peerOf(leaf); err == nil && (p.ID == 0 || CheckName(p.Name) != nil || must(ParseRole(string(p.Role))) != p.Role) {
				t.Errorf("accepted %+v", p)
			}
		}
	})
}
