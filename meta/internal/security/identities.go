package security

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"maps"
	"slices"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// MaxIdentities includes revoked ones, which stay until their certificates have expired.
	MaxIdentities = 1 << 15
	maxMasters    = 64 // identities that are not revoked
	// MaxSkew is how far the clock of a joining machine may be from the master's.
	MaxSkew = 10 * time.Minute
	// MaxLifetime bounds the lifetime of certificates.
	MaxLifetime = 366 * 24 * time.Hour
)

func nameTaken(name string) error {
	return refusal(proto.Exists, "the name %q is taken; choose another, or revoke that identity first", name)
}

// Enroll creates an identity for the holder of a token. from describes the caller.
func (s *Service) Enroll(ctx context.Context, from string, req *pb.EnrollRequest) (*pb.Certificate, error) {
	hash := hashOf(req.Secret)
	if len(req.PublicKey) != ed25519.PublicKeySize {
		return nil, refusal(proto.Malformed, "an Ed25519 key is required")
	}
	if s.keeper.Policy().tokens[tokenKey(hash)] == nil { // a stranger must not queue with administrators
		return nil, errUnknownToken
	}
	var id *pb.IdentityRecord
	repeated := false
	p, err := s.update(ctx, func(p *Policy, c *change) (err error) {
		same := p.enrolled(hash, req.PublicKey)
		if repeated = len(same) > 0; repeated {
			id = same[0]
			return nil
		}
		id, err = p.enroll(c, p.tokens[tokenKey(hash)], req)
		return err
	})
	if err != nil {
		return nil, err
	}
	if !repeated {
		s.keeper.cfg.Audit.Action(from, "join", "identity", id.Name, "role", id.Role, "token", fmt.Sprintf("%x", hash[:6]))
	}
	return s.keeper.issue(p, id)
}

var errUnknownToken = refusal(proto.Unauthenticated, "the cluster does not know this token; it may be older than a restore")

func checkUsable(token *pb.TokenRecord, now time.Time) error {
	if token == nil {
		return errUnknownToken
	}
	if why := spent(token, now); why != "" {
		return refusal(proto.Unauthenticated, "the token %s", why)
	}
	return nil
}

// enrolled returns the identities that a token has created for a key.
func (p *Policy) enrolled(tokenHash, key []byte) []*pb.IdentityRecord {
	return p.live(func(id *pb.IdentityRecord) bool {
		return bytes.Equal(id.Token, tokenHash) && bytes.Equal(id.PublicKey, key)
	})
}

// RoleOfToken checks a token without using it. Until it expires, a used one passes with the key that
// it has enrolled.
func (s *Service) RoleOfToken(secret, key []byte) (auth.Role, error) {
	p, now := s.keeper.Policy(), time.Now()
	token := p.tokens[tokenKey(hashOf(secret))]
	if token != nil && len(key) > 0 && now.Unix() <= token.Info.GetExpires() && len(p.enrolled(token.Hash, key)) > 0 {
		return auth.Role(token.Info.GetRole()), nil
	}
	return auth.Role(token.GetInfo().GetRole()), checkUsable(token, now)
}

func (p *Policy) enroll(c *change, token *pb.TokenRecord, req *pb.EnrollRequest) (*pb.IdentityRecord, error) {
	now := time.Now()
	if token.GetInfo().GetRole() != req.Role {
		return nil, errUnknownToken
	}
	if err := checkUsable(token, now); err != nil {
		return nil, err
	}
	if now.Sub(time.Unix(req.UnixSeconds, 0)).Abs() > MaxSkew {
		return nil, refusal(proto.Invalid, "this machine's clock says %s and the master's %s; synchronize the clocks and use the token again",
			timeText(req.UnixSeconds), timeText(now.Unix()))
	}
	// An interrupted join may be repeated with another token that grants the same.
	name := cmp.Or(token.Info.Name, req.Name)
	same := p.live(func(id *pb.IdentityRecord) bool {
		return bytes.Equal(id.PublicKey, req.PublicKey) && id.Role == req.Role && protobuf.Equal(id.Export, token.Info.Export) &&
			(name == "" || name == id.Name)
	})
	if len(same) == 0 {
		id, err := p.newIdentity(c, token, req, now)
		if err != nil {
			return nil, err
		}
		same = append(same, id)
	}
	id := protobuf.CloneOf(same[0])
	id.Token = token.Hash
	token = protobuf.CloneOf(token)
	token.Info.UsesLeft--
	token.UsedBy = id.Name
	c.put(tokenKey(token.Hash), token)
	c.put(identityKey(id), id)
	return id, nil
}

// newIdentity makes room for a new identity, and returns its record.
func (p *Policy) newIdentity(c *change, token *pb.TokenRecord, req *pb.EnrollRequest, now time.Time) (*pb.IdentityRecord, error) {
	name, err := p.chooseName(token.Info, req)
	if err != nil {
		return nil, err
	}
	id := &pb.IdentityRecord{
		Id: auth.NewID(), Name: name, Role: req.Role, Export: token.Info.Export,
		PublicKey: req.PublicKey, Joined: now.Unix(), Token: token.Hash,
	}
	if err := p.roomForIdentity(c, now); err != nil {
		return nil, err
	}
	if auth.Role(id.Role) == auth.RoleMaster {
		id.SealKey = req.SealKey
		if err := p.shareCAs(c, id); err != nil {
			return nil, err
		}
	}
	return id, nil
}

