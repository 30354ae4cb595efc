package auth

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	joinTimeout   = 10 * time.Second // spans several elections
	enrollTimeout = 3 * time.Second  // for one master

	// ProbeTimeout is how long a master tries to connect to the caller of Preflight.
	ProbeTimeout = 3 * time.Second
)

// JoinOptions are the arguments of Join.
type JoinOptions struct {
	Token   JoinToken
	Masters []string
	Dir     string // for the credentials
	Name    string // of the identity; empty: the token's, or one made of role and host
	Host    string // for a made name; empty: this machine's
	Replace bool   // any credentials of the token's role in Dir
	Dial    DialFunc
}

func newKey() ed25519.PrivateKey { return ed25519.NewKeyFromSeed(random(ed25519.SeedSize)) }

func hostname() string {
	host, _ := os.Hostname() // only a default for names
	return host
}

// checkVacant refuses to overwrite credentials, and a directory that cannot take any.
func checkVacant(dir string, role Role, replace bool) error {
	if dir == "" || dir == None {
		return proto.E(proto.Invalid, "", "", "a directory for the credentials is required")
	}
	if _, err := os.Lstat(File(dir, role)); err == nil && !replace {
		return proto.E(proto.Exists, "", "", fmt.Sprintf("%s already holds credentials; choose another directory, or replace them with --force", File(dir, role)))
	}
	return checkWritable(dir)
}

// Join exchanges a token for credentials and saves them. What can be checked on this machine is
// checked before the token is used. It can be repeated after any failure.
func Join(ctx context.Context, o JoinOptions) (*Credentials, error) {
	if o.Name != "" {
		if err := CheckName(o.Name); err != nil {
			return nil, err
		}
	}
	if err := checkVacant(o.Dir, o.Token.Role, o.Replace); err != nil {
		return nil, err
	}
	key, keyFile := pendingKey(o.Dir, o.Token.Role), PendingKeyFile(o.Dir, o.Token.Role)
	mayBeEnrolled := key != nil
	if key == nil {
		key = newKey()
		if err := savePrivate(keyFile, key.Seed()); err != nil {
			return nil, fmt.Errorf("cannot save credentials in %s: %w", o.Dir, err)
		}
	}
	req := &pb.EnrollRequest{
		Secret: o.Token.Secret[:], Role: string(o.Token.Role), Name: o.Name, Host: cmp.Or(o.Host, hostname()),
		PublicKey: key.Public().(ed25519.PublicKey), SealKey: sealKey(key).PublicKey().Bytes(),
	}
	reply, err := askLeader(ctx, &o, enrollTimeout, func(ctx context.Context, conn *grpc.ClientConn) (*pb.EnrollReply, error) {
		// The master may use up the token, so an interrupted caller still waits for the reply.
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), enrollTimeout)
		defer cancel()
		req.UnixSeconds = time.Now().Unix()
		reply, err := pb.NewEnrollmentClient(conn).Enroll(ctx, req)
		refusals := []proto.Kind{proto.Unauthenticated, proto.WrongCluster, proto.Invalid, proto.Exists}
		mayBeEnrolled = mayBeEnrolled || reply.GetLeader() == "" && !slices.Contains(refusals, proto.KindOf(proto.FromStatus(err)))
		return reply, err
	})
	if !mayBeEnrolled {
		_ = os.Remove(keyFile) // an unused key is harmless
	}
	if proto.KindOf(err) == proto.Unauthenticated {
		return nil, fmt.Errorf("%w; create a new token with 'distrifs token create'", err)
	} else if err != nil {
		return nil, err
	}
	c, err := saveNew(File(o.Dir, o.Token.Role), key, reply.Certificate)
	if err == nil {
		_ = os.Remove(keyFile) // pendingKey ignores it from now on
	}
	return c, err
}

// Preflight checks a token without using it, and has the leader connect to the addresses in probes.
func Preflight(ctx context.Context, o JoinOptions, probes []string) (*pb.PreflightReply, error) {
	req := &pb.PreflightRequest{Secret: o.Token.Secret[:], Probes: probes}
	if key := pendingKey(o.Dir, o.Token.Role); key != nil {
		req.PublicKey = key.Public().(ed25519.PublicKey)
	}
	return askLeader(ctx, &o, enrollTimeout+ProbeTimeout, func(ctx context.Context, conn *grpc.ClientConn) (*pb.PreflightReply, error) {
		return pb.NewSetupClient(conn).Preflight(ctx, req)
	})
}

