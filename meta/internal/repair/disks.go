package repair

import (
	"context"
	"sync"

	"github.com/distrifs/distrifs/proto"
)

// A rebalance also evens out the disks of each chunkserver. The server does that by itself, for
// some seconds per command, and no chain changes. One that fails is not asked again.

// diskBalancer tracks those commands. Its mutex is a leaf.
type diskBalancer struct {
	mu       sync.Mutex
	running  map[proto.NodeID]bool
	finished map[proto.NodeID]bool // it had nothing more to move
	failed   map[proto.NodeID]bool
}

func newDiskBalancer() *diskBalancer {
	return &diskBalancer{running: map[proto.NodeID]bool{}, finished: map[proto.NodeID]bool{}, failed: map[proto.NodeID]bool{}}
}

// due returns the chunkservers among uneven that should get a command, and whether any work is left.
func (b *diskBalancer) due(uneven []proto.NodeID) (nodes []proto.NodeID, pending bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, node := range uneven {
		if !b.running[node] && !b.finished[node] && !b.failed[node] {
			nodes = append(nodes, node)
		}
	}
	return nodes, len(nodes)+len(b.running) > 0
}

// reconsider has chunkservers asked again, because their usage has changed. With all, that includes
// those that failed.
func (b *diskBalancer) reconsider(all bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if clear(b.finished); all {
		clear(b.failed)
	}
}

func (b *diskBalancer) begin(node proto.NodeID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.running[node] = true
}

func (b *diskBalancer) end(node proto.NodeID, err error) (failed bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.running, node)
	kind := proto.KindOf(err)
	b.finished[node] = err == nil
	b.failed[node] = err != nil && kind != proto.Busy && kind != proto.Unavailable
	return b.failed[node]
}

// balanceDisks sends the commands that are due.
func (s *Scheduler) balanceDisks(ctx context.Context, jobs *sync.WaitGroup) {
	if s.rebalance.lastProgress.IsZero() || s.cfg.InSafeMode() {
		return
	}
	nodes, _ := s.disks.due(s.cfg.Nodes.UnevenDisks())
	for _, node := range nodes {
		s.disks.begin(node)
		jobs.Go(func() {
			err := s.cfg.Commands.BalanceDisks(ctx, node, s.copyRate(false))
			if s.disks.end(node, err) && ctx.Err() == nil {
				s.cfg.Log.Warn("a chunkserver cannot even out its disks", "node", node, "address", s.cfg.Nodes.Address(node), "error", err)
			}
		})
	}
}
