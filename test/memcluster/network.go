package memcluster

import (
	"context"
	"net"
	"sync"
	"syscall"

	"google.golang.org/grpc/test/bufconn"
)

// server is a master or a chunkserver.
type server interface {
	Serve(net.Listener) error
	Close() error
}

// host is an address at which one server at a time runs.
type host struct {
	t      T
	buffer int
	// turn is held while a server starts or stops. Unlike a mutex, it lets fake time pass.
	turn chan struct{}

	mu       sync.Mutex
	server   server // nil: none runs
	served   chan error
	listener *bufconn.Listener // nil: connections are refused
	conns    []net.Conn
}

func newHost(t T, buffer int) *host {
	return &host{t: t, buffer: buffer, turn: make(chan struct{}, 1)}
}

func (h *host) dial(ctx context.Context) (net.Conn, error) {
	h.mu.Lock()
	listener := h.listener
	h.mu.Unlock()
	if listener == nil {
		return nil, syscall.ECONNREFUSED
	}
	conn, err := listener.DialContext(ctx)
	if err != nil {
		return nil, syscall.ECONNREFUSED
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.listener != listener {
		_ = conn.Close() // cannot fail
		return nil, syscall.ECONNREFUSED
	}
	h.conns = append(h.conns, conn)
	return conn, nil
}

// running returns nil if no server runs.
func (h *host) running() server {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.server
}

// start opens a server and serves it, unless one runs.
func (h *host) start(open func() (server, error)) {
	h.t.Helper()
	h.turn <- struct{}{}
	defer func() { <-h.turn }()
	if h.running() != nil {
		return
	}
	s, err := open()
	if err != nil {
		h.t.Fatalf("start a server: %v", err)
	}
	listener, served := bufconn.Listen(h.buffer), make(chan error, 1)
	go func() { served <- s.Serve(listener) }()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.server, h.served, h.listener = s, served, listener
}

// cut breaks the server's connections and refuses new ones.
func (h *host) cut() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, conn := range h.conns {
		_ = conn.Close() // cannot fail
	}
	h.listener, h.conns = nil, nil
}

// stop closes the server, if one runs.
func (h *host) stop() {
	h.t.Helper()
	h.turn <- struct{}{}
	defer func() { <-h.turn }()
	h.mu.Lock()
	s, served := h.server, h.served
	h.server = nil
	h.mu.Unlock()
	if s != nil {
		check(h.t, s.Close(), <-served)
	}
}