func saveNew(path string, key ed25519.PrivateKey, certificate *pb.Certificate) (*Credentials, error) {
	c, err := newCredentials(path, key, certificate)
	if err == nil {
		err = c.save()
	}
	if err != nil {
		return nil, fmt.Errorf("save the credentials in %s: %w", path, err)
	}
	return c, nil
}

// askLeader asks the masters in turn, and the leader that one of them names, until there is a verdict.
func askLeader[R interface{ GetLeader() string }](ctx context.Context, o *JoinOptions, timeout time.Duration,
	call func(context.Context, *grpc.ClientConn) (R, error)) (none R, _ error) {
	masters := o.Masters
	if o.Dial == nil {
		dial.Names.Await(ctx, masters)
		masters = dial.LiveFirst(ctx, masters)
	}
	limited, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	ask := func(address string) (reply R, err error) {
		err = callMaster(limited, address, o.Dial, timeout, transport{handshake: o.handshake}, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			reply, err = call(ctx, conn)
			return err
		})
		return reply, err
	}
	var last error = proto.E(proto.Invalid, "", "", "no master address")
	for delays := backoff.Reconnect.Start(); len(masters) > 0; {
		wrong := 0
		for _, address := range masters {
			reply, err := ask(address)
			if reply.GetLeader() != "" {
				address = reply.GetLeader()
				reply, err = ask(address)
			}
			if err == nil && reply.GetLeader() == "" {
				return reply, nil
			}
			if err == nil || limited.Err() != nil {
				continue
			}
			kind := proto.KindOf(err)
			last = proto.E(kind, "join", address, proto.ToFailure(err).Detail)
			if kind == proto.WrongCluster { // that master may be the only one without credentials
				wrong++
			} else if kind != proto.Unavailable && kind != proto.Timeout {
				return none, last
			}
		}
		if wrong == len(masters) || delays.Wait(limited) != nil {
			break
		}
	}
	if ctx.Err() != nil {
		return none, context.Cause(ctx)
	}
	return none, last
}

// handshake accepts only a master whose CA is the token's, or descends from it.
func (o *JoinOptions) handshake(ctx context.Context, _ string, raw net.Conn) (net.Conn, error) {
	conn, err := handshakeClient(ctx, raw, nil, func(server Peer, chain []*x509.Certificate) error {
		roots := x509.NewCertPool()
		for _, ca := range chain[1:] {
			if key, ok := ca.PublicKey.(ed25519.PublicKey); ok && fingerprint(key) == o.Token.Fingerprint {
				roots.AddCert(ca)
			}
		}
		if !signedBy(chain, roots) {
			return proto.E(proto.WrongCluster, "", "", fmt.Sprintf("the token was not made by this cluster (%v); check the master's address", server.Cluster))
		}
		if other, _ := find([]string{o.Dir}, Roles, func(c *Credentials) bool { return c.Peer.Cluster != server.Cluster }); other != nil && !o.Replace {
			return proto.E(proto.Invalid, "", "", fmt.Sprintf("%s is for another cluster; give each cluster its own --credentials directory", other.Path))
		}
		return checkServer(server, RoleMaster)
	})
	if isPlaintext(err) {
		return nil, proto.E(proto.WrongCluster, "", "", "this master does not speak TLS, so the token is not for its cluster; check the master's address")
	}
	return conn, err
}

// BeginSecuring starts the conversion of an open cluster, and saves the credentials of its first
// administrator in dir.
func BeginSecuring(ctx context.Context, master pb.SecurityClient, dir string) (*Credentials, error) {
	if err := checkVacant(dir, RoleAdmin, false); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	key := newKey()
	req := &pb.BeginSecuringRequest{PublicKey: key.Public().(ed25519.PublicKey), Host: hostname()}
	for delays := backoff.Reconnect.Start(); ; {
		certificate, err := master.BeginSecuring(ctx, req)
		if err = proto.FromStatus(err); err == nil {
			return saveNew(File(dir, RoleAdmin), key, certificate)
		}
		if proto.KindOf(err) != proto.Unavailable || delays.Wait(ctx) != nil {
			return nil, err
		}
	}
}
