package chain

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// Lease recovery. The client of an expired session may be dead in the middle of a write, or merely
// slow. Every chunk that it may have been writing is fenced: its late writes are then refused, and
// the replicas agree on its unacknowledged bytes. The chunk's location is hidden until the first
// attempt ends.

const (
	maxFenceQueue  = 1 << 20 // chunks
	parallelFences = 8
)

var fencePolls = backoff.Policy{Min: time.Millisecond, Max: 50 * time.Millisecond}

// fenceQueue holds the chunks whose locations are restricted.
type fenceQueue struct {
	wake chan struct{}

	mu     sync.Mutex
	queued map[proto.ChunkID]queuedFence
	files  map[proto.InodeID]int // how many chunks of each are queued
	hidden map[proto.ChunkID]int // during a resync or a seal, which may nest

	fenced  map[proto.InodeID]struct{} // files queued since SuspectAllFiles; nil before that
	written footprint.Footprint        // of the sessions that caused those calls
}

type queuedFence struct {
	file   proto.InodeID // that was being written
	failed bool          // an attempt has
}

// restrictions reports whether a chunk's location is hidden, and whether fencing it has failed.
func (q *fenceQueue) restrictions(id proto.ChunkID) (hidden, unfenced bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	f, queued := q.queued[id]
	return q.hidden[id] > 0 || queued && !f.failed, f.failed
}

func (q *fenceQueue) untried(id proto.ChunkID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	f, queued := q.queued[id]
	return queued && !f.failed
}

func (q *fenceQueue) has(id proto.ChunkID) bool { return q.fileOf(id) != 0 }

func (q *fenceQueue) fileOf(id proto.ChunkID) proto.InodeID {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.queued[id].file
}

// put needs mu.
func (q *fenceQueue) put(id proto.ChunkID, f queuedFence) {
	if q.remove(id); q.files == nil {
		q.files = map[proto.InodeID]int{}
	}
	q.queued[id] = f
	q.files[f.file]++
}

// remove needs mu.
func (q *fenceQueue) remove(id proto.ChunkID) {
	if f, queued := q.queued[id]; queued {
		delete(q.queued, id)
		if q.files[f.file]--; q.files[f.file] == 0 {
			delete(q.files, f.file)
		}
	}
}

// addFailed queues a chunk that is known to be out of reach, unless it is queued.
func (q *fenceQueue) addFailed(file proto.InodeID, id proto.ChunkID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if _, queued := q.queued[id]; !queued && len(q.queued) < maxFenceQueue {
		q.put(id, queuedFence{file, true})
	}
}

// hide hides a chunk's location until show is called. The caller holds the chunk's lock.
func (q *fenceQueue) hide(id proto.ChunkID) (show func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.hidden[id]++
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.hidden[id]--; q.hidden[id] == 0 {
			delete(q.hidden, id)
		}
	}
}

func (q *fenceQueue) add(file proto.InodeID, chunks []proto.ChunkID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, id := range chunks {
		if len(q.queued) < maxFenceQueue {
			q.put(id, queuedFence{file: file})
		}
	}
	syncx.Notify(q.wake)
}

func (q *fenceQueue) list() []proto.ChunkID {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Sorted(maps.Keys(q.queued))
}

// finish records the outcome of an attempt.
func (q *fenceQueue) finish(id proto.ChunkID, failed bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if f, queued := q.queued[id]; queued && failed {
		q.queued[id] = queuedFence{f.file, true}
	} else {
		q.remove(id)
	}
}

// FenceFile queues the chunks of a file that an expired session may have been writing.
func (m *Manager) FenceFile(ino proto.InodeID) { m.queueFile(ino) }

// FenceFileNow is FenceFile that waits for the first attempt at each chunk. After a failed one, the
// chunk stays queued.
func (m *Manager) FenceFileNow(ctx context.Context, ino proto.InodeID) error {
	return m.awaitFirstAttempts(ctx, m.queueFile(ino))
}

func (m *Manager) awaitFirstAttempts(ctx context.Context, chunks []proto.ChunkID) error {
	for _, id := range chunks {
		for retry := fencePolls.Start(); m.fencing.untried(id); {
			if retry.Wait(ctx) != nil || m.cfg.Tasks.Context().Err() != nil {
				return proto.E(proto.Unavailable, "", "", "the file's chunks are still being fenced; try again")
			}
		}
	}
	return nil
}

func (m *Manager) queueFile(ino proto.InodeID) (chunks []proto.ChunkID) {
	m.cfg.Store.Read(func(st *state.State) {
		st.FileChunks(ino, 0, math.MaxInt, func(c state.Chunk) bool {
			if c.Committed && !c.Shared() {
				chunks = append(chunks, c.ID)
			}
			return len(chunks) < maxFenceQueue
		})
	})
	if len(chunks) > 0 {
		m.fencing.add(ino, chunks)
	}
	return chunks
}

// AllFenced reports whether no chunk is waiting to be fenced.
func (m *Manager) AllFenced() bool {
	m.fencing.mu.Lock()
	defer m.fencing.mu.Unlock()
	return len(m.fencing.queued) == 0
}

// Unfenced lists the chunks that are waiting to be fenced. It leaves out those that all members are
// known to have lost: they have no replicas that could differ, and would wait for ever.
func (m *Manager) Unfenced() []proto.ChunkID {
	return slices.DeleteFunc(m.fencing.list(), func(id proto.ChunkID) bool {
		c, live := m.cfg.Store.Chunk(id)
		return live && !c.Coded() && !slices.ContainsFunc(m.cfg.Nodes.Members(c), func(member registry.Member) bool {
			return !member.Connected || !member.Known || member.Presumed || health.Eligible(member, c)
		})
	})
}

// Run fences the queued chunks until ctx ends.
func (m *Manager) Run(ctx context.Context) {
	m.cfg.Tasks.Go(m.verifyAll)
	syncx.Every(ctx, m.cfg.RetryEvery, m.fencing.wake, func() {
		syncx.Each(m.fencing.list(), parallelFences, func(_ int, id proto.ChunkID) { m.fenceQueued(ctx, id) })
	})
}

func (m *Manager) fenceQueued(ctx context.Context, id proto.ChunkID) {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	unlock, err := m.cfg.Locks.Lock(ctx, id)
	if err != nil {
		return
	}
	defer unlock()
	if c, live := m.cfg.Store.Chunk(id); live && !c.Coded() && m.fencing.has(id) {
		fence := m.Fence
		if c.Shared() {
			fence = m.fenceShared
		}
		if err = fence(ctx, c); err != nil {
			m.fenceLog.Do(func() {
				m.cfg.Log.Info("cannot fence the chunk of an expired session yet", "chunk", id, "error", err)
			})
		}
	}
	m.fencing.finish(id, err != nil)
}
