package command_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestCommandsCarryTheEpochAndReportEachFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 4)
		chunk := c.AddChunk(7, 1, 2, 3)
		c.Kill(2)
		c.Intercept(func(_ proto.NodeID, cmd *pb.NodeCommand) proto.Kind {
			if cmd.Epoch != uint64(c.Store.Config().Epoch) {
				return proto.OldEpoch
			}
			return proto.OK
		})
		failed := c.Commands.SetVersions(t.Context(), []proto.NodeID{1, 2, 3, 4}, "test", chunk, command.VersionOptions{})
		if !slices.Equal(failed, []proto.NodeID{2, 4}) {
			t.Errorf("failed: %v, want the dead one and the one without a replica", failed)
		}
	})
}

func TestRateLimitedCopyGetsMoreTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 4)
		chunk := c.AddChunk(7, 1, 2, 3)
		c.Intercept(func(proto.NodeID, *pb.NodeCommand) proto.Kind {
			time.Sleep(c.Commands.CopyTimeout + time.Second)
			return proto.OK
		})
		for rate, wantFailures := range map[uint64]int{0: 1, 1 << 20: 0} {
			if failed := c.Commands.Copy(t.Context(), []proto.NodeID{4}, chunk, chunk.Chain, rate); len(failed) != wantFailures {
				t.Errorf("rate %d: failed %v", rate, failed)
			}
		}
	})
}
