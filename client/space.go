package client

import (
	"context"

	"github.com/distrifs/distrifs/proto/pb"
)

// Space says what takes the space in the volume that a directory is in, and in the volumes below the
// directory: files, snapshots, the trash and pending deletions.
func (c *Client) Space(ctx context.Context, name string) (*pb.SpaceReport, error) {
	return callWithPath(ctx, c, "report the space of", name, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.SpaceReport, error) {
		return pb.NewSpacesClient(c.conn).ReportSpace(ctx, &pb.ReportSpaceRequest{Caller: who, Path: path})
	})
}