func (p *Policy) chooseName(token *pb.TokenInfo, req *pb.EnrollRequest) (string, error) {
	if token.Name != "" && req.Name != "" && req.Name != token.Name {
		return "", refusal(proto.Invalid, "the token is for the name %q", token.Name)
	}
	taken := map[string]bool{}
	for _, id := range p.identities {
		taken[id.Name] = taken[id.Name] || id.Revoked == 0
	}
	if name := cmp.Or(token.Name, req.Name); taken[name] {
		return "", nameTaken(name)
	} else if name != "" {
		return name, auth.CheckName(name)
	}
	base := auth.DefaultName(auth.Role(req.Role), req.Host)
	for name, n := base, 2; ; name, n = fmt.Sprintf("%s-%d", base, n), n+1 {
		if _, used := taken[name]; !used { // nor by a revoked one, to keep the audit log clear
			return name, nil
		}
	}
}

// roomForIdentity forgets a revoked identity only when chunkservers, which know just the list of
// revoked ones, would refuse its certificate as expired.
func (p *Policy) roomForIdentity(c *change, now time.Time) error {
	if len(p.identities) < MaxIdentities {
		return nil
	}
	for _, id := range p.identities {
		if id.Revoked != 0 && now.Sub(time.Unix(id.Revoked, 0)) > MaxLifetime {
			c.delete(identityKey(id))
			return nil
		}
	}
	return refusal(proto.NoSpace, "the cluster is at its limit of %d identities, counting those revoked within a year", MaxIdentities)
}

// shareCAs encrypts the CAs for a new master.
func (p *Policy) shareCAs(c *change, master *pb.IdentityRecord) error {
	if _, err := p.signer(); err != nil {
		return err
	}
	if len(p.withRole(auth.RoleMaster)) >= maxMasters {
		return refusal(proto.NoSpace, "there are %d master identities; revoke those that no master uses", maxMasters)
	}
	trust := protobuf.CloneOf(p.trust)
	for i, ca := range p.cas {
		sealed, err := ca.SealFor(master)
		if err != nil {
			return refusal(proto.Malformed, "a master needs a valid X25519 key")
		}
		trust.Cas[i].Secrets = append(trust.Cas[i].Secrets, sealed)
	}
	c.put(trustKey, trust)
	return nil
}

// ListIdentities returns all identities by name.
func (s *Service) ListIdentities() *pb.ListIdentitiesReply {
	connections := map[uint64]uint32{s.keeper.Policy().self: 1}
	for _, e := range s.keeper.gate.Admitted() {
		if e.Peer != nil {
			connections[e.Peer.ID]++
		}
	}
	reply := new(pb.ListIdentitiesReply)
	for _, id := range slices.SortedFunc(maps.Values(s.keeper.Policy().identities), func(a, b *pb.IdentityRecord) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Joined, b.Joined))
	}) {
		reply.Identities = append(reply.Identities, &pb.IdentityInfo{
			Name: id.Name, Role: id.Role, Export: id.Export, Joined: id.Joined, Revoked: id.Revoked, Connections: connections[id.Id],
		})
	}
	return reply
}

// RevokeIdentity ends an identity and the unused tokens that it has created. Its sessions expire as
// those of a dead client do, so that its leases have run out before others go on.
func (s *Service) RevokeIdentity(ctx context.Context, name string) (*pb.RevokeReply, error) {
	reply := new(pb.RevokeReply)
	_, err := s.update(ctx, func(p *Policy, c *change) error {
		id := p.named(name)
		if id == nil {
			return p.findRevoked(name, reply)
		}
		if err := s.checkDispensable(ctx, p, id); err != nil {
			return err
		}
		reply.Role = id.Role
		p.revokeAll(c, id)
		return nil
	})
	if err == nil {
		s.cfg.SyncRevocations(ctx)
	}
	return reply, err
}

// revokeAll ends identities and the unused tokens that they have created.
func (p *Policy) revokeAll(c *change, ids ...*pb.IdentityRecord) {
	trust := protobuf.CloneOf(p.trust)
	for _, id := range ids {
		revoke(c, trust, protobuf.CloneOf(id), time.Now().Unix())
		p.revokeTokens(c, func(t *pb.TokenRecord) bool { return t.Info.GetCreatedBy() == id.Name })
	}
	if !protobuf.Equal(trust, p.trust) {
		c.put(trustKey, trust)
	}
}

func (p *Policy) findRevoked(name string, reply *pb.RevokeReply) error {
	for _, id := range p.identities {
		if id.Name == name {
			reply.Role = id.Role
			return nil
		}
	}
	return refusal(proto.NotFound, "there is no identity named %.80q; see 'distrifs identities list'", name)
}

func (s *Service) checkDispensable(ctx context.Context, p *Policy, id *pb.IdentityRecord) error {
	switch auth.Role(id.Role) {
	case auth.RoleAdmin:
		if len(p.withRole(auth.RoleAdmin)) == 1 {
			return refusal(proto.Busy, "%q is the only administrator; join another first", id.Name)
		}
	case auth.RoleMaster:
		members, _ := s.probeMasters(ctx)
		if _, inUse := members[id.Id]; inUse || id.Id == p.self {
			return refusal(proto.Busy, "a member of the group of masters uses %q; take it out with 'distrifs masters remove' first", id.Name)
		}
	}
	return nil
}
