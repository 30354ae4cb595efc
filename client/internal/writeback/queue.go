package writeback

import (
	"context"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/lazyctx"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxPending = 1 << 13              // operations; further ones go to the master synchronously
	maxBatch   = 512                  // operations in one message
	maxResent  = 64                   // operations in flight after a rejection, as another may follow
	batchDelay = 5 * time.Millisecond // before an operation that nobody waits for is sent
)

// Mark is the position of an operation in the queue. The zero value means none.
type Mark struct{ round, sequence uint64 }

// stage is how far an operation has come.
type stage int

const (
	received stage = iota
	durable
)

type waiter struct {
	mark  Mark
	stage stage
	done  chan struct{}
	err   error // set before done is closed
}

// Queue holds the operations that are not durable yet. It sends nothing until Run is called.
type Queue struct {
	timeout time.Duration
	logger  *slog.Logger
	used    chan struct{} // closed by the first Append

	masterFull atomic.Bool // the master has no memory for more inodes
	logFull    atomic.Bool // the master's disk is full

	mu      sync.Mutex
	changed *sync.Cond         // sending has ended, or pending has become empty
	pending []*pb.ChangeBehind // pending[0] has the sequence number acked[durable]+1
	acked   [2]uint64          // the last sequence number that has reached each stage
	round   uint64             // incremented when pending is dropped
	resent  uint64             // the last sequence number of those that outlived a rejection
	waiters []*waiter
	refusal error // why the master does not admit this client; nobody waits meanwhile

	stream      stream      // nil while there is none
	sending     bool        // a goroutine is in flush
	sent        uint64      // the last sequence number sent on stream
	requested   [2]uint64   // up to here the master will acknowledge each stage at once
	request     [2]bool     // the next message asks for that
	timer       *time.Timer // runs while an operation is unsent
	drained     bool        // since the last close that had to wait
	createsOnly bool        // the last new file was closed unchanged

	unreported int                    // losses that Reported has not been called for
	failed     map[proto.InodeID]loss // for the next sync of each directory
	failures   uint64                 // the losses so far
	journal    journal

	inheritedNothing bool // so no sync waits for the first recovery, which needs the master
}

// New returns an empty queue. timeout is the client's I/O timeout.
func New(timeout time.Duration, logger *slog.Logger) *Queue {
	q := &Queue{timeout: timeout, logger: logger, used: make(chan struct{})}
	q.changed = sync.NewCond(&q.mu)
	q.timer = time.AfterFunc(math.MaxInt64, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.flush()
	})
	q.timer.Stop()
	return q
}

// HasRoom reports whether another operation may be appended. While the master's disk is full,
// operations must go to the master, which can refuse them.
func (q *Queue) HasRoom() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.pending) < maxPending && !q.logFull.Load() && !q.journal.table.Crowded()
}

// MasterFull reports whether the master last said that it has no memory for more metadata.
func (q *Queue) MasterFull() bool { return q.masterFull.Load() }

// Append queues an operation and returns its position.
func (q *Queue) Append(op *pb.ChangeBehind, after Changes) Mark {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.unsent()) == 0 {
		q.timer.Reset(batchDelay)
	}
	q.push(op, after)
	if !syncx.IsClosed(q.used) {
		close(q.used)
	}
	return q.last()
}

// Expedite starts to make all operations durable, for a caller that is about to wait for that.
func (q *Queue) Expedite() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.request[durable] = true
	q.flush()
}

// Drained reports whether an RPC, a recall or a sync has waited for the queue since the last close did.
func (q *Queue) Drained() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.drained
}

// Send starts to send all operations, for a caller that is about to wait until they are received.
func (q *Queue) Send() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.request[received] = true
	q.flush()
}

// Created follows the Append of a file's creation. If new files are being closed unchanged, it
// sends the operation at once, so that the round trip overlaps the program's close. If a message is
// already in flight, that close sends it instead, in one batch with others.
func (q *Queue) Created() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.createsOnly && q.requested[received] <= q.acked[received] {
		q.request[received] = true
		q.flush()
	}
}

// ClosedNew records, for Created, whether a file that was created locally was closed unchanged.
func (q *Queue) ClosedNew(unchanged bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.createsOnly = unchanged
}

