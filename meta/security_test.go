package meta_test

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// secured is a master on loopback, because credentials are real files and TLS has real deadlines.
type secured struct {
	t       *testing.T
	cfg     meta.Config
	master  *meta.Master
	address string
}

func noError[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func credentialsOf(dir string) string { return filepath.Join(dir, "credentials") }

func serveOnLoopback(t *testing.T, cfg meta.Config) *secured {
	s := &secured{t: t, cfg: cfg, address: "127.0.0.1:0"}
	s.start()
	return s
}

// deadAfter is also how long a restored master waits, in real time, for writes to end.
const deadAfter, heartbeat = time.Second, time.Second / 4

func initAndServe(t *testing.T, lifetime time.Duration) *secured {
	dir := t.TempDir()
	noError(auth.Found(auth.FoundOptions{MasterDir: credentialsOf(dir), AdminDir: credentialsOf(dir)}))
	return serveOnLoopback(t, meta.Config{Dir: dir, CertificateLifetime: lifetime, DeadAfter: deadAfter, Heartbeat: heartbeat})
}

func (s *secured) start() {
	l := noError(net.Listen("tcp", s.address))
	s.address, s.cfg.Advertise = l.Addr().String(), l.Addr().String()
	m := noError(meta.Open(context.Background(), s.cfg))
	s.master = m
	go m.Serve(l)
	s.t.Cleanup(func() { m.Close() })
}

// as connects with credentials, which renew themselves.
func (s *secured) as(dir string, role auth.Role) *leader.Conn {
	source := noError(auth.Open(auth.Options{Dir: dir, Roles: []auth.Role{role}}))
	conn := noError(leader.Dial(s.address, source.DialOption()))
	done := make(chan struct{})
	go func() { source.Run(s.t.Context(), conn.Addresses, nil); close(done) }()
	s.t.Cleanup(func() { conn.Close(); <-done })
	return conn
}

func (s *secured) admin() pb.SecurityClient {
	return pb.NewSecurityClient(s.as(credentialsOf(s.cfg.Dir), auth.RoleAdmin))
}

func (s *secured) token(admin pb.SecurityClient, req *pb.CreateTokenRequest) auth.JoinToken {
	token := auth.NewJoinToken(auth.Role(req.Role))
	req.Secret = token.Secret[:]
	s.soon("create a token", func(ctx context.Context) error {
		info, err := admin.CreateToken(ctx, req)
		copy(token.Fingerprint[:], info.GetCaFingerprint())
		return err
	})
	return token
}

func (s *secured) join(token auth.JoinToken, dir string) (*auth.Credentials, error) {
	return auth.Join(s.t.Context(), auth.JoinOptions{Token: token, Masters: strings.Split(s.address, ","), Dir: dir})
}

func (s *secured) rotate(admin pb.SecurityClient) { s.finishRotation(admin, 0) }

// finishRotation names the generation, so that a retry after a lost reply begins no other rotation.
func (s *secured) finishRotation(admin pb.SecurityClient, generation uint32) {
	req := &pb.RotateCARequest{Force: true, Generation: generation}
	s.soon("rotate", func(ctx context.Context) error {
		reply, err := admin.RotateCA(ctx, req)
		if req.Generation = max(req.Generation, reply.GetGeneration()); err == nil && !reply.Done {
			err = fmt.Errorf("waiting for %v", reply.Waiting)
		}
		return err
	})
}

func (s *secured) soon(what string, try func(context.Context) error) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	var previous error // the last attempt may report only the deadline
	for err := try(ctx); err != nil; previous, err = err, try(ctx) {
		if ctx.Err() != nil {
			s.t.Fatalf("%s: %v; before that: %v", what, err, previous)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func listMasters(conn grpc.ClientConnInterface) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := pb.NewMastersClient(conn).List(ctx, &pb.ListMastersRequest{})
		return proto.FromStatus(err)
	}
}

// refusedWith turns a call into one that succeeds when it is refused with the text.
func refusedWith(text string, call func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		if err := call(ctx); err == nil || !strings.Contains(err.Error(), text) {
			return fmt.Errorf("got %v, want %q", err, text)
		}
		return nil
	}
}

func wantText(t *testing.T, what string, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("%s: got %v, want %q", what, err, text)
	}
}

