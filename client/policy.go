package client

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// SetPolicy sets the storage policy of a file or directory, following symlinks. Counts that are 0
// get their defaults, and a nil policy is the cluster's default. With recursive, the master also
// applies it to everything below, in the background.
func (c *Client) SetPolicy(ctx context.Context, name string, policy *proto.Policy, recursive bool) (*pb.SetPolicyReply, error) {
	var wire *pb.Policy
	if policy != nil {
		wire = policy.Wire()
	}
	return callWithPath(ctx, c, "set the policy of", name, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.SetPolicyReply, error) {
		return pb.NewPoliciesClient(c.conn).SetPolicy(ctx, &pb.SetPolicyRequest{Caller: who, Path: path, Policy: wire, Recursive: recursive})
	})
}

// Policy returns the storage policy of a file or directory, and the space available under it.
func (c *Client) Policy(ctx context.Context, name string) (*pb.GetPolicyReply, error) {
	return c.getPolicy(ctx, name, true)
}

// PolicyUsage is Policy, and also has the master walk the tree to count the data that meets it.
func (c *Client) PolicyUsage(ctx context.Context, name string) (*pb.GetPolicyReply, error) {
	return c.getPolicy(ctx, name, false)
}

func (c *Client) getPolicy(ctx context.Context, name string, skipUsage bool) (*pb.GetPolicyReply, error) {
	return callWithPath(ctx, c, "get the policy of", name, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.GetPolicyReply, error) {
		return pb.NewPoliciesClient(c.conn).GetPolicy(ctx, &pb.GetPolicyRequest{Caller: who, Path: path, SkipUsage: skipUsage})
	})
}

// callWithPath sends an idempotent request about the live path that name resolves to.
func callWithPath[R any](ctx context.Context, c *Client, op, name string, send func(context.Context, *pb.Caller, []byte) (*R, error)) (*R, error) {
	path, err := c.livePath(ctx, op, name)
	if err != nil {
		return nil, err
	}
	return session.Call(ctx, c.sessions, c.cred, op, proto.Ref{Text: name}, func(ctx context.Context, who *pb.Caller) (*R, error) {
		return send(ctx, who, path)
	})
}

// livePath resolves name to a path from the root of the export, outside any snapshot. The master
// follows no symlinks, so the client resolves them.
func (c *Client) livePath(ctx context.Context, op, name string) ([]byte, error) {
	if clean(c.opts.Subfolder) != "/" { // it may have been moved, so its path is unknown
		return nil, proto.E(proto.NotSupported, op, name, "this needs a client without Options.Subfolder")
	}
	at, err := c.find(ctx, name, followLast|withPath)
	if err != nil {
		return nil, pathError(op, name, err)
	}
	if at.attr.Inode.InSnapshot() {
		return nil, proto.E(proto.ReadOnly, op, name, "it is in a snapshot; name the live path")
	}
	return []byte(at.path), nil
}
