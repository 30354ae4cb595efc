package auth

import (
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/hpke"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// DefaultLifetime is how long a certificate lasts. It is renewed after half of that.
	DefaultLifetime = 30 * 24 * time.Hour
	// MaxLineage is how many CAs a certificate chain names. Credentials and join tokens from before
	// the oldest of them no longer recognize the cluster.
	MaxLineage = 8

	secretSize = 32
)

// Authority is one generation of a cluster's CA. Its keys derive from one secret.
type Authority struct {
	cluster    proto.ClusterID
	generation uint32
	secret     []byte
	key        ed25519.PrivateKey
}

// NewAuthority makes a CA with a new secret.
func NewAuthority(cluster proto.ClusterID, generation uint32) *Authority {
	return authorityOf(cluster, generation, random(secretSize))
}

func authorityOf(cluster proto.ClusterID, generation uint32, secret []byte) *Authority {
	return &Authority{cluster, generation, secret, ed25519.NewKeyFromSeed(derive(secret, "distrifs ca key"))}
}

func random(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // it never fails
	return b
}

// NewID returns the id of a new identity. It is random, so that a restore cannot cause its reuse.
func NewID() uint64 { return binary.LittleEndian.Uint64(random(8)) | 1 }

func derive(secret []byte, purpose string) []byte {
	key, err := hkdf.Key(sha256.New, secret, nil, purpose, 32)
	if err != nil {
		panic(err) // only for a length that SHA-256 cannot give
	}
	return key
}

// Generation counts the cluster's CAs from 1.
func (a *Authority) Generation() uint32 { return a.generation }

// TokenKey returns the key of this generation's chunk tokens.
func (a *Authority) TokenKey() *pb.NodeSecurity_TokenKey {
	return &pb.NodeSecurity_TokenKey{Generation: a.generation, Key: derive(a.secret, "distrifs chunk tokens")}
}

// Key returns a secret key for a purpose. Only masters can derive it.
func (a *Authority) Key(purpose string) []byte { return derive(a.secret, purpose) }

// Fingerprint identifies the CA in join tokens.
func (a *Authority) Fingerprint() [16]byte { return fingerprint(a.key.Public().(ed25519.PublicKey)) }

func fingerprint(key ed25519.PublicKey) [16]byte {
	sum := sha256.Sum256(key)
	return [16]byte(sum[:])
}

// template describes the CA. It does not expire, so no clock can make it invalid.
func (a *Authority) template() *x509.Certificate {
	return &x509.Certificate{
		Subject:   pkix.Name{CommonName: fmt.Sprintf("DistriFS CA %d", a.generation), Organization: []string{a.cluster.String()}},
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
}

// Endorse returns the certificate of a CA, which may be a itself, signed by a.
func (a *Authority) Endorse(next *Authority) ([]byte, error) {
	return x509.CreateCertificate(rand.Reader, next.template(), a.template(), next.key.Public(), a.key)
}

// Issue returns a certificate for an identity. a is the newest CA in trust.
func (a *Authority) Issue(trust *pb.TrustRecord, id *pb.IdentityRecord, now time.Time, lifetime time.Duration) (*pb.Certificate, error) {
	peer := Peer{
		Cluster: a.cluster, Role: Role(id.Role), ID: id.Id, CA: a.generation,
		Restricted: id.Export != nil, Converting: trust.Phase < pb.SecurityPhase_PHASE_SECURE,
	}
	leaf := &x509.Certificate{
		Subject:   pkix.Name{CommonName: id.Name},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(lifetime), KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
	}
	leaf.URIs = append(leaf.URIs, peer.uri())
	der, err := x509.CreateCertificate(rand.Reader, leaf, a.template(), ed25519.PublicKey(id.PublicKey), a.key)
	if err != nil {
		return nil, err
	}
	issued := &pb.Certificate{Chain: slices.Concat([][]byte{der}, trust.Lineage), TrustVersion: trust.Version}
	for _, ca := range trust.Cas {
		issued.Trusted = append(issued.Trusted, ca.Certificate)
	}
	return issued, nil
}

// Record returns the CA as it is logged, with its secret encrypted for each of the masters.
func (a *Authority) Record(masters []*pb.IdentityRecord) (record *pb.CARecord, err error) {
	record = &pb.CARecord{Generation: a.generation}
	if record.Certificate, err = a.Endorse(a); err != nil {
		return nil, err
	}
	for _, master := range masters {
		sealed, err := a.SealFor(master)
		if err != nil {
			return nil, err
		}
		record.Secrets = append(record.Secrets, sealed)
	}
	return record, nil
}

func sealInfo(cluster proto.ClusterID, generation uint32) []byte {
	return fmt.Appendf(nil, "distrifs ca %v %d", cluster, generation)
}

// SealFor encrypts the CA's secret for a master.
func (a *Authority) SealFor(master *pb.IdentityRecord) (*pb.SealedSecret, error) {
	to, err := hpke.DHKEM(ecdh.X25519()).NewPublicKey(master.SealKey)
	if err != nil {
		return nil, err
	}
	ciphertext, err := hpke.Seal(to, hpke.HKDFSHA256(), hpke.AES256GCM(), sealInfo(a.cluster, a.generation), a.secret)
	return &pb.SealedSecret{Identity: master.Id, Ciphertext: ciphertext}, err
}

// sealKey derives the key to which secrets for an identity are encrypted.
func sealKey(key ed25519.PrivateKey) hpke.PrivateKey {
	private, err := hpke.DHKEM(ecdh.X25519()).DeriveKeyPair(derive(key.Seed(), "distrifs seal key"))
	if err != nil {
		panic(err) // any 32 bytes make an X25519 key
	}
	return private
}

// Unseal recovers a CA with a master's credentials.
func (c *Credentials) Unseal(ca *pb.CARecord) (*Authority, error) {
	i := slices.IndexFunc(ca.Secrets, func(s *pb.SealedSecret) bool { return s.Identity == c.Peer.ID })
	if i < 0 {
		return nil, errors.New("the CA key is not encrypted for this identity")
	}
	info := sealInfo(c.Peer.Cluster, ca.Generation)
	secret, err := hpke.Open(sealKey(c.key), hpke.HKDFSHA256(), hpke.AES256GCM(), info, ca.Secrets[i].Ciphertext)
	if err != nil {
		return nil, fmt.Errorf("decrypt the CA key: %w", err)
	}
	return authorityOf(c.Peer.Cluster, ca.Generation, secret), nil
}
