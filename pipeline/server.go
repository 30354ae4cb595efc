package pipeline

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/internal/dataauth"
	"github.com/distrifs/distrifs/internal/watchdog"
	"github.com/distrifs/distrifs/proto"
)

// DefaultBudget is the default of ServerOptions.Budget.
const DefaultBudget = 64 << 20

// ServerOptions tune a Server; zero values mean the defaults.
type ServerOptions struct {
	Budget          int64         // bytes of requests in flight, for each class (hops behind; reads); at least 2 MiB; default 64 MiB
	ProgressTimeout time.Duration // a peer that stops in mid-frame, or takes no replies, is dropped; default 5 s
	AliveEvery      time.Duration // how often a peer is told that its requests are being worked on; default a twentieth of ProgressTimeout
	LagTimeout      time.Duration // how much longer than the rest of a chain a member may take; default 5 s
	DirtyWait       time.Duration // how long a read waits for a write that is on its way down; default 5 s
	MaxConnections  int           // default 4096

	// Broken, if set, is told when a write of a chunk was applied here at a version and
	// failed elsewhere in the chain. It must not block.
	Broken func(chunk uuid.UUID, version proto.Version)

	// Lags, if set, is told again and again while a write or sync hangs here that the rest of its
	// chain has done. It must not block.
	Lags func()

	// Pace, if set, may delay the read or write of a request that no client waits for. end is
	// called after it.
	Pace func(ctx context.Context, chunk uuid.UUID, bytes int) (end func())

	// History, if set, answers Client.ExchangeHistory.
	History func(chunk uuid.UUID, version proto.Version, add changes.History) (changes.History, error)

	// Stamp, if set, returns the time of a write that enters its chain here, or 0. It must not block.
	Stamp func() changes.Stamp

	// Node, if set, returns the id of this chunkserver. Writes and syncs that name another are
	// refused: an address can pass to another server while clients still have it cached.
	Node func() proto.NodeID

	// Guard, if set, authenticates peers and checks their tokens.
	Guard *dataauth.Guard

	Logger *slog.Logger // default: none
}

