package meta

import (
	"context"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/meta/internal/security"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// secure runs a handler of the security service. Unlike unary it serves during a restore, whose
// chunkservers may have to join again.
func secure[R any](ctx context.Context, m *Master, handle func(*security.Service) (*R, error)) (reply *R, err error) {
	err = inTerm(m, func(t *term) (err error) {
		if err = t.freshness.Await(ctx); err == nil {
			reply, err = handle(t.security)
		}
		return err
	})
	return reply, err
}

// trusted is secure for a change that a revoked caller must not make during a restore.
func trusted[R any](ctx context.Context, m *Master, handle func(*security.Service) (*R, error)) (*R, error) {
	return secure(ctx, m, func(s *security.Service) (*R, error) {
		if err := s.CheckTrusted(entryOf(ctx).Peer); err != nil {
			return nil, err
		}
		return handle(s)
	})
}

// enrollmentServer implements pb.EnrollmentServer. Its callers may be anybody.
type enrollmentServer struct {
	pb.UnimplementedEnrollmentServer
	master *Master
}

// Enroll exchanges a token for an identity, or names the leader.
func (s enrollmentServer) Enroll(ctx context.Context, req *pb.EnrollRequest) (*pb.EnrollReply, error) {
	m, entry := s.master, entryOf(ctx)
	if _, encrypted := entry.Conn.(*auth.Conn); !encrypted {
		return nil, auth.ErrNoCredentials
	}
	if view := m.node.View(); view.Leader != 0 && view.Leader != view.Self {
		return &pb.EnrollReply{Leader: view.Find(view.Leader).Address}, nil
	}
	certificate, err := secure(ctx, m, func(s *security.Service) (*pb.Certificate, error) { return s.Enroll(ctx, entry.Who(), req) })
	if err != nil && proto.KindOf(err) != proto.Unavailable {
		m.audit.Refused(entry.Who(), "join", err)
	}
	return &pb.EnrollReply{Certificate: certificate}, err
}

// Renew issues a certificate for the key that the peer has proven.
func (s enrollmentServer) Renew(ctx context.Context, _ *pb.RenewRequest) (*pb.Certificate, error) {
	entry := entryOf(ctx)
	if entry.Claimed == nil {
		return nil, auth.ErrNoCredentials
	}
	certificate, err := s.master.security.Renew(*entry.Claimed)
	if err != nil {
		s.master.audit.Refused(entry.Who(), "renew", err)
	}
	return certificate, err
}

// securityServer implements pb.SecurityServer.
type securityServer struct {
	pb.UnimplementedSecurityServer
	master *Master
}

// CreateToken logs a join token.
func (v securityServer) CreateToken(ctx context.Context, req *pb.CreateTokenRequest) (*pb.TokenInfo, error) {
	return trusted(ctx, v.master, func(s *security.Service) (*pb.TokenInfo, error) {
		return s.CreateToken(ctx, entryOf(ctx).Peer.Name, req)
	})
}

// ListTokens lists the usable tokens.
func (v securityServer) ListTokens(ctx context.Context, _ *pb.ListTokensRequest) (*pb.ListTokensReply, error) {
	return secure(ctx, v.master, func(s *security.Service) (*pb.ListTokensReply, error) { return s.ListTokens(), nil })
}

// RevokeToken makes a token unusable.
func (v securityServer) RevokeToken(ctx context.Context, req *pb.RevokeRequest) (*pb.RevokeReply, error) {
	return trusted(ctx, v.master, func(s *security.Service) (*pb.RevokeReply, error) { return s.RevokeToken(ctx, req.Name) })
}

// ListIdentities lists all identities.
func (v securityServer) ListIdentities(ctx context.Context, _ *pb.ListIdentitiesRequest) (*pb.ListIdentitiesReply, error) {
	return secure(ctx, v.master, func(s *security.Service) (*pb.ListIdentitiesReply, error) { return s.ListIdentities(), nil })
}

// RevokeIdentity shuts an identity out.
func (v securityServer) RevokeIdentity(ctx context.Context, req *pb.RevokeRequest) (*pb.RevokeReply, error) {
	return trusted(ctx, v.master, func(s *security.Service) (*pb.RevokeReply, error) { return s.RevokeIdentity(ctx, req.Name) })
}

// RotateCA takes a step of a rotation.
func (v securityServer) RotateCA(ctx context.Context, req *pb.RotateCARequest) (*pb.RotateCAReply, error) {
	return trusted(ctx, v.master, func(s *security.Service) (*pb.RotateCAReply, error) { return s.RotateCA(ctx, entryOf(ctx), req) })
}

// BeginSecuring starts a conversion.
func (v securityServer) BeginSecuring(ctx context.Context, req *pb.BeginSecuringRequest) (*pb.Certificate, error) {
	return secure(ctx, v.master, func(s *security.Service) (*pb.Certificate, error) {
		return s.BeginSecuring(ctx, entryOf(ctx).Who(), req)
	})
}

// ContinueSecuring takes a step of a conversion.
func (v securityServer) ContinueSecuring(ctx context.Context, req *pb.ContinueSecuringRequest) (*pb.ContinueSecuringReply, error) {
	return secure(ctx, v.master, func(s *security.Service) (*pb.ContinueSecuringReply, error) {
		return s.ContinueSecuring(ctx, entryOf(ctx), req.Force)
	})
}
