package fsck

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestACheckOutlastsAChangeOfLeader(t *testing.T) {
	for name, c := range map[string]struct {
		failures, findings int // findings of each check
		resolve            uint64
		want               proto.Kind
	}{
		"two transfers":      {failures: 2, want: proto.OK},
		"no leader for ever": {failures: 1 << 30, want: proto.Unavailable},
		"after a finding":    {failures: 1, findings: 1, want: proto.Unavailable},
		"a resolution":       {failures: 1, resolve: 7, want: proto.Unavailable},
	} {
		synctest.Test(t, func(t *testing.T) {
			check := func(_ context.Context, _ *pb.FsckRequest, found func(*pb.FsckFinding)) (*pb.FsckSummary, error) {
				for range c.findings {
					found(&pb.FsckFinding{})
				}
				if c.failures--; c.failures >= 0 {
					return nil, proto.E(proto.Unavailable, "", "", "not the leader")
				}
				return &pb.FsckSummary{}, nil
			}
			reported := 0
			_, err := acrossFailovers(t.Context(), check, &pb.FsckRequest{Resolve: c.resolve}, func(*pb.FsckFinding) { reported++ })
			if proto.KindOf(err) != c.want || reported != c.findings {
				t.Errorf("%s: %v, with %d findings", name, err, reported)
			}
		})
	}
}
