package security

import (
	"context"
	"slices"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// RotateCA takes the next step of a rotation. Peers renew as soon as they hear of the new CA, and
// reconnect; the caller's own connection is not waited for.
func (s *Service) RotateCA(ctx context.Context, caller *auth.Entry, req *pb.RotateCARequest) (*pb.RotateCAReply, error) {
	reply, step := new(pb.RotateCAReply), ""
	_, err := s.update(ctx, func(p *Policy, c *change) error {
		ca, err := p.signer()
		if err != nil {
			return err
		}
		trust := protobuf.CloneOf(p.trust)
		trust.Version++
		switch reply.Generation = ca.Generation(); {
		case p.Phase() != pb.SecurityPhase_PHASE_SECURE:
			return refusal(proto.Busy, "finish the conversion with 'distrifs secure' first")
		case len(p.cas) > 1:
			if reply.Waiting = s.usingOlderCA(caller, reply.Generation); len(reply.Waiting) > 0 && !req.Force {
				return nil
			}
			trust.Cas, reply.Done, step = trust.Cas[:1], true, "retire the previous CA"
		case req.Generation != 0:
			reply.Done = true
			return nil
		default:
			reply.Generation, step = reply.Generation+1, "begin a rotation of the CA"
			reply.Waiting = s.usingOlderCA(caller, reply.Generation)
			if err := p.addCA(trust, ca, auth.NewAuthority(s.keeper.cfg.Cluster, reply.Generation)); err != nil {
				return err
			}
		}
		c.put(trustKey, trust)
		return nil
	})
	if err == nil && step != "" {
		s.keeper.cfg.Audit.Action(caller.Who(), step, "generation", reply.Generation)
		s.cfg.SyncRevocations(ctx)
	}
	return reply, err
}

func (p *Policy) addCA(trust *pb.TrustRecord, old, next *auth.Authority) error {
	record, err := next.Record(p.withRole(auth.RoleMaster))
	if err != nil {
		return err
	}
	endorsed, err := old.Endorse(next)
	trust.Cas = slices.Insert(trust.Cas, 0, record)
	trust.Lineage = slices.Insert(trust.Lineage[:min(len(trust.Lineage), auth.MaxLineage-1)], 0, endorsed)
	return err
}

// usingOlderCA includes this master, because peers that have renewed would refuse its certificate.
func (s *Service) usingOlderCA(caller *auth.Entry, generation uint32) (names []string) {
	if own := s.keeper.cfg.Source.Credentials().Peer; own.CA < generation {
		names = append(names, own.Name)
	}
	for _, e := range s.keeper.gate.Admitted() {
		if e != caller && e.Peer != nil && e.Peer.CA < generation {
			names = append(names, e.Peer.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
