package writeback

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	op       = "write back metadata"
	maxBatch = 1 << 12 // operations in one message
)

// Leases is the coherence state of the term.
type Leases interface {
	// Owns reports whether a session holds exclusive leases on the non-zero inodes. An array does
	// not escape to the heap as a slice would.
	Owns(id proto.SessionID, inodes [4]proto.InodeID) bool
	// Spend is told that a session will not use its lease on an inode again.
	Spend(id proto.SessionID, ino proto.InodeID)
	// Committed is told the outcome of each commit, and the bytes that it says were written.
	Committed(ino proto.InodeID, modified *pb.ByteRange, r *state.Result, err error)
	// ForgetChanges follows an operation that failed. The client drops the later ones, commits too.
	ForgetChanges()
}

// Conn is the server's end of a ChangeBehind stream.
type Conn interface {
	wire.Receiver[pb.ChangesBehind]
	Send(*pb.DurableBehind) error
}

// Service serves the write-back streams of one term.
type Service struct {
	store    *store.Store
	sessions *session.Table
	leases   Leases
	syncer   Syncer
	admit    func(state.Command) error
	touch    func(ino proto.InodeID, offset uint64)
	stopping <-chan struct{}

	mu     sync.Mutex
	queues map[proto.SessionID]*queue
}

// New returns a service whose streams end when stopping is closed. admit may refuse an operation that
// no correct client sends. touch is told where a file is being overwritten, if a commit names no chunk.
func New(st *store.Store, sessions *session.Table, leases Leases, syncer Syncer, admit func(state.Command) error,
	touch func(ino proto.InodeID, offset uint64), stopping <-chan struct{}) *Service {
	return &Service{store: st, sessions: sessions, leases: leases, syncer: syncer, admit: admit, touch: touch, stopping: stopping, queues: map[proto.SessionID]*queue{}}
}

// Serve handles one stream. The goroutine that receives operations also submits and acknowledges
// them: close(2) waits for that acknowledgement, and each hand-off would add a wake-up.
func (w *Service) Serve(conn Conn) error {
	hello := make(chan *pb.ChangesBehind, 1)
	ready := make(chan *stream, 1)
	broken := make(chan error, 1)
	go func() { broken <- w.receive(conn, hello, ready) }()
	var q *queue
	select {
	case first := <-hello:
		if q = w.queueOf(access.From(conn.Context()), proto.SessionID(first.Session)); q == nil {
			return proto.E(proto.SessionExpired, op, "", "open a new session")
		}
	case err := <-broken:
		return wire.EndOfStream(err)
	case <-w.stopping:
		return wire.Stopping(op)
	}
	name := wire.SessionName(q.session.ID)
	if w.sessions.IsAbsent(q.session) {
		return proto.E(proto.Unavailable, op, name, "resume the session first")
	}
	s := q.attach(conn)
	defer q.detach(s)
	w.store.Read(func(st *state.State) { s.start(st.Streamed(q.session.ID)) })
	ready <- s
	for {
		select {
		case <-s.wake:
			if err := s.report(w.mustAsk(s)); err != nil {
				return err
			}
		case err := <-broken:
			return wire.EndOfStream(err)
		case <-s.replaced:
			return proto.E(proto.Unavailable, op, name, "a later stream of the session took over")
		case <-q.session.Done():
			return proto.E(proto.SessionExpired, op, name, "open a new session")
		case <-w.stopping:
			return wire.Stopping(op)
		}
	}
}

// mustAsk reports whether a client has to stop queuing operations, and send each to be answered.
func (w *Service) mustAsk(s *stream) bool {
	uid := s.heavyUser.Load()
	return w.store.Full() || w.store.MemoryFull() || uid != nil && w.store.NearMemoryLimit(*uid)
}

// queueOf returns nil if the session has ended.
func (w *Service) queueOf(who *access.Caller, id proto.SessionID) *queue {
	s := w.sessions.FindFor(who, id)
	w.mu.Lock()
	defer w.mu.Unlock()
	if s == nil || s.Ended() { // Drain may have run, and nothing else would remove the queue
		return nil
	}
	if w.queues[id] == nil {
		w.queues[id] = newQueue(s)
	}
	return w.queues[id]
}

// Drain waits until everything that a removed session has submitted is applied. If the session
// has expired, a rename whose data cannot be synced soon is dropped with all that follows it: its
// client has crashed, or will send it again.
func (w *Service) Drain(s *session.Session, expired bool) {
	w.mu.Lock()
	q := w.queues[s.ID]
	delete(w.queues, s.ID)
	w.mu.Unlock()
	if q != nil {
		q.drain(expired)
	}
}

