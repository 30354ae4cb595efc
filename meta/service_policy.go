package meta

import (
	"context"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/policy"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (t *term) setPolicy(ctx context.Context, r *request, req *pb.SetPolicyRequest) (*pb.SetPolicyReply, error) {
	target, err := t.policyTarget(ctx, r, string(req.Path))
	if err != nil {
		return nil, err
	}
	reply, err := t.policies.Set(ctx, r.Cred, target, req)
	return reply, r.Named(err)
}

func (t *term) getPolicy(ctx context.Context, r *request, req *pb.GetPolicyRequest) (*pb.GetPolicyReply, error) {
	target, err := t.policyTarget(ctx, r, string(req.Path))
	if err != nil {
		return nil, err
	}
	return t.policies.Get(ctx, r.Cred, target, req), nil
}

// policyTarget looks a path up outside the caller's session, if any, so that it is granted no lease.
func (t *term) policyTarget(ctx context.Context, r *request, path string) (target policy.Target, err error) {
	target.Path = path
	target.Attr, target.Parent, err = t.findPath(ctx, sessionless(&r.Call), r.Peer.Root(), path)
	if err == nil && !isRegular(&target.Attr) && target.Attr.Mode&posix.TypeMask != posix.TypeDir {
		err = r.Fail(proto.Invalid, "only files and directories have policies")
	}
	return target, err
}
