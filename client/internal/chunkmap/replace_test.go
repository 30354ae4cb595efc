package chunkmap

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func failure(kind proto.Kind) Failure {
	cause := &pipeline.ChainError{Err: &proto.Error{Kind: kind}, FailedNode: 2}
	return Failure{Inode: 1, Location: Location{Chunk: 7, Version: 1}, Cause: cause}
}

func TestReplaceBlamesOnlyFaultyReplicas(t *testing.T) {
	for _, tc := range []struct {
		name    string
		cause   proto.Kind
		current uint64 // version at the master
		reports int
		blamed  []uint32
	}{
		{"a broken chain", proto.ChainBroken, 1, 1, []uint32{2}},
		{"an outdated client", proto.WrongVersion, 2, 0, nil},
		{"an outdated replica", proto.WrongVersion, 1, 1, nil},
	} {
		master := &fakeMaster{reply: &pb.ChunkLocations{Chunks: []*pb.ChunkLocation{{Chunk: 7, Version: tc.current}}}}
		budget := retry.Start(t.Context(), time.Minute)
		loc, err := newMap(master).Replace(budget, failure(tc.cause))
		budget.End()
		if err != nil || loc.Version != 2 || len(master.reports) != tc.reports || tc.reports > 0 && !slices.Equal(master.reports[0].Failed, tc.blamed) {
			t.Errorf("%s: version %d, %v, reports %v", tc.name, loc.Version, err, master.reports)
		}
	}
}

func TestReplacementsWithoutProgressSlowDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		master, budget := &fakeMaster{}, retry.Start(t.Context(), 20*time.Second)
		defer budget.End()
		var err error
		for m := newMap(master); err == nil && len(master.reports) < 100; {
			_, err = m.Replace(budget, failure(proto.ChainBroken))
		}
		if proto.KindOf(err) != proto.Timeout || len(master.reports) > 20 {
			t.Errorf("%d reports, then %v", len(master.reports), err)
		}
	})
}
