package client

import (
	"context"

	"github.com/distrifs/distrifs/proto/pb"
)

// MakeVolume makes a directory the root of a volume, unless it is one. Rename and Link across the
// boundary of a volume fail with CrossDevice. The caller needs the right to manage volumes.
func (c *Client) MakeVolume(ctx context.Context, name string) (*pb.VolumeReply, error) {
	return callWithPath(ctx, c, "make a volume of", name, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.VolumeReply, error) {
		return pb.NewVolumesClient(c.conn).MakeVolume(ctx, &pb.VolumeRequest{Caller: who, Path: path})
	})
}

// DissolveVolume makes the root of a volume a plain directory, unless it is one. The files stay, and
// the reply says which settings have ended. With dryRun it only says so.
func (c *Client) DissolveVolume(ctx context.Context, name string, dryRun bool) (*pb.DissolveVolumeReply, error) {
	return callWithPath(ctx, c, "dissolve", name, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.DissolveVolumeReply, error) {
		return pb.NewDissolutionsClient(c.conn).DissolveVolume(ctx, &pb.DissolveVolumeRequest{Caller: who, Path: path, DryRun: dryRun})
	})
}

// Volume returns the usage and the quotas of the volume that a directory is in. It takes no walk.
func (c *Client) Volume(ctx context.Context, name string) (*pb.VolumeReply, error) {
	return c.VolumeFor(ctx, name)
}

// VolumeFor is Volume, and includes the accounts of up to 16 users wherever the quota for every user
// limits them.
func (c *Client) VolumeFor(ctx context.Context, name string, users ...uint32) (*pb.VolumeReply, error) {
	return callWithPath(ctx, c, "get the volume of", name, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.VolumeReply, error) {
		return pb.NewVolumesClient(c.conn).GetVolume(ctx, &pb.VolumeRequest{Caller: who, Path: path, Users: users})
	})
}

// Volumes lists the volumes at or below a directory, oldest first, or only those with quotas.
func (c *Client) Volumes(ctx context.Context, name string, withQuotas bool) (list []*pb.VolumeInfo, err error) {
	for from := uint32(0); ; {
		reply, err := callWithPath(ctx, c, "list the volumes in", name, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.ListVolumesReply, error) {
			return pb.NewVolumesClient(c.conn).ListVolumes(ctx, &pb.ListVolumesRequest{Caller: who, Path: path, From: from, WithQuotas: withQuotas})
		})
		if err != nil {
			return nil, err
		}
		if list = append(list, reply.Volumes...); reply.Next <= from {
			return list, nil
		}
		from = reply.Next
	}
}

// Quota is a change of the limits of a volume, or of a user or group in it.
type Quota struct {
	Scope         pb.QuotaScope
	ID            uint32  // of the user or group
	Bytes, Inodes *uint64 // nil: unchanged; 0: no limit
}

// SetQuota is MakeVolume, and sets limits. Once it returns, a call of any client that would exceed
// them fails with QuotaExceeded.
func (c *Client) SetQuota(ctx context.Context, name string, q Quota) (*pb.VolumeReply, error) {
	return callWithPath(ctx, c, "set a quota on", name, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.VolumeReply, error) {
		return pb.NewVolumesClient(c.conn).SetQuota(ctx, &pb.SetQuotaRequest{
			Caller: who, Path: path, Scope: q.Scope, Id: q.ID, MaxBytes: q.Bytes, MaxInodes: q.Inodes,
		})
	})
}
