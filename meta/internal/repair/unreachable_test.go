package repair

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestUnreachableChunkserverIsReplacedLikeADeadOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 5)
		chunk, last := c.AddChunk(100, 1, 2, 3), c.AddChunk(100, 1, 5)
		s := newScheduler(c, never)
		c.Intercept(func(node proto.NodeID, cmd *pb.NodeCommand) proto.Kind {
			if fetch := cmd.GetCopy(); fetch != nil && (node == 1 || node == 5 || fetch.Sources[0].Node == 1 || fetch.Sources[0].Node == 5) {
				t.Errorf("chunkserver %d got %v", node, cmd)
			}
			return proto.OK
		})
		if !c.Nodes.SetUnreachable(1, true) || !c.Nodes.SetUnreachable(5, true) || c.Nodes.SetUnreachable(2, true) {
			t.Fatal("exactly two of five may be unreachable")
		}
		if readers := s.cfg.Chains.Readers(chunk); readers[0].Address != "" || readers[1].Address == "" || s.cfg.Chains.Readers(last)[0].Address == "" {
			t.Errorf("readers get %v, and of the last replicas %v", readers, s.cfg.Chains.Readers(last))
		}
		if chain, _ := c.Nodes.Extend(registry.Rule{}, nil, 5, 2); len(chain) != 3 || slices.Contains(chain, 1) || slices.Contains(chain, 5) {
			t.Errorf("a new chunk goes to %v", chain)
		}
		c.Tasks.Go(s.Run)
		time.Sleep(nodetest.DeadAfter - time.Second)
		if now := c.Chunk(chunk.ID); now.Version != 1 {
			t.Errorf("given up early: %+v", now)
		}
		time.Sleep(time.Minute)
		if now := c.Chunk(chunk.ID); !slices.Equal(now.Chain, []proto.NodeID{2, 3, 4}) || c.Chunk(last.ID).Version != 1 {
			t.Errorf("in the end %+v and %+v", now, c.Chunk(last.ID))
		}
	})
}
