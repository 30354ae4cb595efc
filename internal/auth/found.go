package auth

import (
	"crypto/ed25519"
	"errors"
	"os"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// FoundOptions are the arguments of Found.
type FoundOptions struct {
	Cluster   proto.ClusterID // zero: a new one
	MasterDir string          // credentials directories; they may be the same
	AdminDir  string
	Replace   bool
}

// Found makes a CA and saves the credentials of a first master and a first administrator. The master
// logs them when it starts.
func Found(o FoundOptions) (proto.ClusterID, error) {
	if err := errors.Join(checkVacant(o.MasterDir, RoleMaster, o.Replace), checkVacant(o.AdminDir, RoleAdmin, o.Replace)); err != nil {
		return proto.ClusterID{}, err
	}
	if o.Cluster == (proto.ClusterID{}) {
		o.Cluster = proto.ClusterID(uuid.New())
	}
	key := newKey()
	master, admin, err := found(o.Cluster, o.MasterDir, pb.SecurityPhase_PHASE_SECURE, key.Public().(ed25519.PublicKey), hostname())
	if err == nil {
		_, err = saveNew(File(o.AdminDir, RoleAdmin), key, admin)
	}
	if err == nil {
		err = master.save()
	}
	return o.Cluster, err
}

// found returns the credentials of a master, which hold the Founding, and the certificate of an
// administrator.
func found(cluster proto.ClusterID, dir string, phase pb.SecurityPhase, adminKey ed25519.PublicKey, adminHost string) (*Credentials, *pb.Certificate, error) {
	now, ca, key := time.Now(), NewAuthority(cluster, 1), newKey()
	master := &pb.IdentityRecord{
		Id: NewID(), Name: DefaultName(RoleMaster, hostname()), Role: string(RoleMaster), Joined: now.Unix(),
		PublicKey: key.Public().(ed25519.PublicKey), SealKey: sealKey(key).PublicKey().Bytes(),
	}
	admin := &pb.IdentityRecord{Id: NewID(), Name: DefaultName(RoleAdmin, adminHost), Role: string(RoleAdmin), Joined: now.Unix(), PublicKey: adminKey}
	record, err := ca.Record([]*pb.IdentityRecord{master})
	if err != nil {
		return nil, nil, err
	}
	trust := &pb.TrustRecord{Phase: phase, Version: 1, Cas: []*pb.CARecord{record}, Lineage: [][]byte{record.Certificate}}
	forMaster, masterErr := ca.Issue(trust, master, now, DefaultLifetime)
	forAdmin, adminErr := ca.Issue(trust, admin, now, DefaultLifetime)
	if err := errors.Join(masterErr, adminErr); err != nil {
		return nil, nil, err
	}
	c, err := newCredentials(File(dir, RoleMaster), key, forMaster)
	if err != nil {
		return nil, nil, err
	}
	c.Founding = &pb.Founding{Trust: trust, Identities: []*pb.IdentityRecord{master, admin}}
	return c, forAdmin, nil
}

// Found gives the master of an open cluster credentials with a Founding that begins a conversion.
// They are saved before they can be logged, or a crash could lose the only key to the CA.
func (s *Source) Found(cluster proto.ClusterID, dir string, adminKey ed25519.PublicKey, adminHost string) error {
	if err := checkVacant(dir, RoleMaster, true); err != nil {
		return err
	}
	c, _, err := found(cluster, dir, pb.SecurityPhase_PHASE_SERVERS, adminKey, adminHost)
	if err == nil {
		err = c.save()
	}
	if err == nil {
		s.use(c)
	}
	return err
}

// Discard drops credentials whose Founding will never be logged, because another was.
func (s *Source) Discard() error {
	path := s.Credentials().Path
	s.use(nil)
	if stored, err := Load(path); err != nil || stored.Founding == nil {
		return nil // an operator has joined since
	}
	return os.Remove(path)
}
