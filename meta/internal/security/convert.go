package security

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"strings"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const handOverInterval = time.Second

// Run hands the leadership to a master with credentials while this one has none, because the
// administrator reaches only those.
func (s *Service) Run(ctx context.Context) {
	if s.keeper.Policy().Phase() != pb.SecurityPhase_PHASE_SERVERS {
		return
	}
	for s.keeper.cfg.Source.Credentials() == nil {
		if address := s.masterWithCredentials(ctx); address != "" {
			s.cfg.HandOver(address)
		}
		if syncx.Sleep(ctx, handOverInterval) != nil {
			return
		}
	}
}

// BeginSecuring creates the CA of an open cluster. It starts over if no running master has the CA.
func (s *Service) BeginSecuring(ctx context.Context, from string, req *pb.BeginSecuringRequest) (*pb.Certificate, error) {
	if len(req.PublicKey) != ed25519.PublicKeySize {
		return nil, refusal(proto.Malformed, "an Ed25519 key is required")
	}
	isCaller := func(id *pb.IdentityRecord) bool {
		return bytes.Equal(id.PublicKey, req.PublicKey) && id.Role == string(auth.RoleAdmin)
	}
	source := s.keeper.cfg.Source
	p, err := s.update(ctx, func(p *Policy, _ *change) error {
		switch {
		case len(p.live(isCaller)) > 0:
			return nil
		case p.Phase() > pb.SecurityPhase_PHASE_SERVERS || p.State != nil && (source.Credentials() != nil || s.masterWithCredentials(ctx) != ""):
			return refusal(proto.Exists, "the cluster already has a CA; continue with its administrator's --credentials, or with a master's")
		}
		if err := source.Found(s.keeper.cfg.Cluster, s.cfg.Credentials, req.PublicKey, req.Host); err != nil {
			return err
		}
		s.keeper.cfg.Audit.Action(from, "begin to secure the cluster")
		return s.keeper.install(s.cfg.Store, source.Credentials().Founding)
	})
	if err != nil {
		return nil, err
	}
	return s.keeper.issue(p, p.live(isCaller)[0])
}

// checkTurn refuses a token whose holder would insist on TLS before its servers speak it.
func (s *Service) checkTurn(ctx context.Context, role auth.Role) error {
	if s.keeper.Policy().Phase() != pb.SecurityPhase_PHASE_SERVERS {
		return nil
	}
	switch role {
	case auth.RoleClient:
		return refusal(proto.Busy, "clients join after the servers; 'distrifs secure' shows the next step")
	case auth.RoleChunkserver:
		if _, lacking := s.probeMasters(ctx); len(lacking) > 0 {
			return refusal(proto.Busy, "chunkservers join after the masters, and these have not: %s", strings.Join(lacking, ", "))
		}
	}
	return nil
}

// ContinueSecuring advances the phase, or lists the peers that have to join first. Without
// credentials it only describes an open cluster.
func (s *Service) ContinueSecuring(ctx context.Context, caller *auth.Entry, force bool) (*pb.ContinueSecuringReply, error) {
	reply, advanced := &pb.ContinueSecuringReply{MasterDir: s.cfg.Dir}, false
	p, err := s.update(ctx, func(p *Policy, c *change) error {
		if p.State == nil || p.Phase() == pb.SecurityPhase_PHASE_SECURE || caller.Peer == nil {
			return nil
		}
		if reply.Waiting = s.unsecured(ctx, p.Phase(), force); len(reply.Waiting) == 0 {
			trust := protobuf.CloneOf(p.trust)
			trust.Phase, advanced = trust.Phase+1, true
			c.put(trustKey, trust)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if reply.Phase = p.Phase(); advanced {
		s.keeper.cfg.Audit.Action(caller.Who(), "advance the conversion", "phase", reply.Phase.String(), "force", force)
	}
	return reply, nil
}

// unsecured lists the peers of the first role that has any without credentials.
func (s *Service) unsecured(ctx context.Context, phase pb.SecurityPhase, force bool) (list []*pb.UnsecuredPeer) {
	add := func(role auth.Role, names ...string) {
		for _, name := range names {
			list = append(list, &pb.UnsecuredPeer{Role: string(role), Name: name})
		}
	}
	_, masters := s.probeMasters(ctx)
	if add(auth.RoleMaster, masters...); len(list) > 0 {
		return list
	}
	for _, n := range s.cfg.Nodes() {
		if (n.Alive || !n.Decommissioned) && !s.keeper.isNodeConnected(proto.NodeID(n.Node)) {
			add(auth.RoleChunkserver, n.Address)
		}
	}
	if len(list) == 0 && phase == pb.SecurityPhase_PHASE_CLIENTS && !force {
		add(auth.RoleClient, s.cfg.OpenSessions()...)
	}
	return list
}
