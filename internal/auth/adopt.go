package auth

import (
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// AdoptAfter takes a master's refusal, and reports whether it was for lack of credentials that the
// process has now. A process that was out of contact during a conversion hears of it only this way.
func (s *Source) AdoptAfter(refusal error) bool {
	if proto.ToFailure(refusal).Detail != proto.ToFailure(ErrNoCredentials).Detail {
		return false
	}
	s.mu.Lock()
	cluster := s.cluster
	s.mu.Unlock()
	if s.Credentials() == nil && cluster != (proto.ClusterID{}) {
		s.Announce(cluster, &pb.SecurityState{Phase: pb.SecurityPhase_PHASE_SECURE})
		s.Adopt()
	}
	return s.Credentials() != nil
}
