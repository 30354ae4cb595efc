package fsck

import (
	"context"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/proto/pb"
)

type checkFunc func(context.Context, *pb.FsckRequest, func(*pb.FsckFinding)) (*pb.FsckSummary, error)

// acrossFailovers starts a check again if a change of leader ends it, for at most stallLimit. It does
// not repeat findings, nor a resolution, which may have been carried out.
func acrossFailovers(ctx context.Context, check checkFunc, req *pb.FsckRequest, found func(*pb.FsckFinding)) (*pb.FsckSummary, error) {
	repeatable := req.Resolve == 0
	return control.Stream(ctx, stallLimit, func() bool { return repeatable }, func() (*pb.FsckSummary, error) {
		return check(ctx, req, func(f *pb.FsckFinding) {
			repeatable = false
			found(f)
		})
	})
}
