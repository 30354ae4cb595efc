package gc

import (
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// Deletions are paced, so that removing a large tree does not slow down what follows: a batch is a
// fraction of a chunkserver's queue.
const (
	maxDeletes   = 1 << 20 // queued in total; block reports bring up the rest again
	batchDivisor = 1 << 5
	minBatch     = 1 << 6
	maxBatch     = 1 << 10
)

// deleteQueue holds the replicas of freed chunks.
type deleteQueue struct {
	wake chan struct{} // signaled when a flush is requested, or lost chunks are to be saved

	mu     sync.Mutex
	byNode map[proto.NodeID]map[proto.ChunkID]proto.Version
	count  int
	flush  *flushRequest // not started yet
	last   *flushRequest // started last; nil: none
}

// flushRequest is one run of Collector.flush, shared by all callers who asked before it started.
type flushRequest struct {
	unlink   bool // chunkservers must finish their deferred unlinks, not only count them
	began    time.Time
	done     chan struct{}
	complete bool // valid after done
}

func (f *flushRequest) isDone() bool {
	select {
	case <-f.done:
		return true
	default:
		return false
	}
}

func newDeleteQueue() *deleteQueue {
	return &deleteQueue{wake: make(chan struct{}, 1), byNode: map[proto.NodeID]map[proto.ChunkID]proto.Version{}}
}

func (q *deleteQueue) add(node proto.NodeID, chunk proto.ChunkID, version proto.Version) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.byNode[node] == nil {
		q.byNode[node] = map[proto.ChunkID]proto.Version{}
	}
	had, queued := q.byNode[node][chunk]
	if !queued {
		if q.count >= maxDeletes {
			return
		}
		q.count++
	}
	q.byNode[node][chunk] = max(had, version)
}

// take removes and returns the next batch for a chunkserver.
func (q *deleteQueue) take(node proto.NodeID) map[proto.ChunkID]proto.Version {
	q.mu.Lock()
	defer q.mu.Unlock()
	limit := min(max(len(q.byNode[node])/batchDivisor, minBatch), maxBatch)
	batch := map[proto.ChunkID]proto.Version{}
	for chunk, version := range q.byNode[node] {
		if len(batch) == limit {
			break
		}
		batch[chunk] = version
		delete(q.byNode[node], chunk)
		q.count--
	}
	return batch
}

func (q *deleteQueue) len() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return uint64(q.count)
}

func (q *deleteQueue) lenOf(node proto.NodeID) uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return uint64(len(q.byNode[node]))
}

// nodes lists the chunkservers with queued deletions.
func (q *deleteQueue) nodes() (list []proto.NodeID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for node, chunks := range q.byNode {
		if len(chunks) > 0 {
			list = append(list, node)
		}
	}
	return list
}

// requestFlush also returns for how long an earlier flush has been running.
func (q *deleteQueue) requestFlush(unlink bool) (f *flushRequest, running time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.flush == nil {
		q.flush = &flushRequest{done: make(chan struct{})}
	}
	q.flush.unlink = q.flush.unlink || unlink
	syncx.Notify(q.wake)
	if q.last != nil && !q.last.isDone() {
		running = time.Since(q.last.began)
	}
	return q.flush, running
}

func (q *deleteQueue) takeFlush() (f *flushRequest) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if f, q.flush = q.flush, nil; f != nil {
		f.began, q.last = time.Now(), f
	}
	return f
}
