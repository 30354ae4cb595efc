package client

import (
	"context"
	"sync"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// This file has the calls that restoring and cloning a snapshot need besides those on files. They
// need the right to manage volumes.

// CheckQuotas fails with [proto.QuotaExceeded] if the sum of some changes would grow any usage beyond
// its quota. They must be in the volume of the directory dir, or in those nested in it.
func (c *Client) CheckQuotas(ctx context.Context, dir string, changes []*pb.UsageChange) error {
	_, err := callWithPath(ctx, c, "check the quotas of", dir, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.CheckQuotasReply, error) {
		return pb.NewRestoresClient(c.conn).CheckQuotas(ctx, &pb.CheckQuotasRequest{Caller: who, Path: path, Changes: changes})
	})
	return err
}

// WaiveQuotas keeps quotas from refusing this client's calls in the volumes that it has locked, until
// end is called. It is for work whose outcome [Client.CheckQuotas] has allowed, and whose steps may
// exceed a quota on the way.
func (c *Client) WaiveQuotas() (end func()) {
	c.sessions.QuotasChecked.Add(1)
	return sync.OnceFunc(func() { c.sessions.QuotasChecked.Add(-1) })
}

// CopyPolicy gives a new file or directory in the directory parent the storage policy of an inode in a
// snapshot. That is the inode's present policy if it still exists.
func (c *Client) CopyPolicy(ctx context.Context, from, parent, to proto.InodeID) error {
	if c.opts.NamesBehind { // the master may not know the inode yet
		if err := c.SyncDir(ctx, parent); err != nil {
			return err
		}
	}
	_, err := session.Call(ctx, c.sessions, c.cred, "copy a policy to", wire.InodeName(to), func(ctx context.Context, who *pb.Caller) (*pb.CopyPolicyReply, error) {
		return pb.NewRestoresClient(c.conn).CopyPolicy(ctx, &pb.CopyPolicyRequest{Caller: who, From: uint64(from), To: uint64(to)})
	})
	return err
}