// Flush waits until what has been received so far is applied, unless it is held back or the log takes
// no commands.
func (w *Service) Flush() {
	w.mu.Lock()
	queues := slices.Collect(maps.Values(w.queues))
	w.mu.Unlock()
	if slices.ContainsFunc(queues, (*queue).isPending) {
		_, _ = w.store.Propose(&state.Reap{}) // it does nothing, after all earlier commands
	}
}

// Close waits until everything submitted is applied. Every call of Serve must have returned.
func (w *Service) Close() {
	w.mu.Lock()
	queues := slices.Collect(maps.Values(w.queues))
	w.mu.Unlock()
	w.store.Hurry()
	for _, q := range queues {
		q.drain(true)
	}
}

// receive passes the first message to Serve and submits the others.
func (w *Service) receive(conn Conn, hello chan<- *pb.ChangesBehind, ready <-chan *stream) error {
	first, err := conn.Recv()
	if err != nil {
		return err
	}
	hello <- first
	var s *stream
	select {
	case s = <-ready:
	case <-conn.Context().Done():
		return conn.Context().Err()
	}
	for {
		batch, err := conn.Recv()
		if err == nil && w.submitBatch(s, batch) {
			err = s.report(w.mustAsk(s))
		}
		if err != nil {
			return err
		}
	}
}

// submitBatch reports whether the client is waiting for an immediate reply.
func (w *Service) submitBatch(s *stream, batch *pb.ChangesBehind) (reply bool) {
	count := len(batch.Changes)
	switch next := s.next(); {
	case count > 0 && batch.First != next:
		s.refuse(next, proto.Malformed, "a gap in the sequence")
		return false
	case count > maxBatch:
		s.refuse(next, proto.TooLarge, "too many operations in one message")
		return false
	}
	if kind := s.queue.add(s, count); kind != proto.OK {
		s.refuse(batch.First, kind, "")
		return false
	}
	for i, change := range batch.Changes {
		if err := w.accept(s, batch.First+uint64(i), change); err != nil {
			w.leases.ForgetChanges()
			s.refuse(batch.First+uint64(i), proto.KindOf(err), err.Error())
			s.queue.done(count - i)
			count = i
			break
		}
	}
	if batch.TellDurable {
		s.queue.expedite()
		w.store.Hurry()
	}
	return s.submitted(count, batch)
}

// accept checks an operation and passes it on.
func (w *Service) accept(s *stream, sequence uint64, change *pb.ChangeBehind) error {
	if s.peer.Restricted() {
		var err error
		if w.store.Read(func(st *state.State) { err = s.peer.CheckChange(st, change) }); err != nil {
			return err
		}
	}
	id := s.queue.session.ID
	if !w.leases.Owns(id, [...]proto.InodeID{
		proto.InodeID(change.Inode), proto.InodeID(change.Parent),
		proto.InodeID(change.NewParent), proto.InodeID(change.Replaced),
	}) {
		return proto.E(proto.Stale, op, wire.InodeName(change.Inode), "the session lacks an exclusive lease")
	}
	c, err := command(s.peer, id, sequence, change, w.store.FeatureLevel)
	if err == nil {
		err = w.admit(c)
	}
	if err != nil {
		return err
	}
	if uid := change.CallerUid; w.store.MemoryFull() || w.store.NearMemoryLimit(uid) {
		s.heavyUser.Store(new(uid)) // the client has reported this one as done, but must queue no more
		syncx.Notify(s.wake)
	}
	if change.Spent {
		w.leases.Spend(id, proto.InodeID(cmp.Or(change.Replaced, change.Inode)))
	}
	if change.Kind == pb.ChangeBehind_COMMIT && len(change.Chunks) == 0 {
		w.touch(proto.InodeID(change.Inode), change.Modified.GetStart())
	}
	return w.enqueue(operation{stream: s, sequence: sequence, change: change, command: c})
}

func (w *Service) submit(o operation) error {
	s, sequence, change := o.stream, o.sequence, o.change
	return w.store.Submit(o.command, func(r state.Result, err error) {
		if change.Kind == pb.ChangeBehind_COMMIT {
			s.queue.committed(proto.InodeID(change.Inode), sequence)
			w.leases.Committed(proto.InodeID(change.Inode), change.Modified, &r, err)
		}
		if err == nil && r.Kind != proto.OK {
			w.leases.ForgetChanges()
		}
		s.applied(sequence, &r, err)
		s.queue.done(1)
	})
}
