package repair

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A chunk that lacks two replicas gets them one at a time if only one chunkserver is free. The
// second copy waits neither for the chunk to be idle nor for the next periodic scan.
func TestSecondCopyFollowsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const copyTime = 100 * time.Millisecond
		c := nodetest.New(t, 6)
		c.AddChunk(100, 1, 2, 3)
		c.AddChunk(100, 1, 2, 4)
		for range 3 {
			time.Sleep(nodetest.Quiet)
			c.Nodes.Tick()
		}
		c.Intercept(func(_ proto.NodeID, cmd *pb.NodeCommand) proto.Kind {
			if cmd.GetCopy() != nil {
				time.Sleep(copyTime)
			}
			return proto.OK
		})
		c.Kill(1)
		c.Kill(2)
		s := newScheduler(c, never)
		s.queue.load[5], s.queue.load[6] = 1, 1   // other copies keep them busy
		s.queue.load[3], s.queue.load[4] = -1, -1 // each has a stream as a source and one as a target
		c.Tasks.Go(s.Run)
		s.cfg.Wake <- struct{}{}
		time.Sleep(copyTime / 2)
		s.queue.end(item{}, []proto.NodeID{5, 6}, 0, time.Now(), time.Now())
		syncx.Notify(s.queue.finished)
		time.Sleep(4 * copyTime)
		if census, _ := s.Census(t.Context()); census.UnderReplicated != 0 || s.Status().Repaired != 4 {
			t.Errorf("%d chunks lack replicas after %d jobs", census.UnderReplicated, s.Status().Repaired)
		}
	})
}
