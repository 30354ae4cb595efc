package repair

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A rebalance lasts until each chunkserver has evened out its disks, or has shown that it cannot.
func TestRebalanceEvensOutDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const current, old, even, batches = 1, 2, 3, 12
		c := nodetest.New(t, 3)
		for _, node := range []proto.NodeID{current, old} {
			c.SetDisks(node, &pb.DiskStatus{TotalBytes: 1 << 39, Fault: proto.DiskFull}, &pb.DiskStatus{TotalBytes: 1 << 39, FreeBytes: 1 << 39})
		}
		var asked [even + 1]atomic.Int32
		c.Intercept(func(node proto.NodeID, cmd *pb.NodeCommand) proto.Kind {
			if cmd.GetBalanceDisks() == nil {
				return proto.OK
			}
			if n := asked[node].Add(1); node == old {
				return proto.NotSupported
			} else if time.Sleep(10 * time.Second); n < batches {
				return proto.Busy
			}
			return proto.OK
		})
		c.Tasks.Go(newScheduler(c, never).Run)
		time.Sleep(time.Minute)
		if asked[current].Load() != 0 {
			t.Error("disks are balanced without a request")
		}
		storetest.Apply(t, c.Store, &state.Operate{Move: state.Rebalance, On: true})
		time.Sleep(5 * time.Minute)
		var on bool
		c.Store.Read(func(st *state.State) { on = st.Rebalancing() })
		if a, b, c := asked[current].Load(), asked[old].Load(), asked[even].Load(); on || a != batches || b != 1 || c != 0 {
			t.Errorf("commands: %d, %d and %d; still rebalancing: %v", a, b, c, on)
		}
	})
}