// Drain waits until all operations so far are durable or reported as lost.
func (q *Queue) Drain(ctx context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.drained = true; len(q.pending) == 0 && q.unreported == 0 {
		return nil
	}
	return q.await(ctx, q.last(), durable)
}

// DrainFor is Drain for the operations on one inode. outdated tells whether a reply that is requested
// afterwards may lack an earlier operation on another.
func (q *Queue) DrainFor(ctx context.Context, ino proto.InodeID) (outdated func(proto.InodeID) bool, err error) {
	later, err := q.drainThrough(ctx, func(op *pb.ChangeBehind) bool {
		inodes := inodesOf(op)
		return slices.Contains(inodes[:], uint64(ino))
	})
	return touchedBy(later), err
}

// DrainUsage is Drain for the operations that take or free space or inodes.
func (q *Queue) DrainUsage(ctx context.Context) error {
	_, err := q.drainThrough(ctx, func(op *pb.ChangeBehind) bool {
		switch op.Kind {
		case pb.ChangeBehind_MAKE, pb.ChangeBehind_COMMIT, pb.ChangeBehind_UNLINK, pb.ChangeBehind_RMDIR:
			return true
		}
		return op.Replaced != 0
	})
	return err
}

// drainThrough waits for the last operation that is needed, and returns those after it.
func (q *Queue) drainThrough(ctx context.Context, needed func(*pb.ChangeBehind) bool) (later []*pb.ChangeBehind, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.unreported > 0 || q.resending() { // the cache has shown operations that are not in the queue
		return nil, q.await(ctx, q.last(), durable)
	}
	pending := q.pending
	for k, op := range slices.Backward(pending) {
		if needed(op) {
			q.drained = true
			return pending[k+1:], q.await(ctx, Mark{q.round, q.acked[durable] + uint64(k) + 1}, durable)
		}
	}
	return pending, nil
}

// touchedBy returns a test, for one goroutine, of whether any of the operations changes an inode.
func touchedBy(ops []*pb.ChangeBehind) func(proto.InodeID) bool {
	var touched map[uint64]bool
	return func(ino proto.InodeID) bool {
		if touched == nil && len(ops) > 0 {
			touched = map[uint64]bool{}
			for _, op := range ops {
				for _, id := range inodesOf(op) {
					touched[id] = id != 0
				}
			}
		}
		return touched[uint64(ino)]
	}
}

// Len returns the number of operations that are not known to be durable.
func (q *Queue) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.pending)
}

// Sync is Drain limited by the I/O timeout.
func (q *Queue) Sync(ctx context.Context) error {
	budget := retry.Start(ctx, q.timeout)
	defer budget.End()
	if err := q.Drain(budget.Context()); err != nil {
		return budget.Exhausted("sync metadata", proto.Ref{}, err)
	}
	return nil
}

// AwaitReceived waits until the operation at m has reached the master or is reported as lost. It is
// what the close of file ino waits for.
func (q *Queue) AwaitReceived(ctx context.Context, ino proto.InodeID, m Mark) error {
	if m == (Mark{}) || q.isReceived(m) {
		return nil
	}
	budget := retry.Start(ctx, q.timeout)
	defer budget.End()
	q.mu.Lock()
	// If RPCs or recalls come between closes, the next one will wait for this to be durable.
	q.request[durable], q.drained = q.request[durable] || q.drained && q.requested[received] < m.sequence, false
	err := q.await(budget.Context(), m, received)
	q.mu.Unlock()
	if err != nil {
		return budget.Exhausted("close", wire.InodeName(ino), err)
	}
	return nil
}

// AwaitAllReceived waits until all operations so far have reached the master or are reported as lost.
func (q *Queue) AwaitAllReceived(ctx context.Context) error {
	budget := retry.Start(ctx, q.timeout)
	defer budget.End()
	q.mu.Lock()
	defer q.mu.Unlock()
	if err := q.await(budget.Context(), q.last(), received); err != nil {
		return budget.Exhausted("send metadata", proto.Ref{}, err)
	}
	return nil
}

func (q *Queue) isReceived(m Mark) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.reached(m, received)
}

// The methods below need q.mu.

