package meta

import (
	"fmt"
	"slices"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// rule says who may call an RPC.
type rule struct {
	roles []auth.Role
	// openBefore is the phase from which on credentials are required.
	openBefore pb.SecurityPhase
}

var (
	fileRoles  = []auth.Role{auth.RoleClient, auth.RoleAdmin}
	viewRoles  = []auth.Role{auth.RoleAdmin, auth.RoleViewer}
	adminRole  = []auth.Role{auth.RoleAdmin}
	keyRoles   = []auth.Role{auth.RoleAdmin, auth.RoleMaster} // a master has the CA's key anyway
	masterRole = []auth.Role{auth.RoleMaster}
	nodeRole   = []auth.Role{auth.RoleChunkserver}
)

const (
	never        = pb.SecurityPhase_PHASE_OPEN
	untilCA      = pb.SecurityPhase_PHASE_SERVERS
	untilClients = pb.SecurityPhase_PHASE_CLIENTS
	untilSecure  = pb.SecurityPhase_PHASE_SECURE
)

var (
	forAll          = rule{auth.Roles, untilSecure}
	forFiles        = rule{fileRoles, untilSecure}
	forReports      = rule{viewRoles, untilSecure}
	forOperators    = rule{adminRole, untilSecure}
	forMasters      = rule{masterRole, untilSecure}
	forChunkservers = rule{nodeRole, untilSecure}
	forKeyHolders   = rule{keyRoles, never}
)

// allows returns nil if a peer, which is nil without credentials, may make the call.
func (r rule) allows(peer *auth.Peer, phase pb.SecurityPhase) error {
	switch {
	case peer == nil && phase < r.openBefore, peer != nil && slices.Contains(r.roles, peer.Role):
		return nil
	case peer == nil && phase == pb.SecurityPhase_PHASE_OPEN:
		return proto.E(proto.NotSupported, "manage identities", "", "this cluster is open and has no identities; 'distrifs secure' converts it")
	case peer == nil:
		return auth.ErrNoCredentials
	case len(r.roles) == 0:
		return proto.E(proto.NotPermitted, "", "", "no identity may make this call")
	}
	needed := r.roles[0]
	if slices.Contains(r.roles[1:], auth.RoleViewer) {
		needed += " or " + auth.RoleViewer
	}
	return proto.E(proto.NotPermitted, "", "", fmt.Sprintf("%q has the role %s, and this needs the role %s", peer.Name, peer.Role, needed))
}