func TestPreflightKeepsTheToken(t *testing.T) {
	t.Parallel()
	s := initAndServe(t, 0)
	admin := s.admin()
	server, client := s.token(admin, &pb.CreateTokenRequest{Role: "chunkserver"}), s.token(admin, &pb.CreateTokenRequest{Role: "client"})
	preflight := func(token auth.JoinToken, probes ...string) (*pb.PreflightReply, error) {
		return auth.Preflight(t.Context(), auth.JoinOptions{Token: token, Masters: []string{s.address}, Dir: t.TempDir()}, probes)
	}
	if reply := noError(preflight(server, s.address)); reply.ProbeError != "" || strings.Join(reply.Serving, ",") != s.address {
		t.Errorf("with an open port: %v", reply)
	}
	if reply := noError(preflight(server, "127.0.0.1:0")); reply.ProbeError == "" {
		t.Errorf("with a closed port: %v", reply)
	}
	_, err := preflight(server, s.address, s.address, s.address)
	wantText(t, "three probes", err, "only for two")
	client.Role = auth.RoleAdmin
	_, err = preflight(client, s.address)
	wantText(t, "a client's probe", err, "only a server")
	client.Secret[0]++
	_, err = preflight(client)
	wantText(t, "a wrong secret", err, "does not know this token")

	noError(s.join(server, t.TempDir()))
	_, err = preflight(server)
	wantText(t, "a used token", err, "already used")
}

// A chunkserver that is stopped between its registration and its first heartbeat counts as alive for a while.
func TestPreflightLeavesOutADisconnectedChunkserver(t *testing.T) {
	t.Parallel()
	s, dir := initAndServe(t, 0), t.TempDir()
	token := s.token(s.admin(), &pb.CreateTokenRequest{Role: "chunkserver", Uses: 2})
	noError(s.join(token, dir))
	nodes := pb.NewDataNodesClient(s.as(dir, auth.RoleChunkserver))
	s.soon("register", func(ctx context.Context) error {
		_, err := nodes.RegisterDataNode(ctx, &pb.RegisterDataNodeRequest{
			Levels: proto.SupportedLevels().Wire(), Incarnation: uint64(proto.Incarnation(0).Next(0)),
			Address: "127.0.0.1:1", Instance: "0b5e0d5c-6f0e-4a57-9d1b-3c1f6f1f7a10",
		})
		return err
	})
	reply := noError(auth.Preflight(t.Context(), auth.JoinOptions{Token: token, Masters: []string{s.address}, Dir: t.TempDir()}, nil))
	if got := strings.Join(reply.Serving, ","); got != s.address {
		t.Errorf("setup is to reach %s", got)
	}
}

func TestJoinTokens(t *testing.T) {
	t.Parallel()
	s, other := initAndServe(t, 0), initAndServe(t, 0)
	admin, ctx := s.admin(), t.Context()
	short := s.token(admin, &pb.CreateTokenRequest{Role: "client", TtlSeconds: 1})
	token := s.token(admin, &pb.CreateTokenRequest{Role: "client", Uses: 2})

	_, err := other.join(token, t.TempDir())
	wantText(t, "another cluster", err, "not made by this cluster")
	_, err = serveOnLoopback(t, meta.Config{Dir: t.TempDir()}).join(token, t.TempDir())
	wantText(t, "an open cluster", err, "does not speak TLS")
	_, err = s.join(token, "/dev/null/credentials")
	wantText(t, "an unusable directory", err, "cannot save credentials")
	raised := token
	raised.Role = auth.RoleAdmin
	_, err = s.join(raised, t.TempDir())
	wantText(t, "another role", err, "does not know this token")

	anonymous := noError(grpc.NewClient(s.address, grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{InsecureSkipVerify: true}))))
	defer anonymous.Close()
	wantText(t, "TLS without a certificate", listMasters(anonymous)(ctx), "no credentials")
	req := &pb.EnrollRequest{Secret: token.Secret[:], Role: "client", PublicKey: make([]byte, ed25519.PublicKeySize), UnixSeconds: time.Now().Unix() - 3600}
	_, err = pb.NewEnrollmentClient(anonymous).Enroll(ctx, req)
	wantText(t, "a skewed clock", err, "synchronize the clocks")
	req.Host = strings.Repeat("x", 8<<10)
	_, err = pb.NewEnrollmentClient(anonymous).Enroll(ctx, req)
	wantText(t, "a large message", err, "larger than max")
	req.Host, req.UnixSeconds = "", time.Now().Unix()
	for range 3 { // as after lost replies
		noError(pb.NewEnrollmentClient(anonymous).Enroll(ctx, req))
	}

	// All of that has used the token once.
	joined := noError(s.join(token, t.TempDir()))
	_, err = s.join(token, t.TempDir())
	wantText(t, "a used token", err, fmt.Sprintf("already used, by %q", joined.Peer.Name))
	s.soon("the token expires", func(ctx context.Context) error {
		if list, err := admin.ListTokens(ctx, &pb.ListTokensRequest{}); err != nil || len(list.Tokens) > 0 {
			return fmt.Errorf("%v, %v", list, err)
		}
		return nil
	})
	_, err = s.join(short, t.TempDir())
	wantText(t, "an expired token", err, "expired on")

	s.master.Close()
	for _, file := range noError(os.ReadDir(s.cfg.Dir)) {
		if text, _ := os.ReadFile(filepath.Join(s.cfg.Dir, file.Name())); bytes.Contains(text, token.Secret[:]) {
			t.Errorf("%s contains a token's secret", file.Name())
		}
	}
	audit := string(noError(os.ReadFile(filepath.Join(s.cfg.Dir, "audit.log"))))
	if !strings.Contains(audit, "CreateToken") || !strings.Contains(audit, "already used") || strings.Contains(audit, "secret") {
		t.Errorf("the audit log:\n%s", audit)
	}
}

