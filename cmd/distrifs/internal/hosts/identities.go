package hosts

import (
	"net"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
)

// identitiesOf returns the valid identities of a host: those that its chunkservers use, and those
// that 'distrifs join' has named after it. Any that may be in use elsewhere are returned apart. With
// predecessor, it leaves out the newest of each role. The command's own comes last.
func (v *view) identitiesOf(h *host, predecessor bool) (own, inUse []string) {
	all := filter(v.identities, func(id *pb.IdentityInfo) bool { return id.Revoked == 0 && v.owns(h, id) })
	for _, id := range all {
		isNewer := func(o *pb.IdentityInfo) bool {
			return o.Role == id.Role && (o.Joined > id.Joined || o.Joined == id.Joined && o.Name > id.Name)
		}
		switch {
		case predecessor && (id.Connections > 0 || !slices.ContainsFunc(all, isNewer)):
		case v.usedElsewhere(h, id):
			inUse = append(inUse, id.Name)
		default:
			own = append(own, id.Name)
		}
	}
	if i := slices.Index(own, v.self); i >= 0 {
		own = append(slices.Delete(own, i, i+1), v.self)
	}
	return own, inUse
}

func (v *view) owns(h *host, id *pb.IdentityInfo) bool {
	if h.hasChunkserver(id.Name) {
		return true
	}
	// The name of one host can be that of another with a number, or differ only in its domain.
	fit := control.FitOf(id, h.hostnames(), v.identities)
	return fit > control.Unrelated && !slices.ContainsFunc(v.hosts, func(other *host) bool {
		return other != h && other.servers()+len(other.mounts) > 0 && control.FitOf(id, other.hostnames(), v.identities) >= fit
	})
}

func (h *host) hasChunkserver(identity string) bool {
	return slices.ContainsFunc(h.nodes, func(n *pb.NodeStatus) bool { return n.Identity == identity })
}

// hostnames returns what the host's kernel may be called.
func (h *host) hostnames() []string {
	names := filter(h.aliases, func(a string) bool { return a != thisMachine && net.ParseIP(a) == nil })
	for _, n := range h.nodes {
		if name, ok := strings.CutPrefix(n.Identity, string(auth.RoleChunkserver)+"-"); ok && len(names) == 0 {
			names = append(names, name)
		}
	}
	return names
}

// usedElsewhere also holds for an identity with connections that nothing on h accounts for. The
// leader itself protects the identities of masters.
func (v *view) usedElsewhere(h *host, id *pb.IdentityInfo) bool {
	accounted := id.Role == string(auth.RoleMaster) || h.hasChunkserver(id.Name) || id.Name == v.self && h.hasAlias(thisMachine) ||
		slices.ContainsFunc(h.mounts, func(s *pb.SessionStatus) bool { return s.Identity == id.Name })
	return id.Connections > 0 && !accounted || !v.servesOnlyHere(h, id.Name)
}

// servesOnlyHere reports whether no chunkserver or mount of another host has an identity.
func (v *view) servesOnlyHere(h *host, identity string) bool {
	return !slices.ContainsFunc(v.hosts, func(other *host) bool {
		return other != h && (slices.ContainsFunc(other.chunkservers(), func(n *pb.NodeStatus) bool { return n.Identity == identity }) ||
			slices.ContainsFunc(other.mounts, func(s *pb.SessionStatus) bool { return s.Identity == identity }))
	})
}
