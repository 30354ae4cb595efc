package security

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Chunkservers keep the revocations and present them at each registration, so that a master which
// was restored from before them learns of them before it serves.
//
// The format, version 1, is a pb.SealedRevocations. It has an encoded pb.Revocations and its
// HMAC-SHA256 under a key of each CA in use. Only masters have those keys, so a chunkserver can
// withhold revocations but not invent any. Another version needs another purpose for the keys.
const revocationsPurpose = "distrifs revocations 1"

func macOf(key, data []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write(data)
	return mac.Sum(nil)
}

func sealRevocations(list *pb.Revocations, keys ...[]byte) ([]byte, error) {
	encoded, err := protobuf.Marshal(list)
	if err != nil {
		return nil, err
	}
	sealed := &pb.SealedRevocations{Revocations: encoded}
	for _, key := range keys {
		sealed.Macs = append(sealed.Macs, macOf(key, encoded))
	}
	return protobuf.Marshal(sealed)
}

// openRevocations returns nil unless the list was sealed with the key.
func openRevocations(data, key []byte) *pb.Revocations {
	sealed, list := new(pb.SealedRevocations), new(pb.Revocations)
	if protobuf.Unmarshal(data, sealed) != nil {
		return nil
	}
	want := macOf(key, sealed.Revocations)
	if !slices.ContainsFunc(sealed.Macs, func(mac []byte) bool { return hmac.Equal(mac, want) }) ||
		protobuf.Unmarshal(sealed.Revocations, list) != nil {
		return nil
	}
	return list
}

// sealedRevocations is empty while there is nothing that a restore could undo.
func (p *Policy) sealedRevocations() ([]byte, error) {
	if len(p.cas) == 0 || len(p.Node.Revoked) == 0 && p.cas[0].Generation() == 1 {
		return nil, nil
	}
	list := &pb.Revocations{
		TrustVersion: p.trust.Version, NewestCa: p.cas[0].Generation(), OldestCa: p.cas[len(p.cas)-1].Generation(),
	}
	for _, id := range p.Node.Revoked {
		list.Identities = append(list.Identities, &pb.Revocations_Identity{Id: id, Revoked: p.identities[id].Revoked})
	}
	return sealRevocations(list, p.keysFor(revocationsPurpose)...)
}

// keysFor returns a key of each CA, the newest first.
func (p *Policy) keysFor(purpose string) (keys [][]byte) {
	for _, ca := range p.cas {
		keys = append(keys, ca.Key(purpose))
	}
	return keys
}

// Learn logs the revocations that a chunkserver presents and the log lacks. It ignores lists that
// the newest CA has not sealed. The error is an *Unfit if this master must not finish its restore.
func (s *Service) Learn(ctx context.Context, lists [][]byte) error {
	for _, data := range lists {
		p := s.keeper.Policy()
		if len(p.cas) == 0 {
			return nil
		}
		list := openRevocations(data, p.cas[0].Key(revocationsPurpose))
		if list == nil {
			continue
		}
		if err := p.checkFit(list, s.cfg.Dir); err != nil {
			if s.cfg.Store.LastRestore().Pending {
				return err
			}
			s.keeper.cfg.Log.Error("a chunkserver knows of a revocation that this master cannot apply", "error", err)
		}
		if err := s.apply(ctx, list); err != nil {
			return err
		}
	}
	return nil
}

// Unfit says that a restored master's own keys were revoked or replaced after its backup.
type Unfit struct{ error }

func (u *Unfit) Unwrap() error { return u.error }

func (p *Policy) checkFit(list *pb.Revocations, dir string) error {
	why := ""
	switch {
	case list.NewestCa > p.cas[0].Generation():
		why = "it was restored from before 'distrifs ca rotate'; restore a newer backup"
	case slices.ContainsFunc(list.Identities, func(r *pb.Revocations_Identity) bool { return r.Id == p.self }):
		why = "this master's identity was revoked after the backup; use the master.pem of another master"
	default:
		return nil
	}
	return &Unfit{proto.E(proto.Invalid, "serve", dir, why+", or run 'distrifs init --rekey' on this directory")}
}

func (s *Service) apply(ctx context.Context, list *pb.Revocations) error {
	var probe change
	if s.keeper.Policy().merge(&probe, list); len(probe.Records) == 0 { // the usual case waits for nobody
		return nil
	}
	var names []string
	_, err := s.update(ctx, func(p *Policy, c *change) error {
		names = p.merge(c, list)
		return nil
	})
	if err != nil {
		return err
	}
	for _, name := range names {
		s.keeper.cfg.Audit.Action("this master", "repeat a revocation from after the backup", "identity", name)
	}
	return nil
}

// merge adds to c what the policy lacks of list, and returns the names that it revokes.
func (p *Policy) merge(c *change, list *pb.Revocations) (names []string) {
	trust, room := protobuf.CloneOf(p.trust), MaxIdentities-len(p.identities)
	for _, r := range list.Identities {
		id := protobuf.CloneOf(p.identities[r.Id])
		if id == nil && room > 0 { // it joined after the backup, and a later restore may know it
			id, room = &pb.IdentityRecord{Id: r.Id, Name: fmt.Sprintf("unknown-%016x", r.Id), Joined: r.Revoked}, room-1
		}
		if id != nil && id.Revoked == 0 && id.Id != p.self {
			revoke(c, trust, id, r.Revoked)
			names = append(names, id.Name)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(p.tokens)) {
		if token := p.tokens[key]; slices.Contains(names, token.Info.GetCreatedBy()) {
			c.delete(key)
		}
	}
	if len(trust.Cas) > 0 && list.NewestCa == trust.Cas[0].Generation && list.TrustVersion > trust.Version {
		trust.Version = list.TrustVersion
		trust.Cas = slices.DeleteFunc(trust.Cas, func(ca *pb.CARecord) bool { return ca.Generation < list.OldestCa })
	}
	if !protobuf.Equal(trust, p.trust) {
		c.put(trustKey, trust)
	}
	return names
}

// revoke changes id and trust, which must be copies. The caller logs trust.
func revoke(c *change, trust *pb.TrustRecord, id *pb.IdentityRecord, when int64) {
	id.Revoked = when
	c.put(identityKey(id), id)
	if auth.Role(id.Role) == auth.RoleMaster {
		for _, ca := range trust.Cas {
			ca.Secrets = slices.DeleteFunc(ca.Secrets, func(s *pb.SealedSecret) bool { return s.Identity == id.Id })
		}
	}
}