// The token of an abandoned request could be used up, with no credentials to show for it.
func TestAnInterruptedJoinSavesItsCredentials(t *testing.T) {
	t.Parallel()
	s := initAndServe(t, 0)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	o := auth.JoinOptions{Token: s.token(s.admin(), &pb.CreateTokenRequest{Role: "client", Uses: 2}), Masters: []string{s.address}, Dir: t.TempDir()}
	o.Dial = func(_ context.Context, address string) (net.Conn, error) {
		interrupt()
		return net.Dial("tcp", address)
	}
	noError(auth.Join(ctx, o))
	noError(auth.Load(auth.File(o.Dir, auth.RoleClient)))

	o.Dir = t.TempDir()
	if _, err := auth.Join(ctx, o); !errors.Is(err, context.Canceled) {
		t.Errorf("a join that begins after the interruption: %v", err)
	}
	noError(s.join(o.Token, o.Dir))
}

// A key that is still pending stands for a reply that was lost.
func TestARepeatedJoinGetsTheSameIdentity(t *testing.T) {
	t.Parallel()
	s := initAndServe(t, 0)
	admin := s.admin()
	o := auth.JoinOptions{Token: s.token(admin, &pb.CreateTokenRequest{Role: "client"}), Masters: []string{s.address}, Dir: t.TempDir(), Name: "laptop"}
	keyFile := auth.PendingKeyFile(o.Dir, auth.RoleClient)
	var key []byte
	o.Dial = func(_ context.Context, address string) (net.Conn, error) {
		key = noError(os.ReadFile(keyFile))
		return net.Dial("tcp", address)
	}
	first := noError(auth.Join(t.Context(), o))
	o.Dial = nil
	loseReply := func() { noError(0, errors.Join(os.RemoveAll(first.Path), os.WriteFile(keyFile, key, 0o600))) }
	for _, o.Token = range []auth.JoinToken{o.Token, s.token(admin, &pb.CreateTokenRequest{Role: "client"})} {
		loseReply()
		noError(auth.Preflight(t.Context(), o, nil))
		if again := noError(auth.Join(t.Context(), o)); again.Peer.ID != first.Peer.ID {
			t.Errorf("the repeated join has created %v beside %v", again.Peer, first.Peer)
		}
		if files := noError(os.ReadDir(o.Dir)); len(files) != 1 {
			t.Errorf("the join has left %v", files)
		}
		if _, err := auth.Preflight(t.Context(), o, nil); proto.KindOf(err) != proto.Unauthenticated {
			t.Errorf("the used token without the key: %v", err)
		}
	}

	loseReply()
	o.Token = s.token(admin, &pb.CreateTokenRequest{Role: "client", Export: &pb.Export{ReadOnly: true}})
	if _, err := auth.Join(t.Context(), o); proto.KindOf(err) != proto.Exists {
		t.Errorf("a token that grants less: %v", err)
	}
}

