package meta

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/admin"
	"github.com/distrifs/distrifs/meta/internal/quota"
	"github.com/distrifs/distrifs/meta/internal/space"
	"github.com/distrifs/distrifs/proto/pb"
)

func (t *term) newSpaceReporter(cfg *Config) *space.Reporter {
	return space.New(space.Config{
		Store: t.store, Tasks: t.tasks, Now: cfg.Now, PathOf: quota.PathOf,
		Disks: func() *pb.DiskSpace { return admin.DiskSpace(t.nodes.Status()) },
	})
}

func (t *term) reportSpace(ctx context.Context, r *request, req *pb.ReportSpaceRequest) (*pb.SpaceReport, error) {
	dir, err := t.findDirectory(ctx, sessionless(&r.Call), r.Peer.Root(), string(req.Path))
	if err != nil {
		return nil, err
	}
	t.settleUsage(ctx, dir.Volume)
	report, err := t.space.Report(ctx, dir.Inode, r.Peer.Export)
	return report, r.Named(err)
}
