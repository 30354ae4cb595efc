package session

import (
	"context"
	"io"
	"math/rand/v2"
	"runtime/debug"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/activity"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// GoodbyeWait is how long a closing client waits for one reply of the master.
	GoodbyeWait = time.Second

	welcomeWait       = 10 * time.Second
	minSessionTimeout = 30 * time.Millisecond
	minKeepAlive      = 5 * time.Millisecond
)

// Handler receives the events of the session stream, one at a time, from Run's goroutine.
type Handler struct {
	Leases Leases
	Locks  Locks
	Credit Credit // may be nil
	// ReportLocks may be nil. It may block, so it gets a goroutine of its own.
	ReportLocks func() *pb.LockReport
}

// Credit is the client's share of the quotas. Its methods must not block.
type Credit interface {
	// Established reports a Welcome, before any call can use the session.
	Established(w *pb.Welcome, resumed bool)
	// Refused reports that the master does not admit this client, which holds until Established.
	Refused(error)
	// Recall starts to return all credit.
	Recall(*pb.CreditRecall)
}

// Leases is the client's lease table. Times are boottime readings.
type Leases interface {
	// Suspend precedes a Hello that resumes a session, and returns the exclusive leases to claim.
	// It runs under Manager.mu.
	Suspend() (exclusive []uint64)
	// RangeLeases follows Suspend under the same lock, and returns the range leases to claim.
	RangeLeases() []*pb.RangeLease
	// AwaitInvalidation delays each Hello until the kernel caches nothing under a lease that the
	// Hello gives up. It must return within one lease time.
	AwaitInvalidation()
	// Established reports the reply to a Hello sent at the given time. It runs under Manager.mu.
	Established(w *pb.Welcome, sent time.Time, resumed bool)
	// Refused reports that the master does not admit this client, which holds until Established.
	Refused(error)
	// Renewed reports the reply to a keepalive sent at the given time.
	Renewed(sent time.Time)
	// Recall starts to release leases. It must not block.
	Recall(*pb.Recall)
	// TakeReturned removes and returns the replies to recalls that SendReturned announced.
	TakeReturned() []*pb.Returned
	// Expire ends all leases and, in the same step, takes the pending operations out of the
	// write-back queue. It runs under Manager.mu.
	Expire() Pending
}

// Locks is the client's table of file locks.
type Locks interface {
	// All lists the locks to claim in a Hello. It runs under Manager.mu, after Leases.Suspend, which
	// freezes the delegated ones.
	All() []*pb.Lock
	// Wake tells the waiter with the ticket to ask again.
	Wake(ticket uint64)
	// WakeAll follows each Welcome, because a restarted master has forgotten its queues.
	WakeAll()
	// Expire marks all locks as lost. It runs under Manager.mu, after Leases.Expire.
	Expire()
}

// Run keeps a session open until ctx ends or Goodbye is called. Call it once.
func (m *Manager) Run(ctx context.Context, h Handler) {
	defer close(m.done)
	delays, log := backoff.Reconnect.Start(), &rate.Sometimes{Interval: backoff.ReconnectLogInterval}
	for bye := m.bye; ; {
		s := &stream{m: m, Handler: h, timeout: welcomeWait, interval: welcomeWait / 3}
		rerouted := m.Rerouted()
		err := m.checkRefusal(s.serve(ctx))
		if proto.KindOf(err) == proto.Unauthenticated {
			if h.Leases.Refused(err); h.Credit != nil {
				h.Credit.Refused(err)
			}
		}
		if s.ended || ctx.Err() != nil || m.Closing() && (!m.hasSession() || proto.KindOf(err) == proto.Unauthenticated) {
			return
		}
		if err == nil {
			continue
		}
		m.update(func() { m.lastErr = err })
		if s.welcomed {
			delays, log = backoff.Reconnect.Start(), &rate.Sometimes{Interval: backoff.ReconnectLogInterval}
		}
		log.Do(func() { m.cfg.Logger.Warn("session stream broke; resuming", "error", err) })
		if s.welcomed && syncx.IsClosed(rerouted) { // the next failure says why there is no new leader
			log = &rate.Sometimes{Interval: backoff.ReconnectLogInterval}
		}
		select {
		case <-time.After(delays.Next()):
		case <-rerouted:
		case <-bye:
			bye, delays = nil, backoff.Reconnect.Start()
		case <-ctx.Done():
		}
	}
}

func (m *Manager) announce(state *pb.SecurityState) {
	if m.cfg.Announce != nil {
		m.cfg.Announce(m.clusterID, state)
	}
}

// checkRefusal makes a refusal transient if the client has found the credentials that it lacked.
func (m *Manager) checkRefusal(err error) error {
	if proto.KindOf(err) == proto.Unauthenticated && m.cfg.Adopt != nil && m.cfg.Adopt(err) {
		return proto.E(proto.Unavailable, "", "", "reconnecting with new credentials")
	}
	return err
}

