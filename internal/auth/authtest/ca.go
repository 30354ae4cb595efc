package authtest

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"os"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// CA is the certificate authority of a cluster.
type CA struct {
	Cluster proto.ClusterID
	Phase   pb.SecurityPhase // in which certificates are issued; PHASE_SECURE at first

	t         testing.TB
	authority *auth.Authority
}

// NewCA returns the CA of a new cluster.
func NewCA(t testing.TB) *CA {
	cluster := proto.ClusterID(uuid.New())
	return &CA{Cluster: cluster, Phase: pb.SecurityPhase_PHASE_SECURE, t: t, authority: auth.NewAuthority(cluster, 1)}
}

func (ca *CA) check(err error) {
	if ca.t.Helper(); err != nil {
		ca.t.Fatal(err)
	}
}

// Dir returns a directory with the credentials of a new identity.
func (ca *CA) Dir(role auth.Role) string {
	public, private, err := ed25519.GenerateKey(nil)
	ca.check(err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	ca.check(err)
	record, err := ca.authority.Record(nil)
	ca.check(err)
	trust := &pb.TrustRecord{Phase: ca.Phase, Version: 1, Cas: []*pb.CARecord{record}, Lineage: [][]byte{record.Certificate}}
	identity := &pb.IdentityRecord{Id: auth.NewID(), Name: "test-" + string(role), Role: string(role), PublicKey: public}
	issued, err := ca.authority.Issue(trust, identity, time.Now(), auth.DefaultLifetime)
	ca.check(err)
	var text []byte
	for _, block := range []*pem.Block{
		{Type: "DISTRIFS CREDENTIALS", Headers: map[string]string{"Format": "1", "Trust-Version": "1"}},
		{Type: "PRIVATE KEY", Bytes: key},
		{Type: "CERTIFICATE", Bytes: issued.Chain[0]},
		{Type: "CERTIFICATE", Bytes: record.Certificate},
		{Type: "DISTRIFS CA", Bytes: record.Certificate},
	} {
		text = append(text, pem.EncodeToMemory(block)...)
	}
	dir := ca.t.TempDir()
	ca.check(os.WriteFile(auth.File(dir, role), text, 0o600))
	return dir
}

// Source returns the credentials of a new identity.
func (ca *CA) Source(role auth.Role) *auth.Source {
	source, err := auth.Open(auth.Options{Dir: ca.Dir(role), Roles: []auth.Role{role}})
	ca.check(err)
	return source
}

// Security returns what a master would send to a chunkserver.
func (ca *CA) Security(revoked ...uint64) *pb.NodeSecurity {
	return &pb.NodeSecurity{
		State:     &pb.SecurityState{Phase: ca.Phase, TrustVersion: 1},
		TokenKeys: []*pb.NodeSecurity_TokenKey{ca.authority.TokenKey()}, Revoked: revoked,
	}
}

// Token issues a chunk token to the identity of a source.
func (ca *CA) Token(to *auth.Source, access auth.ChunkAccess) proto.ChunkToken {
	access.Identity = to.Credentials().Peer.ID
	return auth.NewTokenKeys(ca.Security().TokenKeys).Issue(access)
}