func TestRevocation(t *testing.T) {
	t.Parallel()
	s, ctx := initAndServe(t, 0), t.Context()
	admin, dir := s.admin(), t.TempDir()
	revoke := func(name string) error {
		_, err := admin.RevokeIdentity(ctx, &pb.RevokeRequest{Name: name})
		return err
	}
	for _, id := range noError(admin.ListIdentities(ctx, &pb.ListIdentitiesRequest{})).Identities {
		if err := proto.FromStatus(revoke(id.Name)); proto.KindOf(err) != proto.Busy {
			t.Errorf("revoking the only %s: %v", id.Role, err)
		}
	}
	noError(s.join(s.token(admin, &pb.CreateTokenRequest{Role: "admin", Name: "laptop"}), dir))
	stolen := s.as(dir, auth.RoleAdmin)
	planted := s.token(pb.NewSecurityClient(stolen), &pb.CreateTokenRequest{Role: "admin"})
	watch := noError(pb.NewMastersClient(stolen).Watch(ctx, &pb.WatchMastersRequest{}))
	noError(watch.Recv())
	noError(0, revoke("laptop"))
	if view, err := watch.Recv(); err == nil {
		t.Errorf("a stream outlived the revocation: %v", view)
	}
	s.soon("the revoked peer learns why", refusedWith("was revoked", listMasters(stolen)))
	_, err := noError(auth.Open(auth.Options{Dir: dir, Roles: auth.Roles})).Renew(ctx, []string{s.address}, nil)
	wantText(t, "renewal", err, "was revoked")
	_, err = s.join(planted, t.TempDir())
	wantText(t, "its unused token", err, "token was revoked")
}

func TestMachinesThatWereOffComeBack(t *testing.T) {
	t.Parallel()
	s := initAndServe(t, 4*time.Second)
	admin, dir := s.admin(), t.TempDir()
	off := noError(s.join(s.token(admin, &pb.CreateTokenRequest{Role: "client"}), dir))
	oldToken := s.token(admin, &pb.CreateTokenRequest{Role: "client"})
	s.rotate(admin)
	s.rotate(admin)
	frozen := noError(leader.Dial(s.address, noError(auth.Open(auth.Options{Dir: dir, Roles: auth.Roles})).DialOption()))
	defer frozen.Close()
	s.soon("a retired CA is refused", refusedWith("not from a current CA", listMasters(frozen)))

	s.master.Close()
	time.Sleep(time.Until(noError(auth.Load(auth.File(credentialsOf(s.cfg.Dir), auth.RoleMaster))).Peer.Expires) + time.Second)
	s.start() // every certificate has expired
	s.soon("the client renews", listMasters(s.as(dir, auth.RoleClient)))
	s.soon("and saves", func(context.Context) error {
		if saved := noError(auth.Load(off.Path)).Peer; saved.CA != 3 || saved.ID != off.Peer.ID {
			return fmt.Errorf("%+v", saved)
		}
		return nil
	})
	noError(s.join(oldToken, t.TempDir()))
}

func TestMasterJoinsWithAnOutdatedCertificate(t *testing.T) {
	t.Parallel()
	for _, cause := range []string{"rotation", "expiry"} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			s := initAndServe(t, map[string]time.Duration{"expiry": 4 * time.Second}[cause])
			admin, dir := s.admin(), t.TempDir()
			own := noError(s.join(s.token(admin, &pb.CreateTokenRequest{Role: "master"}), credentialsOf(dir)))
			if cause == "rotation" {
				s.rotate(admin)
			} else {
				time.Sleep(time.Until(own.Peer.Expires) + time.Second)
			}
			list := s.address + "," + strings.Replace(s.address, "127.0.0.1", "localhost", 1)
			frozen := noError(leader.Dial(list, noError(auth.Open(auth.Options{Dir: credentialsOf(dir), Roles: auth.Roles})).DialOption()))
			defer frozen.Close()
			s.soon("a list of masters names the cause", refusedWith("must be renewed", listMasters(frozen)))

			serveOnLoopback(t, meta.Config{Dir: dir, Join: s.address})
			masters := pb.NewMastersClient(s.as(credentialsOf(s.cfg.Dir), auth.RoleAdmin))
			s.soon("it votes", func(ctx context.Context) error {
				reply, err := masters.List(ctx, &pb.ListMastersRequest{})
				if err == nil && (len(reply.Masters) != 2 || reply.Masters[0].Role == "learner" || reply.Masters[1].Role == "learner") {
					err = fmt.Errorf("the group is %v", reply.Masters)
				}
				return err
			})
		})
	}
}