func (o ServerOptions) withDefaults() ServerOptions {
	setDefault(&o.Budget, DefaultBudget)
	o.Budget = max(o.Budget, minBudget)
	setDefault(&o.ProgressTimeout, 5*time.Second)
	setDefault(&o.AliveEvery, o.ProgressTimeout/20)
	setDefault(&o.LagTimeout, defaultLag)
	setDefault(&o.DirtyWait, 5*time.Second)
	setDefault(&o.MaxConnections, 4096)
	if o.Lags == nil {
		o.Lags = func() {}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

// The classes of requests that have a budget of their own: writes by the hops
// behind, and reads. See "No deadlock" in the package's documentation.
const (
	classRead       = MaxChain
	classProbe      = classRead + 1
	classBackground = classProbe + 1 // reads
	classCount      = classBackground + 1
)

const (
	minBudget    = 2 * MaxPayload // any request fits
	budgetShares = 4              // a connection may take one of them
)

// A few connections beyond MaxConnections are kept for a moment, to tell their peers why they are
// not served.
const (
	maxExcess  = 256
	excessLife = time.Second
)

// Server serves the data plane of one chunkserver.
type Server struct {
	store    Store
	client   *Client // to the next hops
	options  ServerOptions
	ctx      context.Context // ends when the server has stopped
	stop     context.CancelFunc
	watchdog *watchdog.Watchdog
	budget   [classCount]*semaphore.Weighted // bytes
	shards   [shardCount]shard
	inflight atomic.Int64 // requests without reply
	draining atomic.Bool
	ticks    atomic.Int64 // of the watch

	clientFence, forwardedFence atomic.Uint32 // see SetFence

	warnFull rate.Sometimes

	mu        sync.Mutex
	listeners map[net.Listener]struct{}
	conns     map[*serverConn]struct{}
	excess    int // those of conns beyond MaxConnections

	servingMu sync.Mutex    // a leaf
	serving   []*serverConn // for the watchdog: those that have served a request since its last look
}

// NewServer makes a server that keeps chunks in store and forwards through client,
// whose time-outs are those of the hops.
func NewServer(store Store, client *Client, options ServerOptions) *Server {
	s := &Server{
		store:     store,
		client:    client,
		options:   options.withDefaults(),
		watchdog:  watchdog.New(),
		warnFull:  rate.Sometimes{Interval: 10 * time.Second},
		listeners: map[net.Listener]struct{}{},
		conns:     map[*serverConn]struct{}{},
	}
	s.ctx, s.stop = context.WithCancel(context.Background())
	for i := range s.budget {
		s.budget[i] = semaphore.NewWeighted(s.options.Budget)
	}
	for i := range s.shards {
		s.shards[i].orders = map[uuid.UUID]*order{}
	}
	go s.watchdog.Run(s.ctx.Done(), s.takeOver)
	go s.watch()
	return s
}

// Serve accepts connections until Shutdown; it then returns nil. A Server may serve
// several listeners.
func (s *Server) Serve(listener net.Listener) error {
	if !s.add(listener) {
		listener.Close()
		return nil
	}
	retry := backoff.Policy{Min: 5 * time.Millisecond, Max: time.Second}.Start()
	for {
		conn, err := listener.Accept()
		switch {
		case err == nil:
			retry.Reset()
			if s.options.Guard == nil {
				s.accept(conn)
			} else {
				go s.accept(conn)
			}
		case s.draining.Load():
			return nil
		case errors.Is(err, net.ErrClosed):
			return err
		default: // out of descriptors, say
			pause := retry.Next()
			s.options.Logger.Warn("cannot accept a data connection", "error", err, "pause", pause)
			time.Sleep(pause)
		}
	}
}

func (s *Server) add(listener net.Listener) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.draining.Load() {
		return false
	}
	s.listeners[listener] = struct{}{}
	return true
}

// accept blocks for the handshake, during which conn does not count among MaxConnections.
func (s *Server) accept(conn net.Conn) {
	if err := limitSilence(conn); err != nil {
		s.options.Logger.Debug("cannot enable keepalive on a data connection", "error", err)
	}
	conn, peer, err := s.options.Guard.Admit(conn)
	if err != nil {
		return // the Guard has logged a refusal
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	full := len(s.conns)-s.excess >= s.options.MaxConnections
	if full {
		s.warnFull.Do(func() {
			s.options.Logger.Warn("data connection refused: at the limit", "peer", conn.RemoteAddr().String(), "limit", s.options.MaxConnections)
		})
	}
	if s.draining.Load() || full && s.excess >= maxExcess {
		conn.Close()
		peer.Leave()
		return
	}
	c := s.newConn(conn, peer)
	if c.excess = full; full {
		s.excess++
		c.refusal = proto.E(proto.Unavailable, "", "", fmt.Sprintf("the chunkserver is at its limit of %d connections", s.options.MaxConnections))
		time.AfterFunc(excessLife, func() { c.fail(context.Canceled) })
	}
	s.conns[c] = struct{}{}
	c.start()
}

// Connections returns how many connections are served, and how many may be.
func (s *Server) Connections() (count, limit int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns) - s.excess, s.options.MaxConnections
}

func (s *Server) remove(c *serverConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if delete(s.conns, c); c.excess {
		s.excess--
	}
}

// watch looks after the progress of the connections.
func (s *Server) watch() {
	ticker := time.NewTicker(s.options.AliveEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-s.ctx.Done():
			return
		}
		s.each((*serverConn).check)
		s.endLags()
	}
}

// noteServing brings a connection that has begun to serve a request before the watchdog.
func (s *Server) noteServing(c *serverConn) {
	if !c.watched.Load() && c.watched.CompareAndSwap(false, true) {
		s.servingMu.Lock()
		s.serving = append(s.serving, c)
		s.servingMu.Unlock()
	}
	s.watchdog.Touch()
}

// takeOver looks at the connections that may be serving a request, and says whether any does. It
// runs every millisecond, so it must not visit the idle ones.
func (s *Server) takeOver() (busy bool) {
	s.servingMu.Lock()
	defer s.servingMu.Unlock()
	s.serving = slices.DeleteFunc(s.serving, func(c *serverConn) bool {
		if c.takeOver() {
			return false
		}
		c.watched.Store(false) // first, so that a request which the next line misses lists it again
		return c.serving.Load() == 0 || !c.watched.CompareAndSwap(false, true)
	})
	return len(s.serving) > 0
}

// each calls f for every connection, without the lock.
func (s *Server) each(f func(*serverConn)) {
	s.mu.Lock()
	conns := make([]*serverConn, 0, len(s.conns))
	for c := range s.conns {
		conns = append(conns, c)
	}
	s.mu.Unlock()
	for _, c := range conns {
		f(c)
	}
}

// Shutdown stops accepting, lets the requests in flight finish until ctx ends, and
// closes every connection. It does not close store or client.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.draining.Store(true)
	for listener := range s.listeners {
		listener.Close()
	}
	s.mu.Unlock()
	s.each((*serverConn).drain)
	err := s.awaitIdle(ctx)
	s.stop()
	s.each(func(c *serverConn) { c.fail(context.Canceled) })
	return err
}

// awaitIdle waits until no request is without reply.
func (s *Server) awaitIdle(ctx context.Context) error {
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	for s.inflight.Load() > 0 {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
