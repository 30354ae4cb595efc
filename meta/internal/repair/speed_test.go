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
		c.AddChunk(1<<20, 1, 2, 3)
		c.AddChunk(1<<20, 1, 2, 4)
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
		s.queue.load[5], s.queue.load[6] = sharesPerStream, sharesPerStream   // other copies keep them busy
		s.queue.load[3], s.queue.load[4] = -sharesPerStream, -sharesPerStream // each has a stream as a source and one as a target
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

func TestSmallChunksShareAStreamAndItsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 64 << 10
		c := nodetest.New(t, 4)
		for range 4 * sharesPerStream {
			c.AddChunk(size, 1, 2, 3)
		}
		s := newScheduler(c, never)
		s.cfg.Rate = sharesPerStream * size
		c.Kill(1)
		c.Tasks.Go(s.Run)
		time.Sleep(time.Second + time.Second/2)
		for second := range uint64(4) {
			if now := s.Status(); now.Active != sharesPerStream || now.Repaired != second*sharesPerStream || second > 0 && now.BytesPerSecond != s.cfg.Rate {
				t.Errorf("after %d s: %v", second, now)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestMeterCountsAnyNumberOfJobs(t *testing.T) {
	var m meter
	now := time.Unix(1e9, 0)
	for range 30_000 {
		now = now.Add(time.Millisecond)
		m.add(sample{now.Add(-time.Millisecond), now, 1000})
	}
	if got := m.rate(now); got < 990_000 || got > 1_010_000 {
		t.Errorf("%d bytes a second", got)
	}
}