// A failed handshake is not the master's answer to a call. Taken for one, it discards buffered writes.
func TestCallsOutlastARefusedHandshake(t *testing.T) {
	t.Parallel()
	s := initAndServe(t, 0)
	conn := s.as(credentialsOf(s.cfg.Dir), auth.RoleAdmin)
	s.soon("first contact", func(ctx context.Context) error { return errors.Join(conn.Await(ctx), listMasters(conn)(ctx)) })
	s.master.Close()

	stranger := &secured{t: t, cfg: meta.Config{Dir: t.TempDir()}, address: s.address}
	stranger.start()
	s.soon("the cause is named", func(ctx context.Context) error {
		err := listMasters(conn)(ctx)
		if proto.KindOf(err) != proto.Unavailable {
			t.Fatalf("a caller would not retry after: %v", err)
		}
		return refusedWith("does not speak TLS", func(context.Context) error { return err })(ctx)
	})
	if err := listMasters(s.as(credentialsOf(s.cfg.Dir), auth.RoleAdmin))(t.Context()); proto.KindOf(err) != proto.WrongCluster {
		t.Errorf("a new connection to the wrong address must fail at once: %v", err)
	}
	stranger.master.Close()
	s.start()
	s.soon("the master is back", listMasters(conn))
}

func TestStartNeedsFittingCredentials(t *testing.T) {
	t.Parallel()
	s, other := initAndServe(t, 0), initAndServe(t, 0)
	dir, client := s.cfg.Dir, t.TempDir()
	noError(s.join(s.token(s.admin(), &pb.CreateTokenRequest{Role: "client"}), client))
	s.master.Close()
	restored, empty := filepath.Join(t.TempDir(), "restored"), t.TempDir()
	info := noError(backup.Restore(backup.RestoreOptions{FS: disk.OS, Source: dir, Dir: restored, Now: time.Now()}))
	for text, cfg := range map[string]meta.Config{
		"no master's credentials": {Dir: dir, Credentials: auth.None},
		"init --rekey":            {Dir: restored},
		"is for cluster":          {Dir: dir, Credentials: credentialsOf(other.cfg.Dir)},
		"disk is mounted":         {Dir: empty, Credentials: credentialsOf(dir)},
		"none for the role":       {Dir: dir, Credentials: client},
	} {
		_, err := meta.Open(context.Background(), cfg)
		wantText(t, cfg.Dir, err, text)
	}
	if left := noError(os.ReadDir(empty)); len(left) > 0 {
		t.Errorf("a refused start left %v", left)
	}

	withOldKeys := serveOnLoopback(t, meta.Config{Dir: restored, Credentials: credentialsOf(dir)})
	s.soon("identities survive a restore", listMasters(withOldKeys.as(client, auth.RoleClient)))
	withOldKeys.master.Close()

	noError(auth.Found(auth.FoundOptions{Cluster: info.Cluster, MasterDir: credentialsOf(restored), AdminDir: credentialsOf(restored)}))
	rekeyed := serveOnLoopback(t, meta.Config{Dir: restored})
	s.soon("old credentials are void", refusedWith("new keys", listMasters(rekeyed.as(client, auth.RoleClient))))
	noError(rekeyed.join(rekeyed.token(rekeyed.admin(), &pb.CreateTokenRequest{Role: "chunkserver"}), t.TempDir()))
}

func TestBackupFromBeforeARotationNeedsNewKeys(t *testing.T) {
	t.Parallel()
	s := initAndServe(t, 0)
	s.token(s.admin(), &pb.CreateTokenRequest{Role: "client"}) // waits until the keys are logged
	restore := func() (dir string, info backup.Info) {
		s.master.Close()
		dir = filepath.Join(t.TempDir(), "restored")
		return dir, noError(backup.Restore(backup.RestoreOptions{FS: disk.OS, Source: s.cfg.Dir, Dir: dir, Now: time.Now()})).Info
	}
	before, info := restore()
	s.start()
	s.rotate(s.admin())
	s.soon("the master renews", func(context.Context) error {
		if saved := noError(auth.Load(auth.File(credentialsOf(s.cfg.Dir), auth.RoleMaster))).Peer; saved.CA != 2 {
			return fmt.Errorf("%+v", saved)
		}
		return nil
	})
	after, _ := restore()

	_, err := meta.Open(context.Background(), meta.Config{Dir: before, Credentials: credentialsOf(s.cfg.Dir)})
	wantText(t, "an older CA", err, "init --rekey")
	serveOnLoopback(t, meta.Config{Dir: after, Credentials: credentialsOf(s.cfg.Dir)})
	noError(auth.Found(auth.FoundOptions{Cluster: info.Cluster, MasterDir: credentialsOf(before), AdminDir: credentialsOf(before)}))
	rekeyed := serveOnLoopback(t, meta.Config{Dir: before})
	rekeyed.soon("the new keys work", listMasters(rekeyed.as(credentialsOf(before), auth.RoleAdmin)))
}

