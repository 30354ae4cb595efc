package auth

import (
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// Role is what kind of process an identity is for.
type Role string

// The roles.
const (
	RoleMaster      Role = "master"
	RoleChunkserver Role = "chunkserver"
	RoleClient      Role = "client"
	RoleAdmin       Role = "admin"
	RoleViewer      Role = "viewer" // sees the status and the web page, and no file
)

// Roles lists all roles.
var Roles = []Role{RoleMaster, RoleChunkserver, RoleClient, RoleAdmin, RoleViewer}

// ParseRole accepts the name of a role.
func ParseRole(text string) (Role, error) {
	if !slices.Contains(Roles, Role(text)) {
		return "", proto.E(proto.Invalid, "", "", fmt.Sprintf("unknown role %.40q: expected master, chunkserver, client, admin or viewer", text))
	}
	return Role(text), nil
}

// Peer is what a certificate says. The name is its common name, and the rest is its only URI:
//
//	distrifs://CLUSTER/ROLE/ID?ca=GENERATION[&converting=1][&restricted=1]
//
// ID is hexadecimal. Addresses are not part of it, so that machines can move.
type Peer struct {
	Cluster proto.ClusterID
	Role    Role
	ID      uint64
	Name    string
	// Restricted marks a client with an export. The masters' log has the details.
	Restricted bool
	// Converting marks a certificate issued while the cluster still served peers without
	// credentials. A server whose certificate lacks it never does, whatever it is told.
	Converting bool
	CA         uint32 // generation of the issuer
	Expires    time.Time
	Key        ed25519.PublicKey

	issued time.Time
}

func (p Peer) String() string { return fmt.Sprintf("%s %q", p.Role, p.Name) }

const (
	uriScheme = "distrifs"
	// backdate lets a clock that is set to the wrong time zone accept a new certificate.
	backdate = 24 * time.Hour
	// maxChain is a leaf and its CA's lineage.
	maxChain = 1 + MaxLineage
)

func (p Peer) uri() *url.URL {
	query := url.Values{"ca": {fmt.Sprint(p.CA)}}
	if p.Converting {
		query.Set("converting", "1")
	}
	if p.Restricted {
		query.Set("restricted", "1")
	}
	return &url.URL{Scheme: uriScheme, Host: p.Cluster.String(), Path: fmt.Sprintf("/%s/%x", p.Role, p.ID), RawQuery: query.Encode()}
}

var errNotOurs = errors.New("the certificate is not one of DistriFS")

// peerOf reads a certificate without verifying it.
func peerOf(leaf *x509.Certificate) (Peer, error) {
	key, ok := leaf.PublicKey.(ed25519.PublicKey)
	if !ok || len(leaf.URIs) != 1 || leaf.URIs[0].Scheme != uriScheme || CheckName(leaf.Subject.CommonName) != nil {
		return Peer{}, errNotOurs
	}
	uri, query := leaf.URIs[0], leaf.URIs[0].Query()
	roleText, idText, _ := strings.Cut(strings.TrimPrefix(uri.Path, "/"), "/")
	cluster, clusterErr := proto.ParseClusterID(uri.Host)
	role, roleErr := ParseRole(roleText)
	id, idErr := strconv.ParseUint(idText, 16, 64)
	ca, caErr := strconv.ParseUint(query.Get("ca"), 10, 32)
	if errors.Join(clusterErr, roleErr, idErr, caErr) != nil || id == 0 || ca == 0 || cluster == (proto.ClusterID{}) {
		return Peer{}, errNotOurs
	}
	return Peer{
		Cluster: cluster, Role: role, ID: id, Name: leaf.Subject.CommonName, CA: uint32(ca), Key: key,
		Restricted: query.Has("restricted"), Converting: query.Has("converting"),
		Expires: leaf.NotAfter, issued: leaf.NotBefore.Add(backdate),
	}, nil
}

// MaxName is the longest name of an identity, in bytes.
const MaxName = 63

// CheckName accepts the names that are safe in logs and on command lines.
func CheckName(name string) error {
	if name == "" || len(name) > MaxName || name[0] == '-' || strings.ContainsFunc(name, func(r rune) bool { return !isNameRune(r) }) {
		return proto.E(proto.Invalid, "", "", fmt.Sprintf(
			`invalid name %.80q: use up to %d letters, digits, ".", "_" and "-", and do not begin with "-"`, name, MaxName))
	}
	return nil
}

func isNameRune(r rune) bool {
	return 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || r == '.' || r == '_' || r == '-'
}

// DefaultName makes a valid name, with room for a suffix, from a role and any host name.
func DefaultName(role Role, host string) string {
	host, _, _ = strings.Cut(host, ".")
	name := string(role) + "-" + strings.Map(func(r rune) rune {
		if isNameRune(r) {
			return r
		}
		return -1
	}, host)
	return strings.TrimRight(name[:min(len(name), MaxName-8)], "-")
}

// signedBy reports whether a chain leads to one of the roots, at any time.
func signedBy(chain []*x509.Certificate, roots *x509.CertPool) bool {
	if len(chain) == 0 || len(chain) > maxChain {
		return false
	}
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{
		Roots: roots, Intermediates: intermediates, CurrentTime: chain[0].NotBefore,
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	return err == nil
}

// checkTime says why the certificate is not valid now, or returns "".
func (p Peer) checkTime(now time.Time) string {
	switch {
	case now.Before(p.issued.Add(-backdate)):
		return "was issued in the future, on " + timeText(p.issued)
	case now.After(p.Expires):
		return "expired on " + timeText(p.Expires)
	}
	return ""
}

func timeText(t time.Time) string { return t.UTC().Format(time.DateTime) + " UTC" }

// WasRevoked precedes the time in a master's refusal of a revoked identity.
const WasRevoked = "was revoked on "

// IsRevoked reports whether a master has refused the caller's identity as revoked.
func IsRevoked(err error) bool {
	return proto.KindOf(err) == proto.Unauthenticated && strings.Contains(err.Error(), WasRevoked)
}
