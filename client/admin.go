package client

import (
	"context"
	"io"
	"slices"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Status returns the state of the master, the chunkservers and the chunks.
func (c *Client) Status(ctx context.Context) (*pb.StatusReply, error) {
	return session.Call(ctx, c.sessions, c.cred, "status", proto.Ref{}, func(ctx context.Context, _ *pb.Caller) (*pb.StatusReply, error) {
		return c.master.Status(ctx, &pb.StatusRequest{})
	})
}

// Operate starts or cancels a maintenance operation on a chunkserver or on the cluster. Repeating a
// request is harmless.
func (c *Client) Operate(ctx context.Context, req *pb.OperateRequest) (*pb.OperateReply, error) {
	return session.Call(ctx, c.sessions, c.cred, "operate", proto.Ref{}, func(ctx context.Context, _ *pb.Caller) (*pb.OperateReply, error) {
		return c.master.Operate(ctx, req)
	})
}

// Fsck checks the cluster, calls found for each problem, and returns a summary. With repair it also
// applies the repairs that cannot lose data. It is not retried if the master becomes unreachable.
func (c *Client) Fsck(ctx context.Context, repair bool, found func(*pb.FsckFinding)) (*pb.FsckSummary, error) {
	return c.FsckWith(ctx, &pb.FsckRequest{Repair: repair}, found)
}

// FsckWith is Fsck that can also compare the replicas of all chunks, or resolve a chunk whose
// replicas differ.
func (c *Client) FsckWith(ctx context.Context, req *pb.FsckRequest, found func(*pb.FsckFinding)) (*pb.FsckSummary, error) {
	stream, err := c.master.Fsck(ctx, req)
	if err != nil {
		return nil, proto.FromStatus(err)
	}
	for {
		finding, err := stream.Recv()
		if err != nil {
			return nil, proto.FromStatus(err)
		}
		if finding.Summary != nil {
			return finding.Summary, nil
		}
		found(finding)
	}
}

// Backup writes a backup of the metadata to w. It holds no file data, and is incomplete unless
// Backup returns nil. It is not repeated when the master goes away.
func (c *Client) Backup(ctx context.Context, w io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewBackupsClient(c.conn).Backup(ctx, &pb.BackupRequest{})
	for err == nil {
		var part *pb.BackupData
		if part, err = stream.Recv(); err == nil {
			if _, err := w.Write(part.Data); err != nil {
				return err
			}
		}
	}
	if err == io.EOF {
		return nil
	}
	return proto.FromStatus(err)
}

// WriteOff lets a restored master serve without reports from the given chunkservers.
func (c *Client) WriteOff(ctx context.Context, nodes ...uint32) error {
	_, err := pb.NewBackupsClient(c.conn).WriteOff(ctx, &pb.WriteOffRequest{Nodes: nodes})
	return proto.FromStatus(err)
}

// PurgeQuarantine permanently deletes the quarantined replicas of a chunkserver.
func (c *Client) PurgeQuarantine(ctx context.Context, node uint32) error {
	_, err := pb.NewBackupsClient(c.conn).PurgeQuarantine(ctx, &pb.PurgeQuarantineRequest{Node: node})
	return proto.FromStatus(err)
}

// StatFS returns the capacity and free space of the cluster under the root's storage policy.
func (c *Client) StatFS(ctx context.Context) (FSStat, error) { return c.StatFSAt(ctx, 0) }

// StatFSAt is StatFS under the storage policy of a file or directory. In a volume with a quota,
// it reports the quota.
func (c *Client) StatFSAt(ctx context.Context, ino proto.InodeID) (FSStat, error) {
	mayBeUnlinked := func(ino proto.InodeID) bool {
		attr, leased := c.cache.Attr(ino)
		return !leased || attr.Nlink == 0
	}
	drain := func(ctx context.Context) error {
		// A release waits for the whole queue, so the brief wait for it comes last.
		err := c.queue.DrainUsage(ctx)
		if err == nil && slices.ContainsFunc(c.sessions.Unreleased(), mayBeUnlinked) {
			c.awaitReleases(ctx)
		}
		return err
	}
	reply, err := session.CallAfter(ctx, c.sessions, c.cred, "statfs", proto.Ref{}, drain, func(ctx context.Context, who *pb.Caller) (*pb.StatFSReply, error) {
		return c.master.StatFS(ctx, &pb.StatFSRequest{Caller: who, Inode: uint64(ino)})
	})
	if err != nil {
		return FSStat{}, err
	}
	return FSStat{
		TotalBytes: reply.TotalBytes, FreeBytes: reply.FreeBytes, Inodes: reply.Inodes, FreeInodes: reply.FreeInodes,
		UnavailableBytes: reply.UnavailableBytes,
	}, nil
}

// Masters returns the addresses of the present group of masters, without those that the client was
// given under another name. It returns nil while it knows no leader.
func (c *Client) Masters() []string { return c.conn.Group() }
