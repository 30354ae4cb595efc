package meta

import (
	"cmp"
	"slices"
	"time"

	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
)

// Rebalancing moves replicas from chunkservers that are fuller than the mean to
// those that are emptier, batch by batch, until all are within evenEnough of it: then
// it ends by itself. A batch is about half of what the fullest has too much, and the
// next is chosen when what the last has left behind is removed, and heartbeats have told
// what that has brought, so that nothing is moved to and fro. What is being written to, or lacks replicas, is waited for; but
// when nothing was copied for as long as stuckAfter, it will not be soon (L18).
const (
	evenEnough     = 0.05    // of the whole of a chunkserver
	rebalanceBatch = 1 << 10 // chunks
	stuckAfter     = time.Minute
)

// uneven is where a batch moves chunks from, and where to.
type uneven struct {
	from   proto.NodeID
	excess uint64         // bytes to be moved from there
	to     []proto.NodeID // in no order
}

// unevenness finds the fullest chunkserver; false: all are even enough, or there is
// nowhere to move to.
func unevenness(uses []registry.Use) (u uneven, ok bool) {
	if len(uses) < 2 {
		return uneven{}, false
	}
	var mean float64
	for _, use := range uses {
		mean += use.Share() / float64(len(uses))
	}
	fullest := slices.MaxFunc(uses, func(a, b registry.Use) int {
		if a.Share() < b.Share() {
			return -1
		}
		return 1
	})
	emptiest := fullest.Share()
	for _, use := range uses {
		emptiest = min(emptiest, use.Share())
		if use.Share() < mean {
			u.to = append(u.to, use.Node)
		}
	}
	if fullest.Share()-mean <= evenEnough && mean-emptiest <= evenEnough {
		return uneven{}, false
	}
	u.from, u.excess = fullest.Node, uint64((fullest.Share()-mean)*float64(fullest.Total)/2)
	return u, true
}

// rebalance is the loop's part of rebalancing. All of it belongs to the repair loop.
type rebalance struct {
	settled time.Time      // when it shows what the last batch has brought
	copied  uint64         // chunks, by the last look
	since   time.Time      // when that was another number, or rebalancing began
	pinned  []proto.NodeID // chunkservers from which nothing can move; the others are evened out
}

// batch lists chunks to be moved: the rest of the last batch, or another one if it is time for that.
// It ends rebalancing when there is nothing left to do.
func (m *Master) batch(b *rebalance) []need {
	if !m.rebalancing() {
		*b = rebalance{}
		return nil
	}
	now := m.cfg.Now()
	settled := now.Add(2*m.cfg.Quiet + 2*m.cfg.Heartbeat)
	copied, waiting, active := m.repairs.progress()
	moving := active > 0 || b.copied != copied
	if b.since.IsZero() || b.copied != copied || m.inSafeMode() {
		b.copied, b.since = copied, now
	}
	switch {
	case !moving && now.Sub(b.since) >= stuckAfter:
		m.endRebalancing("nothing could be moved for a while")
		return nil
	case active+len(waiting) > 0 || m.inSafeMode():
		b.settled = settled
		if !moving {
			return nil // of what waits nothing can begin
		}
		return slices.DeleteFunc(waiting, func(n need) bool { return n.from == 0 || m.nodes.Recent(n.chunk) })
	case now.Before(b.settled):
		return nil
	}
	u, ok := unevenness(slices.DeleteFunc(m.nodes.Uses(), func(use registry.Use) bool { return slices.Contains(b.pinned, use.Node) }))
	if !ok {
		why := "chunkservers are about equally full"
		if len(b.pinned) > 0 {
			why = "nothing is left that can be moved"
		}
		m.endRebalancing(why)
		*b = rebalance{}
		return nil
	}
	list, later := m.movable(u)
	if len(list) == 0 && !later {
		b.pinned, b.since = append(b.pinned, u.from), now
		return nil
	}
	b.settled = settled
	return list
}

func (m *Master) endRebalancing(why string) {
	if _, err := m.store.Propose(&state.Operate{Move: state.Rebalance}); err != nil {
		m.log.Warn("end rebalancing", "error", err)
		return
	}
	m.log.Info("rebalancing has ended", "why", why)
}

// movable finds chunks with a replica where there is too little room, and the largest of them, so that few
// are moved; later: there are others that cannot be moved now.
func (m *Master) movable(u uneven) (list []need, later bool) {
	topology := m.nodes.Topology()
	m.eachChunkIn(func(st *state.State, c state.Chunk) bool {
		at := slices.Index(c.Chain, u.from)
		if !c.Committed || at < 0 {
			return true
		}
		after := slices.Clone(c.Chain)
		fits := slices.ContainsFunc(u.to, func(node proto.NodeID) bool {
			after[at] = node
			return !slices.Contains(c.Chain, node) && topology.Preserves(c.Chain, after, int(m.cluster.Replicas))
		})
		if !fits {
			return true
		}
		n := need{chunk: c.ID, good: int(m.cluster.Replicas), bytes: lengthOf(st, c, m.cluster.ChunkSize), from: u.from, to: u.to}
		switch {
		case n.bytes == 0 || n.bytes > 2*u.excess: // it would tip the balance
		case m.nodes.Recent(c.ID) || m.nodes.Good(c) < int(m.cluster.Replicas):
			later = true
		default:
			if list = append(list, n); len(list) == 2*rebalanceBatch {
				list = largest(list)
			}
		}
		return true
	})
	list = largest(list)
	left := u.excess
	for i, n := range list {
		if i > 0 && n.bytes > left {
			return list[:i], later
		}
		left -= min(left, n.bytes)
	}
	return list, later
}

// largest gives as many as a batch has, the largest first.
func largest(list []need) []need {
	slices.SortStableFunc(list, func(a, b need) int { return cmp.Compare(b.bytes, a.bytes) })
	return list[:min(len(list), rebalanceBatch)]
}
