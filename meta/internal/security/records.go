package security

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The state's records, whose values are messages of security.proto:
//
//	trust          TrustRecord; absent in an open cluster
//	identity/ID    IdentityRecord; ID is 16 hexadecimal digits
//	token/HASH     TokenRecord; HASH is 64 of them
//
// restore.go and members.go have more.
const (
	trustKey       = "trust"
	identityPrefix = "identity/"
	tokenPrefix    = "token/"
)

func identityKey(id *pb.IdentityRecord) string { return fmt.Sprintf("%s%016x", identityPrefix, id.Id) }
func tokenKey(hash []byte) string              { return fmt.Sprintf("%s%x", tokenPrefix, hash) }

// change collects the records of one log command.
type change struct {
	state.PutRecords
	err error
}

func (c *change) put(key string, value protobuf.Message) {
	encoded, err := protobuf.Marshal(value)
	if err != nil {
		c.err = err
	}
	c.Records = append(c.Records, state.KeyValue{Key: key, Value: encoded})
}

func (c *change) delete(key string) { c.Records = append(c.Records, state.KeyValue{Key: key}) }

// Policy is the security state at one point of the log. It is immutable.
type Policy struct {
	records *state.Records
	self    uint64 // the identity that unsealed cas

	trust      *pb.TrustRecord
	identities map[uint64]*pb.IdentityRecord
	tokens     map[string]*pb.TokenRecord // by key
	members    map[string]uint64          // identities by key; see memberPrefix
	cas        []*auth.Authority          // as trust.Cas; none if this master cannot unseal them
	restored   bool                       // see restoredKey
	unverified []byte                     // see unverifiedKey

	// State is what clients are told. It is nil in an open cluster.
	State *pb.SecurityState
	// Node is what chunkservers with credentials are told.
	Node *pb.NodeSecurity
	// Keys issues chunk tokens.
	Keys *auth.TokenKeys
	// AnySquashed is set if some identity has, or had, root squashed.
	AnySquashed bool
	// Exported lists the volumes that some identity has, or had, as its writable export.
	Exported []uint32
}

// parsePolicy fails closed: with an unreadable record, nobody is admitted.
func parsePolicy(records *state.Records, own *auth.Credentials) (*Policy, error) {
	p := &Policy{records: records, trust: &pb.TrustRecord{}, identities: map[uint64]*pb.IdentityRecord{}, tokens: map[string]*pb.TokenRecord{}}
	p.members = map[string]uint64{}
	var failed error
	for key, value := range records.All() {
		if err := p.add(key, value); err != nil {
			failed = proto.E(proto.Damaged, "read security record", key, err.Error())
		}
	}
	if failed != nil {
		p.trust, p.identities, p.tokens = &pb.TrustRecord{Phase: pb.SecurityPhase_PHASE_SECURE}, nil, nil
	}
	if p.Phase() != pb.SecurityPhase_PHASE_OPEN {
		p.State = &pb.SecurityState{Phase: p.Phase(), TrustVersion: p.trust.Version}
	}
	p.Node = &pb.NodeSecurity{State: p.State}
	for _, id := range slices.Sorted(maps.Keys(p.identities)) {
		if p.identities[id].Revoked != 0 {
			p.Node.Revoked = append(p.Node.Revoked, id)
		}
		p.AnySquashed = p.AnySquashed || p.identities[id].Export.GetRootSquash()
		if export := p.identities[id].Export; export.GetVolume() != 0 && !export.ReadOnly {
			p.Exported = append(p.Exported, export.Volume)
		}
	}
	if own != nil {
		p.unseal(own)
	}
	var err error
	p.Node.Revocations, err = p.sealedRevocations()
	return p, cmp.Or(failed, err)
}

func (p *Policy) add(key string, value []byte) error {
	switch {
	case key == trustKey:
		return protobuf.Unmarshal(value, p.trust)
	case key == restoredKey:
		p.restored = true
	case key == unverifiedKey:
		p.unverified = value
	case strings.HasPrefix(key, identityPrefix):
		id := new(pb.IdentityRecord)
		err := protobuf.Unmarshal(value, id)
		p.identities[id.Id] = id
		return err
	case strings.HasPrefix(key, memberPrefix):
		id := new(pb.IdentityRecord)
		err := protobuf.Unmarshal(value, id)
		p.members[key] = id.Id
		return err
	case strings.HasPrefix(key, tokenPrefix):
		p.tokens[key] = &pb.TokenRecord{}
		return protobuf.Unmarshal(value, p.tokens[key])
	}
	return nil
}

func (p *Policy) unseal(own *auth.Credentials) {
	p.self = own.Peer.ID
	var cas []*auth.Authority
	for _, record := range p.trust.Cas {
		ca, err := own.Unseal(record)
		if err != nil {
			return // it has joined later than this point of the log, or is revoked
		}
		cas = append(cas, ca)
	}
	for _, ca := range slices.Backward(cas) {
		p.Node.TokenKeys = append(p.Node.TokenKeys, ca.TokenKey())
	}
	p.cas, p.Keys = cas, auth.NewTokenKeys(p.Node.TokenKeys)
}

// Phase returns how far the cluster is secured.
func (p *Policy) Phase() pb.SecurityPhase { return p.trust.Phase }

// Export returns what an identity is limited to, or nil.
func (p *Policy) Export(id uint64) *pb.Export { return p.identities[id].GetExport() }

// signer returns the newest CA.
func (p *Policy) signer() (*auth.Authority, error) {
	if len(p.cas) == 0 {
		return nil, proto.E(proto.Unavailable, "", "", "this master does not have the CA's key")
	}
	return p.cas[0], nil
}

// live returns the identities that are not revoked and match, in no order.
func (p *Policy) live(match func(*pb.IdentityRecord) bool) (list []*pb.IdentityRecord) {
	for _, id := range p.identities {
		if id.Revoked == 0 && match(id) {
			list = append(list, id)
		}
	}
	return list
}

func (p *Policy) withRole(role auth.Role) []*pb.IdentityRecord {
	return p.live(func(id *pb.IdentityRecord) bool { return id.Role == string(role) })
}

// named returns the live identity with a name, or nil.
func (p *Policy) named(name string) *pb.IdentityRecord {
	if list := p.live(func(id *pb.IdentityRecord) bool { return id.Name == name }); len(list) > 0 {
		return list[0]
	}
	return nil
}
