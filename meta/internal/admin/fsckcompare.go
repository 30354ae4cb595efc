package admin

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/scrub"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// CompareAndFsck is Fsck, after the resolution and the comparison that the request asks for.
func (s *Service) CompareAndFsck(ctx context.Context, req *pb.FsckRequest, send func(*pb.FsckFinding) error) (err error) {
	var comparison *pb.ComparisonSummary
	if s.cfg.InSafeMode() {
		return errSafeMode
	}
	if req.Resolve != 0 {
		comparison, err = &pb.ComparisonSummary{}, s.cfg.Scrub.Resolve(ctx, proto.ChunkID(req.Resolve), proto.NodeID(req.Keep))
	}
	if req.Compare && err == nil {
		comparison, err = s.cfg.Scrub.CompareAll(ctx)
	}
	if err != nil {
		return err
	}
	return s.Fsck(ctx, req, func(finding *pb.FsckFinding) error {
		if finding.Summary != nil {
			if ctx.Err() != nil { // the check was cut short
				return ctx.Err()
			}
			finding.Summary.Comparison = comparison
		}
		return send(finding)
	})
}

func (f *fsck) checkDivergence(c state.Chunk) {
	if f.cfg.Scrub == nil {
		return
	}
	if d, found := f.cfg.Scrub.Divergence(f.tree, c.ID); found {
		f.add(c, pb.FsckKind_FSCK_DIVERGED, scrub.Describe(d), fmt.Sprintf(
			"reads may return old bytes; look at the files chunk-%v on those chunkservers, and run 'distrifs fsck --resolve %016x --keep NODE'; "+
				`see "Replicas that differ" in docs/OPERATIONS.md`, f.cluster.Cluster.ChunkUUID(c.ID), uint64(c.ID)))
	}
}
