package security

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// From feature level 17, the log says which identity each master uses, so that any later leader can
// revoke that of a removed one, dead or alive:
//
//	member/GROUP/ID  IdentityRecord with only the id; GROUP and ID are 16 hexadecimal digits
//
// A record outlasts its member until the revocation is logged, which also deletes it.
const memberPrefix = "member/"

// Group is the group of masters, while no change of it is in progress.
type Group struct {
	ID, Self uint64 // ID is 0 until a second master joins
	Members  []uint64
	// Settled says that no member still counts on the vote of a removed one.
	Settled bool
}

func (g Group) prefix() string           { return fmt.Sprintf("%s%016x/", memberPrefix, g.ID) }
func (g Group) key(member uint64) string { return fmt.Sprintf("%s%016x", g.prefix(), member) }

// NoteMember remembers the credentials with which a master has called. peer may be nil.
func (k *Keeper) NoteMember(member uint64, peer *auth.Peer) {
	if peer != nil && peer.Role == auth.RoleMaster {
		k.members.Add(member, peer.ID)
	}
}

// IsRevoked reports whether peer has the key of a revoked identity.
func (k *Keeper) IsRevoked(peer auth.Peer) bool {
	id := k.Policy().identities[peer.ID]
	return id.GetRevoked() != 0 && peer.Key.Equal(publicKey(id.PublicKey))
}

// identityOf returns the identity that a member uses or last used, or nil if that is unknown.
func (k *Keeper) identityOf(p *Policy, g Group, member uint64) *pb.IdentityRecord {
	if member == g.Self {
		return p.identities[p.self]
	}
	if id, heard := k.members.Peek(member); heard {
		return p.identities[id]
	}
	return p.identities[p.members[g.key(member)]]
}

// FollowGroup logs the identities of the members, and revokes those of removed ones.
func (s *Service) FollowGroup(ctx context.Context, g Group) error {
	if s.cfg.Store.FeatureLevel() < proto.FeatureLevel17 {
		return nil
	}
	var probe change
	if s.followGroup(s.keeper.Policy(), &probe, g); len(probe.Records) == 0 { // the usual case waits for nobody
		return nil
	}
	var names []string
	_, err := s.update(ctx, func(p *Policy, c *change) error {
		names = s.followGroup(p, c, g)
		return nil
	})
	if err != nil || len(names) == 0 {
		return err
	}
	for _, name := range names {
		s.keeper.cfg.Audit.Action("this master", "revoke the identity of a removed master", "identity", name)
	}
	s.cfg.SyncRevocations(ctx)
	return nil
}

// followGroup returns the names that it revokes.
func (s *Service) followGroup(p *Policy, c *change, g Group) (names []string) {
	current, inUse, allKnown := map[string]bool{}, map[uint64]bool{}, true
	for _, member := range g.Members {
		key, id := g.key(member), s.keeper.identityOf(p, g, member)
		current[key], inUse[id.GetId()], allKnown = true, true, allKnown && id != nil
		if id != nil && g.ID != 0 && p.members[key] != id.Id {
			c.put(key, &pb.IdentityRecord{Id: id.Id})
		}
	}
	var ended []*pb.IdentityRecord
	for _, key := range slices.Sorted(maps.Keys(p.members)) {
		switch id := p.identities[p.members[key]]; {
		case current[key]:
		case !strings.HasPrefix(key, g.prefix()): // a restore has ended that group, and removed nobody
			c.delete(key)
		case id == nil || id.Revoked != 0 || inUse[id.Id] || slices.Contains(ended, id):
			c.delete(key)
		case allKnown && g.Settled: // otherwise a revocation could lock out a master that is needed
			c.delete(key)
			ended, names = append(ended, id), append(names, id.Name)
		}
	}
	if len(ended) > 0 {
		p.revokeAll(c, ended...)
	}
	return names
}

// HandOn keeps the identity of a member that is being replaced valid if its successor uses it too.
// Otherwise a failover between the removal and the admission would revoke it.
func (s *Service) HandOn(ctx context.Context, g Group, previous, joiner uint64) error {
	_, err := s.update(ctx, func(p *Policy, c *change) error {
		if id := s.keeper.identityOf(p, g, joiner); id != nil && p.members[g.key(previous)] == id.Id {
			c.delete(g.key(previous))
		}
		return nil
	})
	return err
}

// DescribeRemoval says what FollowGroup has done with the identity of a member that has left g.
// before is the policy from just before the removal.
func (s *Service) DescribeRemoval(before *Policy, g Group, member uint64) *pb.RemoveMasterReply {
	const byHand = "find it with 'distrifs identities list', and run 'distrifs identities revoke NAME'"
	p := s.keeper.Policy()
	id := p.identities[before.members[g.key(member)]]
	switch {
	case p.State == nil:
		return &pb.RemoveMasterReply{}
	case id == nil:
		return &pb.RemoveMasterReply{NotRevoked: "the cluster has not recorded it, as before an upgrade is finished; " + byHand}
	case id.Revoked != 0:
		return &pb.RemoveMasterReply{Revoked: id.Name}
	case p.members[g.key(member)] != 0:
		return &pb.RemoveMasterReply{NotRevoked: fmt.Sprintf(
			"a master that has not been heard from may also use %q; it is revoked once that master has returned or is removed", id.Name)}
	}
	return &pb.RemoveMasterReply{NotRevoked: fmt.Sprintf(
		"another master also uses %q; give that one its own with 'distrifs join --force', and then run 'distrifs identities revoke %s'", id.Name, printable.Word(id.Name))}
}
