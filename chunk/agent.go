package chunk

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/dataauth"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	callTimeout = 5 * time.Second  // for an answer of the master
	warnEvery   = 10 * time.Second // while the master is unreachable

	maxChanged = 10_000                 // replicas in one heartbeat
	maxResults = 1000                   // results in one heartbeat
	patience   = 100 * time.Millisecond // of a heartbeat with replicas that are in use
)

type agentOptions struct {
	master  string // host:port, or a comma-separated list
	address string // of the data plane, as others reach it
	version string // of the software
	site    proto.Site
	dial    func(ctx context.Context, address string) (net.Conn, error)
	peers   peers
	writer  shardWriter
	borrow  borrower              // of those on this host; nil: there are none
	lease   *lease                // nil: of nobody's concern
	forget  func(chunk uuid.UUID) // told after a replica was removed or replaced
	source  *auth.Source          // nil: there are no credentials
	guard   *dataauth.Guard       // set with source
	log     *slog.Logger
}

// agent talks to the master: it registers, then keeps a heartbeat stream, reports
// what the store holds, and carries out the orders that come back.
type agent struct {
	agentOptions
	store    *Store
	sequence atomic.Uint64  // of heartbeats and reports of this incarnation (L5)
	joined   bool           // a master has taken us in since the start
	cloned   bool           // refused as a clone, and its replicas are doubted
	under    sync.WaitGroup // orders under way: a session does not wait for those that hang
	encoders *semaphore.Weighted
}

func newAgent(store *Store, o agentOptions) *agent {
	if o.lease == nil {
		o.lease = newLease()
	}
	if o.source == nil {
		o.source, _ = auth.Open(auth.Options{Dir: auth.None}) // it reads nothing that could fail
		o.guard = dataauth.NewGuard(o.source, o.lease.valid, o.log)
	}
	return &agent{agentOptions: o, store: store, encoders: semaphore.NewWeighted(maxEncoders)}
}

// run keeps a session with the master until ctx ends. It fails only when the first
// master that answers is another cluster's, or refuses the credentials.
func (a *agent) run(ctx context.Context) error {
	conn, err := a.connect()
	if err != nil {
		return err
	}
	defer conn.Close()
	defer a.under.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	a.under.Go(func() { a.source.Run(ctx, conn.Addresses, a.dial) })
	if a.store.reused { // the master ignores numbers that the previous process has used
		a.sequence.Store(uint64(time.Now().UnixNano()))
	}
	retry, warn := reconnect.Start(), rate.Sometimes{Interval: warnEvery}
	for {
		rerouted := conn.Changed()
		registered, err := a.session(ctx, conn)
		if ctx.Err() != nil {
			return nil
		}
		if (errors.Is(err, proto.WrongCluster) || errors.Is(err, proto.Unauthenticated)) && !a.joined {
			return err
		}
		if registered {
			retry, warn = reconnect.Start(), rate.Sometimes{Interval: warnEvery}
		}
		warn.Do(func() { a.log.Warn("no session with the master; retrying", "master", a.master, "error", err) })
		if registered && syncx.IsClosed(rerouted) { // the next failure says why there is no new leader
			warn = rate.Sometimes{Interval: warnEvery}
		}
		if retry.WaitUnless(ctx, rerouted) != nil {
			return nil
		}
	}
}

// terms are what the master answered to the registration.
type terms struct {
	heartbeat time.Duration
	deadAfter time.Duration
	report    time.Duration
	buckets   uint32
}

// session registers and stays until something breaks; the error is never nil.
func (a *agent) session(ctx context.Context, conn *leader.Conn) (registered bool, err error) {
	nodes := pb.NewDataNodesClient(conn)
	t, err := a.register(ctx, conn)
	if err != nil {
		return false, err
	}
	group, ctx := errgroup.WithContext(ctx)
	stream, err := nodes.Heartbeat(ctx)
	if err != nil {
		return true, proto.FromStatus(err)
	}
	s := &session{agent: a, terms: t, nodes: nodes, stream: stream, answered: make(chan struct{}, 1), orders: semaphore.NewWeighted(maxOrders), copies: semaphore.NewWeighted(maxCopies)}
	group.Go(func() error { return s.beat(ctx) })
	group.Go(func() error { return s.receive(ctx) })
	group.Go(func() error { return s.watch(ctx) })
	group.Go(func() error { return s.reports(ctx) })
	a.under.Go(a.store.clearStarts)
	a.under.Go(func() { s.advance(ctx) })
	return true, group.Wait()
}

