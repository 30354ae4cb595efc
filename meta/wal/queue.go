package wal

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto"
	"golang.org/x/sync/semaphore"
)

// proposal is a command on its way.
type proposal struct {
	record consensus.Record // with its index once it is in the log
	done   chan outcome     // of one place, so that answering never blocks
	then   func(any, error) // instead of done: nobody waits

	direct    bool // its proposer calls appendNow
	essential bool // never refused for lack of space
	answered  atomic.Bool
}

// size is the length of the proposal's record.
func (p *proposal) size() int64 { return storedSize(p.record) }

func sizeOf(batch []*proposal) (bytes int64) {
	for _, p := range batch {
		bytes += p.size()
	}
	return bytes
}

// gatherFor is how long proposals that nobody waits for are gathered at most, so that
// they share the work of a batch.
const gatherFor = 15 * time.Millisecond

type outcome struct {
	result any
	err    error
}

// proposalCost is what a proposal without data counts for, in bytes, generously.
const proposalCost = 256

// cost is what a proposal counts for in the bound of the queue, in bytes.
func (p *proposal) cost() int64 { return int64(len(p.record.Data)) + proposalCost }

// queue holds the proposals of one Leadership until they are answered.
type queue struct {
	room *semaphore.Weighted
	wake chan<- struct{} // the appender's

	mu      sync.Mutex // protects what follows
	waiting []*proposal
	taken   []*proposal // by the appender, in order
	due     bool        // they are waited for, or were gathered for long enough
	timed   bool        // a timer runs that will call for them
	closed  error       // why nothing more is taken in
}

// newQueue makes a queue bounded to so many bytes. One proposal always fits.
func newQueue(bytes int64, wake chan<- struct{}) *queue {
	return &queue{room: semaphore.NewWeighted(max(bytes, MaxData+proposalCost)), wake: wake}
}

// put waits for room. After an error the proposal is not in the queue.
func (q *queue) put(ctx context.Context, p *proposal) error {
	if err := q.room.Acquire(ctx, p.cost()); err != nil {
		return &proto.Error{Kind: proto.KindOf(err), Op: "propose", Detail: "stopped waiting for space in the queue; nothing was logged", Err: err}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed != nil {
		q.room.Release(p.cost())
		return q.closed
	}
	q.waiting = append(q.waiting, p)
	if p.direct {
		q.due = true
	} else if p.then == nil {
		q.call()
	} else if !q.timed {
		q.timed = true
		time.AfterFunc(gatherFor, q.gathered)
	}
	return nil
}

func (q *queue) gathered() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.timed = false
	q.call()
}

// hurry has the appender take what is in the queue.
func (q *queue) hurry() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.call()
}

// call needs mu.
func (q *queue) call() {
	q.due = len(q.waiting) > 0
	syncx.Notify(q.wake)
}

// take returns the oldest proposals that make up a batch, if any are due.
func (q *queue) take() []*proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.takeBatch()
}

// takeWithin is take, but returns nothing unless the whole queue is one batch of at most limit bytes.
func (q *queue) takeWithin(limit int64) []*proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.due || sizeOf(q.waiting) > min(limit, maxBatch) {
		return nil
	}
	return q.takeBatch()
}

func (q *queue) isDue() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.due
}

// takeBatch needs mu.
func (q *queue) takeBatch() []*proposal {
	bytes, n := int64(0), 0
	for q.due && n < len(q.waiting) {
		if bytes += q.waiting[n].size(); n > 0 && bytes > maxBatch {
			break
		}
		n++
	}
	batch := q.waiting[:n:n]
	q.waiting, q.taken = q.waiting[n:], append(q.taken, batch...)
	q.due = q.due && len(q.waiting) > 0
	return batch
}

// number records the indexes that proposals were given.
func (q *queue) number(batch []*proposal, first uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i, p := range batch {
		p.record.Index = first + uint64(i)
	}
}

// applied answers the proposal with an index. All before it have been answered.
func (q *queue) applied(index uint64, result any, err error) {
	q.mu.Lock()
	if len(q.taken) == 0 || q.taken[0].record.Index != index { // it has been aborted
		q.mu.Unlock()
		return
	}
	p := q.taken[0]
	q.taken[0], q.taken = nil, q.taken[1:]
	q.mu.Unlock()
	q.answer(p, result, err)
}

// refuse answers proposals that will not be logged.
func (q *queue) refuse(batch []*proposal, why error) {
	for _, p := range batch {
		q.answer(p, nil, why)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.taken = slices.DeleteFunc(q.taken, func(p *proposal) bool { return p.answered.Load() })
}

// abort closes the queue and fails every proposal in it.
func (q *queue) abort(reason error) {
	q.close(reason)
	q.mu.Lock()
	all := append(q.taken, q.waiting...)
	q.taken, q.waiting = nil, nil
	q.mu.Unlock()
	q.refuse(all, reason)
}

// takeInessential removes the waiting proposals that a full disk refuses.
func (q *queue) takeInessential() (taken []*proposal) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting, taken = splitEssential(q.waiting)
	q.due = q.due && len(q.waiting) > 0
	return taken
}

// close takes nothing more in, for the reason given, unless it is closed already.
func (q *queue) close(reason error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed == nil {
		q.closed = reason
	}
	q.call()
}

// answer ends a proposal, unless it has ended.
func (q *queue) answer(p *proposal, result any, err error) {
	if p.answered.Swap(true) {
		return
	}
	q.room.Release(p.cost())
	if p.then != nil {
		p.then(result, err)
		return
	}
	p.done <- outcome{result, err}
}