func (m *Manager) hasSession() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.current != nil
}

// Goodbye ends the session at the master. It tries for about as long as a failover takes, because
// the next leader would make everybody wait for a session that is left behind.
func (m *Manager) Goodbye() {
	close(m.bye)
	select {
	case <-m.done:
	case <-time.After(2 * GoodbyeWait):
	}
}

// Closing reports whether Goodbye has been called.
func (m *Manager) Closing() bool { return syncx.IsClosed(m.bye) }

// Resync reopens the stream, so that a new Hello resets the master's open counts.
func (m *Manager) Resync() { syncx.Notify(m.resync) }

// SendReturned announces that Leases.TakeReturned has replies. It takes no lock.
func (m *Manager) SendReturned() { syncx.Notify(m.returns) }

// AwaitReturned waits until the master has processed what SendReturned has announced so far.
func (m *Manager) AwaitReturned(ctx context.Context) error {
	m.mu.Lock()
	m.pingsAsked++
	asked := m.pingsAsked
	m.mu.Unlock()
	syncx.Notify(m.pings)
	_, err := m.await(ctx, func() bool { return m.pingsDone >= asked })
	return err
}

// update runs fn under m.mu and wakes await.
func (m *Manager) update(fn func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fn()
	m.broadcast()
}

// stream is one attempt to open or resume a session. It belongs to Run's goroutine.
type stream struct {
	Handler
	m      *Manager
	rpc    pb.Master_SessionClient
	events chan *pb.SessionEvent
	broken chan error
	// finished is set by receive if the master closed the stream without an error.
	finished atomic.Bool

	timeout    time.Duration // of the session
	interval   time.Duration // between keepalives
	helloSent  time.Time
	keepAlives []keepAlive         // unanswered
	lockReport chan *pb.LockReport // nil: none is being made
	sizeTaken  chan uint64         // see takeSize
	welcomed   bool
	watched    bool // see mount.go
	ended      bool // the master has confirmed a goodbye
}

type keepAlive struct {
	sent   time.Time
	covers uint64 // Manager.pingsAsked
}

// ping sends a keepalive behind the replies to recalls, so that its answer covers those too.
func (s *stream) ping() error {
	s.m.mu.Lock()
	covers := s.m.pingsAsked
	s.m.mu.Unlock()
	if err := s.sendReturned(); err != nil {
		return err
	}
	s.keepAlives = append(s.keepAlives, keepAlive{boottime.Now(), covers})
	return s.sendKeepAlive(false)
}

// serve runs the stream until it breaks. It returns nil if another Hello is due at once.
func (s *stream) serve(ctx context.Context) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if s.rpc, err = s.m.master.Session(ctx, grpc.WaitForReady(false)); err != nil {
		return proto.FromStatus(err)
	}
	exclusive, ranges := s.suspend()
	s.Leases.AwaitInvalidation()
	hello := s.hello(exclusive, ranges)
	defer s.m.update(s.m.endHello)
	s.helloSent = boottime.Now()
	if err := s.send(&pb.SessionRequest{Request: &pb.SessionRequest_Hello{Hello: hello}}); err != nil {
		return err
	}
	s.events, s.broken = make(chan *pb.SessionEvent), make(chan error, 1)
	s.sizeTaken = make(chan uint64)
	go s.receive(ctx)
	return s.loop(ctx)
}

func (s *stream) receive(ctx context.Context) {
	for {
		event, err := s.rpc.Recv()
		if err != nil {
			s.finished.Store(err == io.EOF)
			s.broken <- proto.FromStatus(err)
			return
		}
		select {
		case s.events <- event:
		case <-ctx.Done():
			s.broken <- proto.FromStatus(ctx.Err())
			return
		}
	}
}

