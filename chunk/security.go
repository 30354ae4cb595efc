package chunk

import (
	"fmt"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/dataauth"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (c *Config) openCredentials() (*auth.Source, error) {
	return auth.Open(auth.Options{
		Dir: c.Credentials, Search: c.CredentialsSearch, Roles: []auth.Role{auth.RoleChunkserver}, Log: c.Logger,
	})
}

// checkCredentials refuses credentials of a cluster other than that of the data directories.
func checkCredentials(c *auth.Credentials, store *Store) error {
	m := store.membership.Load()
	if c == nil || m == nil || m.cluster == c.Peer.Cluster {
		return nil
	}
	return proto.E(proto.WrongCluster, "use credentials", c.Path, fmt.Sprintf(
		"they are for cluster %v, but the data directories belong to cluster %v; check --credentials and --dir", c.Peer.Cluster, m.cluster))
}

// newBorrower borrows as a chunkserver, which needs no token.
func newBorrower(dialer dataauth.Dialer) borrower {
	b := loan.NewBorrower(dialer.Loans)
	return func(address string, chunk uuid.UUID, version proto.Version) (*loan.Replica, error) {
		return b.Borrow(address, chunk, version, proto.ChunkToken{})
	}
}

// applySecurity passes on what a registered chunkserver hears about security, and reports whether
// there was anything.
func (a *agent) applySecurity(security *pb.NodeSecurity, phase pb.SecurityPhase) bool {
	cluster := a.store.membership.Load().cluster
	switch {
	case security != nil:
		a.guard.Update(cluster, security)
	case phase != pb.SecurityPhase_PHASE_OPEN:
		a.source.Announce(cluster, &pb.SecurityState{Phase: phase})
	default:
		return false
	}
	return true
}