func (a *agent) register(ctx context.Context, conn *leader.Conn) (terms, error) {
	nodes := pb.NewDataNodesClient(conn)
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if saved := a.store.savedIncarnation(); saved > a.store.incarnation {
		a.store.incarnation = saved
	}
	request := &pb.RegisterDataNodeRequest{
		Incarnation:  a.store.incarnation,
		Address:      a.address,
		Version:      a.version,
		Host:         a.site.Host,
		Rack:         a.site.Rack,
		Labels:       a.site.Labels,
		Chunks:       uint64(a.store.count()),
		Disks:        a.store.disks(),
		Instance:     a.store.instance.String(),
		Levels:       proto.SupportedLevels().Wire(),
		Position:     a.store.position.wire(),
		NewestChunks: a.store.newestChunks(),
		Starts:       startsUpTo(a.store.starts, a.store.incarnation),
		Restored:     a.store.restoreMark(),
	}
	if m := a.store.membership.Load(); m != nil {
		request.Cluster, request.Node, request.Epoch = m.cluster.String(), uint32(m.node), uint64(m.epoch)
	}
	sent := boottime.Now()
	reply, err := nodes.RegisterDataNode(call, request)
	if err != nil {
		return terms{}, a.refused(proto.FromStatus(err))
	}
	if r := reply.Reconciliation; r != nil {
		return terms{}, a.reconcile(ctx, nodes, request, r)
	}
	if reply.Newest != 0 {
		return terms{}, a.setBack(reply.Newest)
	}
	cluster, err := proto.ParseClusterID(reply.Cluster)
	if err != nil {
		return terms{}, err
	}
	if reply.HeartbeatMs == 0 || reply.DeadAfterMs == 0 || reply.ReportMs == 0 || reply.Buckets == 0 || reply.Buckets > maxBuckets {
		return terms{}, proto.E(proto.Malformed, "register with", a.master, "the master's reply lacks intervals or a bucket count")
	}
	if err := a.store.join(cluster, proto.NodeID(reply.Node), reply.ChunkSize, proto.Epoch(reply.Epoch)); err != nil {
		return terms{}, err
	}
	if a.store.learnLevel(proto.FeatureLevel(reply.FeatureLevel)) {
		a.store.storeLevel()
	}
	a.store.storeMark(reply.Restored)
	a.joined = true
	conn.SetCluster(reply.Cluster)
	a.applySecurity(reply.Security, pb.SecurityPhase_PHASE_OPEN) // before the lease lets requests in
	a.lease.renew(sent, time.Duration(reply.DeadAfterMs)*time.Millisecond)
	a.log.Info("registered with the master", "master", conn.Target(), "cluster", reply.Cluster, "node", reply.Node, "epoch", reply.Epoch)
	milliseconds := func(ms uint32) time.Duration { return time.Duration(ms) * time.Millisecond }
	return terms{milliseconds(reply.HeartbeatMs), milliseconds(reply.DeadAfterMs), milliseconds(reply.ReportMs), reply.Buckets}, nil
}

// setBack follows the master's word that a later start than this one is known to it; the
// error says why this registration has failed. Who was registered before is succeeded by
// a process that uses a copy of its folders, and is not to answer with the same (L15).
func (a *agent) setBack(newest uint64) error {
	if a.joined {
		return proto.E(proto.OldEpoch, "register", a.address, "a newer instance of this chunkserver is registered: a copy of its data directories is in use elsewhere; stop one of the two")
	}
	if err := a.store.setBack(newest); err != nil {
		return err
	}
	return proto.E(proto.Unavailable, "register", a.address, "the data directories are an older copy: all replicas are marked for verification; registering again")
}

// session is one stream to the master and what belongs to it. What is not done
// when it breaks is dropped: the master asks again, and hears a full report.
type session struct {
	*agent
	terms
	nodes    pb.DataNodesClient
	stream   grpc.BidiStreamingClient[pb.HeartbeatRequest, pb.NodeCommand]
	answered chan struct{}       // has one when the master was heard of
	orders   *semaphore.Weighted // room for more orders
	copies   *semaphore.Weighted // and for copies

	running         atomic.Int64  // commands in progress
	beats, acks     atomic.Uint64 // heartbeats begun, and acknowledged
	copied, deleted atomic.Int64  // replicas, by order of the master, since that was last logged

	mu      sync.Mutex // protects below
	results []*pb.CommandResult
	sent    []time.Time // of heartbeats that are not acknowledged yet, in order
}