func (s *stream) loop(ctx context.Context) (err error) {
	m := s.m
	silence, tick := time.NewTimer(s.timeout), time.NewTimer(s.interval)
	defer silence.Stop()
	defer tick.Stop()
	stale := false // the Hello in flight is already out of date
	for err == nil {
		select {
		case event := <-s.events:
			switch e := event.Event.(type) {
			case *pb.SessionEvent_Welcome:
				if err := s.welcome(e.Welcome); err != nil || stale {
					return err
				}
				m.update(func() { m.confirmed = s.helloSent.Add(s.timeout) })
				tick.Reset(s.untilKeepAlive())
				m.announce(e.Welcome.Security)
				m.announceMount()
			case *pb.SessionEvent_Alive:
				m.announce(e.Alive.GetSecurity())
				if s.control(e.Alive.GetMount()) {
					tick.Reset(s.untilKeepAlive())
				}
				s.alive(e.Alive.GetUnixNanos())
			case *pb.SessionEvent_Poll:
				m.announceMount()
				continue
			case *pb.SessionEvent_Position:
				m.mu.Lock()
				m.logIndex = e.Position.GetIndex()
				m.mu.Unlock()
				continue // does not show that keepalives are being answered
			case *pb.SessionEvent_Full:
				m.full.Store(e.Full)
				continue // nor does this
			case *pb.SessionEvent_Headroom:
				m.headroom.Store(e.Headroom)
				continue // nor does this
			case *pb.SessionEvent_Recall:
				activity.Note()
				s.Leases.Recall(e.Recall)
			case *pb.SessionEvent_CreditRecall:
				if s.Credit != nil {
					s.Credit.Recall(e.CreditRecall)
				}
				continue // nor does this
			case *pb.SessionEvent_LockQuery:
				s.beginLockReport()
				continue // nor does this
			case *pb.SessionEvent_Size:
				activity.Note()
				s.takeSize(ctx, e.Size)
				continue // nor does this
			case *pb.SessionEvent_LockTurn:
				s.Locks.Wake(e.LockTurn.Ticket)
			case *pb.SessionEvent_Expired:
				m.expire(s.Handler)
				return nil
			}
			silence.Reset(s.timeout)
		case err := <-s.broken:
			return err
		case <-silence.C:
			return proto.E(proto.Unavailable, "keep session alive", "", "the master does not respond")
		case <-tick.C:
			err = s.ping()
			tick.Reset(s.untilKeepAlive())
		case <-m.pings:
			err = s.ping()
		case <-m.returns:
			err = s.sendReturned()
		case report := <-s.lockReport:
			s.lockReport = nil
			err = s.send(&pb.SessionRequest{Request: &pb.SessionRequest_LockReport{LockReport: report}})
		case ino := <-s.sizeTaken:
			err = s.send(&pb.SessionRequest{Request: &pb.SessionRequest_SizeTaken{SizeTaken: ino}})
		case <-m.resync:
			if stale = true; s.welcomed {
				return nil
			}
		case <-m.bye:
			return s.goodbye()
		}
	}
	return err
}

func (s *stream) beginLockReport() {
	if s.ReportLocks != nil && s.lockReport == nil {
		made := make(chan *pb.LockReport, 1)
		s.lockReport = made
		go func() { made <- s.ReportLocks() }()
	}
}

// send ignores io.EOF, because only receive learns why a stream has ended.
func (s *stream) send(request *pb.SessionRequest) error {
	if err := s.rpc.Send(request); err != nil && err != io.EOF {
		return proto.FromStatus(err)
	}
	return nil
}

func (s *stream) sendKeepAlive(goodbye bool) error {
	message := s.m.Traffic.keepAlive(goodbye)
	message.Mount, message.TakesSizes = s.m.mountState(), s.m.Sizes() != nil
	return s.send(&pb.SessionRequest{Request: &pb.SessionRequest_KeepAlive{KeepAlive: message}})
}

func (s *stream) sendReturned() error {
	for _, r := range s.m.addUses(s.m.addOpens(s.m.withhold(s.Leases.TakeReturned()))) {
		if err := s.send(&pb.SessionRequest{Request: &pb.SessionRequest_Returned{Returned: r}}); err != nil {
			return err
		}
	}
	return nil
}

func (s *stream) goodbye() error {
	if err := s.sendKeepAlive(true); err != nil {
		return err
	}
	if err := s.rpc.CloseSend(); err != nil {
		return proto.FromStatus(err)
	}
	timeout := time.After(GoodbyeWait)
	for {
		select {
		case <-s.events:
		case err := <-s.broken:
			s.ended = s.finished.Load()
			return err
		case <-timeout:
			return proto.E(proto.Unavailable, "end session", "", "the master does not respond")
		}
	}
}

var softwareVersion = func() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		return info.Main.Version
	}
	return ""
}()

// suspend returns the leases that a Hello claims, and stops the use of the others.
func (s *stream) suspend() (exclusive []uint64, ranges []*pb.RangeLease) {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if s.m.current == nil {
		return nil, nil
	}
	exclusive = s.Leases.Suspend()
	ranges = s.Leases.RangeLeases()
	return exclusive, ranges
}