func TestConversionOfAGroup(t *testing.T) {
	t.Parallel()
	first := serveOnLoopback(t, meta.Config{Dir: t.TempDir()})
	group := []*secured{first}
	for range 2 {
		group = append(group, serveOnLoopback(t, meta.Config{Dir: t.TempDir(), Join: first.address}))
	}
	open, adminDir := first.as(auth.None, auth.RoleAdmin), t.TempDir()
	epoch := func(conn *leader.Conn) (epoch uint64) {
		first.soon("three voters", func(ctx context.Context) error {
			status, err := pb.NewMasterClient(conn).Status(ctx, &pb.StatusRequest{})
			if epoch = status.GetEpoch(); err == nil && strings.Count(fmt.Sprint(status.Masters), "follower") != 2 {
				err = fmt.Errorf("%v", status.Masters)
			}
			return err
		})
		return epoch
	}
	epoch(open)
	first.soon("begin", func(ctx context.Context) error {
		_, err := auth.BeginSecuring(ctx, pb.NewSecurityClient(open), adminDir)
		return err
	})
	first.soon("a second administrator without a token", refusedWith("already has a CA", func(ctx context.Context) error {
		_, err := auth.BeginSecuring(ctx, pb.NewSecurityClient(open), t.TempDir())
		return err
	}))
	first.soon("a master without credentials", refusedWith("no credentials", func(ctx context.Context) error {
		_, err := pb.NewMastersClient(open).Join(ctx, &pb.JoinMasterRequest{})
		return err
	}))

	// A leader without credentials hands back, because the administrator cannot reach it.
	lacksCredentials := func(s *secured) bool {
		_, err := os.Stat(auth.File(credentialsOf(s.cfg.Dir), auth.RoleMaster))
		return err != nil
	}
	before := epoch(open)
	first.soon("transfer", func(ctx context.Context) error {
		if epoch(open) != before {
			return nil
		}
		_, err := pb.NewMastersClient(open).Transfer(ctx, &pb.TransferLeaderRequest{Address: group[slices.IndexFunc(group, lacksCredentials)].address})
		return err
	})
	// Any of them may have led when the conversion began.
	all := &secured{t: t, address: strings.Join(open.Addresses(), ",")}
	admin := pb.NewSecurityClient(all.as(adminDir, auth.RoleAdmin))
	first.soon("the followers are awaited", func(ctx context.Context) error {
		reply, err := admin.ContinueSecuring(ctx, &pb.ContinueSecuringRequest{Force: true})
		if err == nil && len(reply.Waiting) != 2 {
			t.Fatalf("before the followers have joined: %v", reply)
		}
		return err
	})
	first.soon("a chunkserver too early", refusedWith("after the masters", func(ctx context.Context) error {
		_, err := admin.CreateToken(ctx, &pb.CreateTokenRequest{Role: "chunkserver", Secret: make([]byte, 16)})
		return err
	}))
	first.soon("finish", func(ctx context.Context) error {
		for _, s := range group {
			// A leader that was deposed while it began the conversion discards its credentials.
			if lacksCredentials(s) {
				if _, err := all.join(first.token(admin, &pb.CreateTokenRequest{Role: "master"}), credentialsOf(s.cfg.Dir)); err != nil {
					return err
				}
			}
		}
		reply, err := admin.ContinueSecuring(ctx, &pb.ContinueSecuringRequest{})
		if err == nil && reply.Phase != pb.SecurityPhase_PHASE_SECURE {
			err = fmt.Errorf("%v", reply)
		}
		return err
	})
	for _, s := range group {
		first.soon("plaintext is refused", refusedWith("no credentials", listMasters(s.as(auth.None, auth.RoleAdmin))))
	}

	// A member that misses a whole rotation gets back in, and a follower refers a join to the leader.
	group[2].master.Close()
	req := new(pb.RotateCARequest)
	first.soon("rotate", func(ctx context.Context) error {
		reply, err := admin.RotateCA(ctx, req)
		if req.Generation = max(req.Generation, reply.GetGeneration()); err == nil && !reply.Done {
			err = fmt.Errorf("waiting for %v", reply.Waiting)
		}
		return err
	})
	group[2].start()
	first.master.Close()
	for _, s := range group[1:] {
		noError(s.join(first.token(admin, &pb.CreateTokenRequest{Role: "client"}), t.TempDir()))
	}
}
