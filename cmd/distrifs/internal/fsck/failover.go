package fsck

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

type checkFunc func(context.Context, *pb.FsckRequest, func(*pb.FsckFinding)) (*pb.FsckSummary, error)

// acrossFailovers starts a check again if a change of leader ends it, for at most stallLimit. It does
// not repeat findings, nor a resolution, which may have been carried out.
func acrossFailovers(ctx context.Context, check checkFunc, req *pb.FsckRequest, found func(*pb.FsckFinding)) (*pb.FsckSummary, error) {
	repeatable := req.Resolve == 0
	var firstFailure time.Time
	for delays := backoff.Reconnect.Start(); ; {
		summary, err := check(ctx, req, func(f *pb.FsckFinding) {
			repeatable = false
			found(f)
		})
		if firstFailure.IsZero() {
			firstFailure = time.Now()
		}
		if proto.KindOf(err) != proto.Unavailable || !repeatable || time.Since(firstFailure) > stallLimit || delays.Wait(ctx) != nil {
			return summary, err
		}
	}
}
