package writeback

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// ReportDelay is the longest delay of a progress report that the client is not waiting for.
	ReportDelay = 20 * time.Millisecond
	// fullReportDelay replaces ReportDelay while the log's disk or the memory is full.
	fullReportDelay = 500 * time.Millisecond
)

// queue counts a session's operations that are submitted and not yet applied.
type queue struct {
	session *session.Session

	mu      sync.Mutex
	idle    sync.Cond // signaled when pending reaches 0
	pending int
	current *stream // the one that may submit, or nil

	held      []operation // see hold.go
	unapplied map[proto.InodeID]commits
	hurry     chan struct{}      // ends the gathering of held operations
	stopSync  context.CancelFunc // drops them; may be nil

	syncBegan  time.Time // zero unless held operations are being synced
	stallEnded time.Time // of the last sync that took stallAfter or longer
}

func newQueue(s *session.Session) *queue {
	q := &queue{session: s, unapplied: map[proto.InodeID]commits{}, hurry: make(chan struct{}, 1)}
	q.idle.L = &q.mu
	return q
}

// attach makes a new stream the current one and waits for what its predecessor submitted.
func (q *queue) attach(conn Conn) *stream {
	s := &stream{
		queue: q, conn: conn, peer: access.From(conn.Context()),
		replaced: make(chan struct{}), wake: make(chan struct{}, 1), sending: make(chan struct{}, 1),
	}
	q.mu.Lock()
	if q.current != nil {
		close(q.current.replaced)
	}
	q.current = s
	q.mu.Unlock()
	q.drain(true)
	return s
}

// detach stops a stream from sending and submitting. Its receiver may outlive the handler.
func (q *queue) detach(s *stream) {
	s.sending <- struct{}{}
	s.closed = true
	<-s.sending
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.current == s {
		q.current = nil
	}
}

// drain waits until no operation is pending. The log answers every submission, if only with an error.
// Held operations wait for their chunkservers or the end of the term, unless mayDrop is set.
func (q *queue) drain(mayDrop bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pending > 0 {
		syncx.Notify(q.hurry)
	}
	if q.pending > 0 && mayDrop {
		defer time.AfterFunc(lastChance, q.abandon).Stop()
	}
	for q.pending > 0 {
		q.idle.Wait()
	}
}

func (q *queue) abandon() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.stopSync != nil {
		q.stopSync()
	}
}

// expedite has the held operations synced without further delay.
func (q *queue) expedite() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.held) > 0 {
		syncx.Notify(q.hurry)
	}
}

func (q *queue) isPending() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.pending > 0
}

// add counts operations that are about to be submitted.
func (q *queue) add(s *stream, count int) proto.Kind {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.session.Ended():
		return proto.SessionExpired
	case q.current != s:
		return proto.Unavailable
	}
	q.pending += count
	return proto.OK
}

func (q *queue) done(count int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pending -= count; q.pending == 0 {
		q.idle.Broadcast()
	}
}

// stream tracks the progress of one connection. Its numbers are sequences.
type stream struct {
	queue    *queue
	peer     *access.Caller
	replaced chan struct{} // closed when a later stream has taken over
	wake     chan struct{} // fires when a report is due

	heavyUser atomic.Pointer[uint32] // the last one whose operation came near the limit on memory

	sending chan struct{} // held as a lock for conn.Send, which can block, and for closed
	conn    Conn
	closed  bool

	mu           sync.Mutex // protects the fields below
	received     uint64     // submitted to the log
	acknowledged uint64     // reported as received
	durable      uint64     // applied
	reported     uint64     // reported as durable
	awaited      uint64     // the client waits for this to be durable
	timerSet     bool
	stateFull    bool // the state had no memory left after the last operation
	logFull      bool // as last reported
	failure      failure
}

// failure is the first operation that failed.
type failure struct {
	sequence uint64
	kind     proto.Kind // OK: none has
	detail   string
}

// start makes the first report tell the client where to continue.
func (s *stream) start(durable uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.received, s.durable = durable, durable
	syncx.Notify(s.wake)
}

// next returns the sequence that the next batch must begin with.
func (s *stream) next() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.received + 1
}

// submitted records how much of a batch went to the log, and reports whether a reply is due now.
func (s *stream) submitted(count int, batch *pb.ChangesBehind) (reply bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.received += uint64(count)
	if batch.TellDurable {
		s.awaited = s.received
	}
	s.scheduleReport()
	return batch.TellReceived || batch.TellDurable && s.durable >= s.awaited
}

// scheduleReport sets the timer while the client's view is incomplete. It needs mu.
func (s *stream) scheduleReport() {
	if s.timerSet || s.reported >= s.received && !s.logFull {
		return
	}
	delay := ReportDelay
	if s.logFull {
		delay = fullReportDelay
	}
	s.timerSet = true
	time.AfterFunc(delay, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.timerSet = false; s.reported < s.received || s.logFull {
			syncx.Notify(s.wake)
		}
	})
}

// applied records the outcome of an operation. Calls come in order of sequence.
func (s *stream) applied(sequence uint64, r *state.Result, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stateFull = r.Full
	switch {
	case s.failure.kind != proto.OK && s.failure.sequence < sequence:
	case err != nil: // the log has failed; the client will resend to the next master
	case r.Kind != proto.OK:
		s.failure = failure{sequence: sequence, kind: r.Kind}
		syncx.Notify(s.wake)
	default:
		if s.durable = sequence; sequence <= s.awaited || s.logFull {
			syncx.Notify(s.wake)
		}
	}
}

// refuse records that an operation was not submitted, nor any after it.
func (s *stream) refuse(sequence uint64, kind proto.Kind, detail string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure.kind == proto.OK || sequence < s.failure.sequence {
		s.failure = failure{sequence, kind, detail}
	}
	syncx.Notify(s.wake)
}

// report sends the stream's progress.
func (s *stream) report(logFull bool) error {
	s.sending <- struct{}{}
	defer func() { <-s.sending }()
	if s.closed {
		return nil
	}
	p := s.progress(logFull)
	if proto.Kind(p.Kind) == proto.Unavailable { // not the operation's fault: the client must resend it
		return proto.E(proto.Unavailable, op, "", p.Detail)
	}
	return s.conn.Send(p)
}

func (s *stream) progress(logFull bool) *pb.DurableBehind {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reported, s.logFull = s.durable, logFull
	if !logFull { // a full log may hold an operation in memory for long, so close(2) must wait
		s.acknowledged = s.received
	}
	s.scheduleReport()
	p := &pb.DurableBehind{Received: max(s.acknowledged, s.durable), Durable: s.durable, Full: s.stateFull, LogFull: logFull}
	// The client discards what is not durable when it learns of a failure.
	if f := s.failure; f.kind != proto.OK && s.durable+1 >= f.sequence {
		p.Failed, p.Kind, p.Detail = f.sequence, uint32(f.kind), f.detail
	}
	return p
}