// hello must be sent at once, because calls wait for its answer.
func (s *stream) hello(exclusive []uint64, ranges []*pb.RangeLease) *pb.Hello {
	m := s.m
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hellos++
	m.helloAnswered = make(chan struct{})
	hello := &pb.Hello{
		Client: m.cfg.Name, Version: softwareVersion, Leases: m.cfg.Leases, Levels: proto.SupportedLevels().Wire(),
		Cluster: m.cluster, Epoch: m.epoch, LogIndex: m.logIndex, SeenIndex: m.seenIndex, WritingBack: m.writingBack,
		ReportsLocks: s.ReportLocks != nil, DiskCache: m.cfg.DiskCache, TakesSizes: m.Sizes() != nil,
	}
	for ino, count := range m.opens { // a new session has only inherited ones
		hello.Open = append(hello.Open, m.stateUse(ino, count))
	}
	if m.current != nil {
		hello.Resume = uint64(m.current.ID())
		hello.Exclusive = append(exclusive, m.current.reclaimed.resume()...)
		hello.RangeLeases, hello.Locks = ranges, s.Locks.All()
		hello.OpenedHere = m.delegated.reportAll()
		return hello
	}
	for m.nonce == 0 {
		m.nonce = rand.Uint64()
	}
	hello.Opening = &pb.Opening{Nonce: m.nonce, Attempt: uint64(m.hellos)}
	if hello.Replaces = m.replaces; m.replaces != 0 {
		hello.Locks = s.Locks.All()
	}
	return hello
}

// endHello releases the calls that wait in Ticket. It needs m.mu.
func (m *Manager) endHello() {
	if m.helloAnswered != nil {
		close(m.helloAnswered)
		m.helloAnswered = nil
	}
}

// welcome resumes the current session or begins a new one.
func (s *stream) welcome(w *pb.Welcome) error {
	s.m.full.Store(w.Full)
	s.m.headroom.Store(w.Headroom)
	if err := checkWelcome(w); err != nil {
		return err
	}
	if err := proto.CheckClusterLevel("open session", "", w.FeatureLevel); err != nil {
		return err
	}
	if err := s.adopt(w); err != nil {
		return err
	}
	s.Locks.WakeAll()
	s.welcomed = true
	s.timeout = max(time.Duration(w.TimeoutMs)*time.Millisecond, minSessionTimeout)
	s.interval = s.timeout / 3
	if lease := time.Duration(w.LeaseMs) * time.Millisecond; s.m.cfg.Leases && lease > 0 {
		s.interval = max(min(s.interval, lease/4), minKeepAlive)
	}
	return nil
}

func (s *stream) adopt(w *pb.Welcome) error {
	m := s.m
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cluster == "" {
		m.learnCluster(w)
	} else if m.cluster != w.Cluster {
		return proto.E(proto.WrongCluster, "resume session", w.Cluster, "this client belongs to "+m.cluster)
	}
	if m.epoch != w.Epoch {
		m.seenIndex = 0
	}
	m.epoch, m.logIndex = w.Epoch, w.LogIndex
	if m.replaces != 0 && !w.KeptLocks { // before a successor can take them for this session's
		s.Locks.Expire()
	}
	if m.cfg.Welcomed != nil {
		m.cfg.Welcomed(w)
	}
	resumed := m.current != nil && m.current.ID() == proto.SessionID(w.Session)
	s.Leases.Established(w, s.helloSent, resumed)
	if s.Credit != nil {
		s.Credit.Established(w, resumed)
	}
	if !resumed {
		m.current = &Session{welcome: w, slots: newSlotTable(w.Slots, 0), gone: make(chan struct{})}
	}
	m.welcomes++
	m.endHello()
	m.nonce, m.replaces = 0, 0
	m.lastErr = nil
	m.broadcast()
	return nil
}

// learnCluster takes what never changes from the first Welcome, which has passed checkWelcome.
func (m *Manager) learnCluster(w *pb.Welcome) {
	m.cluster, m.chunkSize = w.Cluster, int64(w.ChunkSize)
	m.clusterID, _ = proto.ParseClusterID(w.Cluster)
	m.cfg.Conn.SetCluster(w.Cluster)
}

func checkWelcome(w *pb.Welcome) error {
	_, err := proto.ParseClusterID(w.Cluster)
	if err != nil || w.Session == 0 || !proto.ValidChunkSize(w.ChunkSize) {
		return &proto.Error{Kind: proto.Malformed, Op: "open session", Detail: "invalid reply from the master", Err: err}
	}
	return nil
}

// alive handles the reply to the oldest keepalive. Validity counts from when that was sent, because
// the master's timers cannot have restarted earlier (L8).
func (s *stream) alive(masterNanos int64) {
	if len(s.keepAlives) == 0 {
		return
	}
	sent, covers := s.keepAlives[0].sent, s.keepAlives[0].covers
	s.keepAlives = s.keepAlives[1:]
	s.Leases.Renewed(sent)
	s.m.update(func() { s.m.confirmed, s.m.pingsDone = sent.Add(s.timeout), covers })
	if masterNanos != 0 {
		s.m.clock.observe(time.Unix(0, masterNanos), sent, boottime.Now())
	}
}