// beat sends heartbeats: one every interval, and at once when something is urgent.
func (s *session) beat(ctx context.Context) error {
	interval := min(s.heartbeat, s.deadAfter/3) // so that the lease does not end in between
	ticker := time.NewTicker(min(interval, proto.WorkingBeat))
	defer ticker.Stop()
	for {
		began := time.Now()
		request, more := s.compose(ctx)
		s.sending(boottime.Now())
		if err := s.stream.Send(request); err != nil {
			return proto.E(proto.Unavailable, "heartbeat to", s.master, "the stream was closed")
		}
		if more {
			continue
		}
		if err := s.rest(ctx, ticker.C, began.Add(interval)); err != nil {
			return err
		}
	}
}

// rest waits until the next heartbeat is due, or is wanted: while orders are under way the master
// waits for them, and is told that somebody works.
func (s *session) rest(ctx context.Context, ticks <-chan time.Time, due time.Time) error {
	for {
		select {
		case now := <-ticks:
			if s.running.Load() > 0 || !now.Before(due) {
				s.logOrders()
				return nil
			}
		case <-s.store.changes.wake:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// logOrders sums up what was done by order of the master.
func (s *session) logOrders() {
	if copied, deleted := s.copied.Swap(0), s.deleted.Swap(0); copied+deleted > 0 {
		s.log.Info("replicas copied and deleted at the master's request", "copied", copied, "deleted", deleted)
	}
}

// compose builds the next heartbeat; more: it could not hold everything. It waits for no disk:
// one that hangs does not keep the master from hearing of the others.
func (s *session) compose(ctx context.Context) (request *pb.HeartbeatRequest, more bool) {
	s.beats.Add(1)
	request = &pb.HeartbeatRequest{
		Node:        uint32(s.store.membership.Load().node),
		Incarnation: s.store.incarnation,
		Sequence:    s.sequence.Add(1), // before the replicas are looked at (L5)
		UnixMs:      time.Now().UnixMilli(),
		Chunks:      uint64(s.store.count()),
		Load:        uint32(s.store.load.now.Load()),

		SavedIncarnation: s.store.savedIncarnation(),
	}
	s.mu.Lock()
	n := min(len(s.results), maxResults)
	request.Results, s.results = s.results[:n:n], s.results[n:]
	more = len(s.results) > 0
	s.mu.Unlock()
	request.Disks = s.store.disks() // after the results, so that it shows their effect
	ids, left := s.store.changes.take(maxChanged)
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for _, id := range ids {
		switch state, busy := s.store.stateWithin(ctx, id); {
		case busy:
			s.store.changes.note(id, false) // for the next heartbeat
		case state != nil:
			request.Changed = append(request.Changed, state)
		default:
			request.Removed = append(request.Removed, uint64(id))
		}
	}
	return request, more || left
}

// receive takes what the master sends.
func (s *session) receive(ctx context.Context) error {
	for {
		command, err := s.stream.Recv()
		if err != nil {
			return proto.FromStatus(err)
		}
		select {
		case s.answered <- struct{}{}:
		default:
		}
		if s.applySecurity(command.Security, command.Phase) && command.Command == nil && command.Id == 0 {
			continue
		}
		switch c := command.Command.(type) {
		case *pb.NodeCommand_Acknowledge:
			s.acknowledged()
			s.store.compareWith(time.Duration(c.Acknowledge.TypicalLatencyUs) * time.Microsecond)
			if s.store.learnLevel(proto.FeatureLevel(c.Acknowledge.FeatureLevel)) {
				s.under.Go(s.store.storeLevel) // a disk may hang
			}
		case *pb.NodeCommand_Position:
			s.store.position.advance(c.Position.GetEpoch(), c.Position.GetIndex())
		case *pb.NodeCommand_Register:
			return proto.E(proto.Unavailable, "heartbeat to", s.master, "the master requested a new registration")
		case *pb.NodeCommand_Copy, *pb.NodeCommand_Encode:
			s.begin(ctx, s.copies, command)
		default:
			s.begin(ctx, s.orders, command)
		}
	}
}

// maxUnacknowledged bounds the heartbeats whose time of sending is remembered.
const maxUnacknowledged = 1 << 16

// sending notes when a heartbeat is sent, and acknowledged that the first one which was
// not answered yet has been.
func (s *session) sending(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.sent) < maxUnacknowledged { // else the stream will be over long before
		s.sent = append(s.sent, now)
	}
}

func (s *session) acknowledged() {
	s.acks.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.sent) > 0 {
		s.lease.renew(s.sent[0], s.deadAfter)
		s.sent = s.sent[1:]
	}
}

// watch ends the session when the master has been silent for too long.
func (s *session) watch(ctx context.Context) error {
	for {
		select {
		case <-s.answered:
		case <-time.After(s.deadAfter):
			return proto.E(proto.Timeout, "heartbeat to", s.master, "no reply from the master")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
