package meta

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/meta/internal/task"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Replicas of freed chunks are removed by order, some time after (G10). The queue is
// bounded and is not logged: what falls out of it, or what its chunkserver did not
// remove, is homeless at its next block report and is queued again.
//
// Nobody waits for it, but who goes on after a large tree was removed would feel it: so each
// round takes a part of what waits for a chunkserver, and it is gone within some seconds anyway.

const (
	maxDeletes  = 1 << 20 // waiting, of all chunkservers together
	deleteEvery = 200 * time.Millisecond
	deletePart  = 1 << 5 // a round takes one of so many that wait for a chunkserver,
	deleteLeast = 1 << 6 // but not fewer than this,
	deleteMost  = 1 << 10
)

// deletes is the queue.
type deletes struct {
	wake    chan struct{} // has one when a flush is wanted
	sent    atomic.Uint64 // replicas that chunkservers were told to delete
	retries spaceRetries

	mu     sync.Mutex // protects all below; a leaf
	byNode map[proto.NodeID]map[proto.ChunkID]proto.Version
	count  int
	flush  *flush // requested and not begun
}

func newDeletes() *deletes {
	return &deletes{wake: make(chan struct{}, 1), byNode: map[proto.NodeID]map[proto.ChunkID]proto.Version{}}
}

func (d *deletes) add(node proto.NodeID, chunk proto.ChunkID, version proto.Version) {
	d.mu.Lock()
	defer d.mu.Unlock()
	queue := d.byNode[node]
	if queue == nil {
		queue = map[proto.ChunkID]proto.Version{}
		d.byNode[node] = queue
	}
	had, there := queue[chunk]
	if !there {
		if d.count >= maxDeletes {
			return
		}
		d.count++
	}
	queue[chunk] = max(had, version)
}

// take hands over some of what waits for one chunkserver.
func (d *deletes) take(node proto.NodeID) map[proto.ChunkID]proto.Version {
	d.mu.Lock()
	defer d.mu.Unlock()
	limit := min(max(len(d.byNode[node])/deletePart, deleteLeast), deleteMost)
	taken := map[proto.ChunkID]proto.Version{}
	for chunk, version := range d.byNode[node] {
		if len(taken) == limit {
			break
		}
		taken[chunk] = version
		delete(d.byNode[node], chunk)
		d.count--
	}
	return taken
}

func (d *deletes) waiting() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return uint64(d.count)
}

// nodes lists those that have something to delete.
func (d *deletes) nodes() (list []proto.NodeID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for node, queue := range d.byNode {
		if len(queue) > 0 {
			list = append(list, node)
		}
	}
	return list
}

// deleteReplicas is the loop. What waits for a chunkserver that is away stays queued.
func (m *Master) deleteReplicas(ctx context.Context) {
	task.Every(ctx, deleteEvery, m.deletes.wake, func() {
		if f := m.deletes.takeFlush(); f != nil {
			f.complete = m.flushDeletes(ctx)
			close(f.done)
		} else {
			m.deleteRound(ctx)
		}
	})
}

func (m *Master) deleteRound(ctx context.Context) {
	if m.deletes.waiting() == 0 || m.inSafeMode() || !m.freshness.IsConfirmed() {
		return
	}
	var group sync.WaitGroup
	for _, node := range m.deletes.nodes() {
		if m.nodes.Connected(node) {
			group.Go(func() { m.deleteSome(ctx, node) })
		}
	}
	group.Wait()
}

func (m *Master) deleteSome(ctx context.Context, node proto.NodeID) {
	order := &pb.DeleteFreed{}
	for chunk, version := range m.deletes.take(node) {
		if m.store.Fate(chunk) == state.Freed { // L2
			order.Chunks, order.Versions = append(order.Chunks, uint64(chunk)), append(order.Versions, uint64(version))
		}
	}
	if len(order.Chunks) == 0 {
		return
	}
	m.deletes.sent.Add(uint64(len(order.Chunks)))
	err := m.order(ctx, m.cfg.OrderTimeout, node, 0, &pb.NodeCommand{Command: &pb.NodeCommand_DeleteFreed{DeleteFreed: order}})
	if err != nil {
		m.log.Debug("delete replicas of freed chunks: those that are left are tried again after the next block report", "count", len(order.Chunks), "node", node, "error", err)
	}
}

// homeless deals with replicas whose chunk is not live. Freed ones are deleted, unless their disk
// has failed: they go with it, or when it is in service again. Of
// those whose chunk this master never issued nothing is known, so they stay where
// they are (L1, L2).
func (m *Master) homeless(list []registry.Stray) {
	for _, s := range list {
		switch m.store.Fate(s.Chunk) {
		case state.Freed:
			if !s.Replica.Failing {
				m.deletes.add(s.Node, s.Chunk, s.Replica.Version)
			}
		case state.NeverIssued:
			m.log.Error("a chunkserver holds a replica of a chunk that this master never issued: it is left alone",
				"chunk", s.Chunk, "version", s.Replica.Version, "node", s.Node, "seen", m.foreign.Add(1))
		}
	}
}