func (q *Queue) last() Mark { return Mark{q.round, q.acked[durable] + uint64(len(q.pending))} }

func (q *Queue) push(op *pb.ChangeBehind, after Changes) {
	q.pending = append(q.pending, op)
	q.journal.add(q.last().sequence, op, after)
}

func (q *Queue) resending() bool { return q.acked[durable] < q.resent }

func (q *Queue) unsent() []*pb.ChangeBehind { return q.pending[q.sent-q.acked[durable]:] }

// reached reports whether the operation at m has reached a stage or is reported as lost. A
// rejection renumbers the operations, so no mark counts until those that it has left are durable.
func (q *Queue) reached(m Mark, s stage) bool {
	return q.unreported == 0 && !q.resending() && (q.round != m.round || q.acked[s] >= m.sequence)
}

// await releases q.mu while it waits.
func (q *Queue) await(ctx context.Context, m Mark, s stage) error {
	if !q.reached(m, s) && q.requested[s] < m.sequence {
		q.request[s] = true
		q.flush() // the acknowledgement may arrive before this returns
	}
	if q.reached(m, s) {
		return nil
	}
	if q.refusal != nil {
		return q.refusal
	}
	w := &waiter{mark: m, stage: s, done: make(chan struct{})}
	q.waiters = append(q.waiters, w)
	q.mu.Unlock()
	wait := waits.Begin(ctx, waits.Master)
	err := lazyctx.Wait(ctx, w.done)
	wait.End()
	q.mu.Lock()
	if err != nil {
		q.waiters = slices.DeleteFunc(q.waiters, func(other *waiter) bool { return other == w })
		return wire.Interrupted(ctx, "wait for metadata write-back")
	}
	return w.err
}

func (q *Queue) wake() {
	q.waiters = slices.DeleteFunc(q.waiters, func(w *waiter) bool {
		if !q.reached(w.mark, w.stage) {
			w.err = q.refusal
		}
		done := w.err != nil || q.reached(w.mark, w.stage)
		if done {
			close(w.done)
		}
		return done
	})
}

// flush sends what is unsent, unless another goroutine is doing so. It releases q.mu while sending.
func (q *Queue) flush() {
	if q.stream == nil || q.sending {
		return
	}
	q.sending = true
	for stream := q.stream; stream == q.stream; {
		message := q.nextMessage()
		if message == nil {
			break
		}
		q.mu.Unlock()
		err := stream.Send(message)
		q.mu.Lock()
		if err != nil { // receive learns the reason
			break
		}
	}
	q.sending = false
	q.changed.Broadcast()
}

func (q *Queue) nextMessage() *pb.ChangesBehind {
	unsent, limit := q.unsent(), maxBatch
	if len(unsent) == 0 && q.request == [2]bool{} || q.resending() && q.sent > q.acked[durable] {
		return nil
	}
	if q.resending() {
		limit = maxResent
	}
	message := &pb.ChangesBehind{First: q.sent + 1, Changes: slices.Clone(unsent[:min(len(unsent), limit)]), TellDurable: q.resending()}
	q.sent += uint64(len(message.Changes))
	if len(message.Changes) == len(unsent) {
		q.timer.Stop()
		message.TellReceived, message.TellDurable = q.request[received], q.request[durable] || q.resending()
		for s, wanted := range q.request {
			if wanted {
				q.requested[s] = q.sent
			}
		}
		q.request = [2]bool{}
	}
	return message
}

// acknowledge applies a reply of the master.
func (q *Queue) acknowledge(reply *pb.DurableBehind) {
	if q.resending() {
		q.timer.Reset(0) // for the next batch; the receiver must not block on the stream
	}
	if more := reply.Durable - q.acked[durable]; reply.Durable > q.acked[durable] && more <= uint64(len(q.pending)) {
		q.pending, q.acked[durable] = q.pending[more:], reply.Durable
		q.journal.trim(reply.Durable)
		if len(q.pending) == 0 {
			q.pending = nil
			q.changed.Broadcast()
		}
	}
	q.acked[received] = max(q.acked[received], q.acked[durable], reply.Received)
	q.sent = max(q.sent, q.acked[durable])
	q.masterFull.Store(reply.Full)
	q.logFull.Store(reply.LogFull)
	q.wake()
}
