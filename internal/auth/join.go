package auth

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	joinTimeout   = 10 * time.Second // spans several elections
	enrollTimeout = 3 * time.Second  // for one master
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
// checked before the token is used.
func Join(ctx context.Context, o JoinOptions) (*Credentials, error) {
	if o.Name != "" {
		if err := CheckName(o.Name); err != nil {
			return nil, err
		}
	}
	if err := checkVacant(o.Dir, o.Token.Role, o.Replace); err != nil {
		return nil, err
	}
	key := newKey()
	certificate, err := o.enroll(ctx, &pb.EnrollRequest{
		Secret: o.Token.Secret[:], Role: string(o.Token.Role), Name: o.Name, Host: cmp.Or(o.Host, hostname()),
		PublicKey: key.Public().(ed25519.PublicKey), SealKey: sealKey(key).PublicKey().Bytes(),
	})
	if err != nil {
		return nil, err
	}
	return saveNew(File(o.Dir, o.Token.Role), key, certificate)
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

// enroll asks the masters in turn, and the leader that one of them names, until there is a verdict.
func (o *JoinOptions) enroll(ctx context.Context, req *pb.EnrollRequest) (*pb.Certificate, error) {
	if o.Dial == nil {
		dial.Names.Await(ctx, o.Masters)
	}
	limited, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var last error = proto.E(proto.Invalid, "", "", "no master address")
	for delays := backoff.Reconnect.Start(); len(o.Masters) > 0; {
		wrong := 0
		for _, address := range o.Masters {
			reply, err := o.ask(limited, address, req)
			if reply.GetLeader() != "" {
				address = reply.Leader
				reply, err = o.ask(limited, address, req)
			}
			if reply.GetCertificate() != nil {
				return reply.Certificate, nil
			}
			if err == nil || limited.Err() != nil {
				continue
			}
			kind := proto.KindOf(err)
			last = proto.E(kind, "join", address, proto.ToFailure(err).Detail)
			if kind == proto.WrongCluster { // that master may be the only one without credentials
				wrong++
			} else if kind != proto.Unavailable && kind != proto.Timeout {
				return nil, last
			}
		}
		if wrong == len(o.Masters) || delays.Wait(limited) != nil {
			break
		}
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return nil, last
}

func (o *JoinOptions) ask(ctx context.Context, address string, req *pb.EnrollRequest) (reply *pb.EnrollReply, err error) {
	req.UnixSeconds = time.Now().Unix()
	err = callEnrollment(ctx, address, o.Dial, enrollTimeout, transport{handshake: o.handshake}, func(ctx context.Context, master pb.EnrollmentClient) (err error) {
		reply, err = master.Enroll(ctx, req)
		return err
	})
	return reply, err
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
			return proto.E(proto.WrongCluster, "", "", fmt.Sprintf("the token was not made by this cluster (%v); check --master", server.Cluster))
		}
		if other, _ := find([]string{o.Dir}, Roles, func(c *Credentials) bool { return c.Peer.Cluster != server.Cluster }); other != nil && !o.Replace {
			return proto.E(proto.Invalid, "", "", fmt.Sprintf("%s is for another cluster; give each cluster its own --credentials directory", other.Path))
		}
		return checkServer(server, RoleMaster)
	})
	if isPlaintext(err) {
		return nil, proto.E(proto.WrongCluster, "", "", "this master does not speak TLS, so the token is not for its cluster; check --master")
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
