package chunk

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/dataauth"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/samehost"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// Config of a chunkserver.
type Config struct {
	Dirs      []string   // data folders, at least one; made if absent
	Master    string     // host:port
	Advertise string     // host:port of the data plane as others reach it; empty: the listener's address
	Version   string     // of the software
	Site      proto.Site // its host, rack and labels, for placement

	// Credentials is the directory with the chunkserver's credentials, or "none". If it is empty,
	// those of CredentialsSearch are tried, also later while the cluster is converted.
	Credentials       string
	CredentialsSearch []string

	Boot   string                                                      // see StoreOptions; empty: ThisBoot, if FS is disk.OS
	FS     disk.FS                                                     // nil: disk.OS
	Dial   func(ctx context.Context, address string) (net.Conn, error) // nil: TCP
	Logger *slog.Logger                                                // nil: none

	OpenChunks int   // chunk files kept open; 0: 4096
	TableBytes int64 // memory for checksums of open chunks; 0: 256 MiB
	Together   int   // see StoreOptions

	ScrubPeriod time.Duration // in which every replica is verified once; 0: 14 days; negative: never
	IndexAfter  time.Duration // idle time after which a replica is added to the index; 0: 30 s

	Metrics prometheus.Registerer // receives the metrics; nil: nothing is measured
}

const (
	settleAfter  = 5 * time.Second        // a replica not written to for so long is synced
	settleEarly  = 100 * time.Millisecond // the same before the cache has to sync replicas one by one
	settleEvery  = time.Second            // how often that is looked for
	refreshEvery = time.Second            // how often the disks are asked for free space
	drainTimeout = 10 * time.Second       // for requests under way at Close
)

// Server is a chunkserver.
type Server struct {
	config Config
	store  *Store
	lease  *lease
	source *auth.Source
	guard  *dataauth.Guard
	client *pipeline.Client
	plane  *pipeline.Server
	borrow borrower // of chunkservers on this host; nil: who has a network of its own has none

	stop  context.CancelFunc
	ctx   context.Context // ends at Close
	group errgroup.Group  // everything Serve runs

	mu     sync.Mutex // protects closed, and that nothing is added to group behind it
	closed bool
}

// Open takes the data folders; Serve begins the service. It refuses folders that
// are in use, damaged, of a newer format or that do not belong together.
func Open(c Config) (*Server, error) {
	if c.FS == nil {
		c.FS = disk.OS
	}
	if c.Boot == "" && c.FS == disk.OS {
		c.Boot = ThisBoot()
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	source, err := c.openCredentials()
	if err != nil {
		return nil, err
	}
	var borrow borrower
	dialer := dataauth.Dialer{Source: source, Network: c.Dial}
	if c.Dial == nil {
		borrow, c.Dial = newBorrower(dialer), dataauth.TCP
	}
	store, err := OpenStore(StoreOptions{Dirs: c.Dirs, FS: c.FS, Logger: c.Logger, Boot: c.Boot, OpenChunks: c.OpenChunks, TableBytes: c.TableBytes, Together: c.Together})
	if err != nil {
		return nil, err
	}
	if err := checkCredentials(source.Credentials(), store); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	s := &Server{config: c, source: source, store: store, lease: newLease(), borrow: borrow}
	s.guard = dataauth.NewGuard(source, s.lease.valid, c.Logger)
	s.client = pipeline.NewClient(pipeline.ClientOptions{Dial: dialer.Data, Outdated: source.Changed, Logger: c.Logger, Levels: proto.SupportedLevels()})
	s.plane = pipeline.NewServer(s.measure(&leased{store, s.lease}), s.client, pipeline.ServerOptions{Logger: c.Logger, Broken: store.noteBroken, Lags: store.doubtDisks, Node: store.node, Guard: s.guard})
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s, nil
}

// Serve serves the data plane on the listener and obeys the master until Close,
// when it returns nil. A master that is away is waited for; the data plane serves as
// long as the lease lasts (lease.go). It fails when the first master that answers is another cluster's, or
// when the listener does.
func (s *Server) Serve(listener net.Listener) error {
	address, err := s.advertised(listener)
	if err != nil {
		return err
	}
	failed := make(chan error, 2)
	a := newAgent(s.store, agentOptions{
		lease: s.lease, source: s.source, guard: s.guard,
		master: s.config.Master, address: address, version: s.config.Version, site: s.config.Site, dial: s.config.Dial,
		peers: s.client, writer: s.client, borrow: s.borrow, forget: s.plane.Forget, log: s.config.Logger,
	})
	run := slices.Concat(
		s.scrubs(),
		s.each(func(f *folder) { s.store.probe(s.ctx, f) }),
		s.each(func(f *folder) { s.store.clearLeftovers(s.ctx, f) }),
		s.each(func(f *folder) { f.writeOut(s.ctx) }),
		s.each(func(f *folder) { s.store.maintainIndex(s.ctx, f, s.config.IndexAfter) }),
		s.each(func(f *folder) { s.store.persistPosition(s.ctx, f) }),
		s.each(func(f *folder) { s.store.persistDamage(s.ctx, f) }),
	)
	if _, ok := listener.Addr().(*net.TCPAddr); ok { // a network of its own has no other processes on this host
		run = append(run, s.lender(address), s.neighbours(samehost.Data, address), s.neighbours(samehost.Shared, address))
	}
	if !s.start(append(run,
		func() { failed <- s.plane.Serve(listener) },
		func() { failed <- a.run(s.ctx) },
		func() { s.guard.Run(s.ctx) },
		func() { s.every(settleEvery, func() { s.settle() }) },
		func() {
			s.every(refreshEvery, func() { s.store.refresh(); s.store.lookForFolders() })
		},
		func() { s.every(refreshEvery, s.store.tellConditions) }, // by itself: to look at a disk that hangs takes long
	)...) {
		return errors.Join(proto.E(proto.Unavailable, "serve", "", "the chunkserver is closed"), listener.Close())
	}
	s.config.Logger.Info("serving", "address", address, "master", s.config.Master, "chunks", s.store.count())
	select {
	case err := <-failed:
		return err
	case <-s.ctx.Done():
		return nil
	}
}

// scrubs are the scrubs of the folders.
func (s *Server) scrubs() []func() {
	period := s.config.ScrubPeriod
	if period < 0 {
		return nil
	}
	if period == 0 {
		period = defaultScrubPeriod
	}
	return s.each(func(f *folder) { newScrubber(s.store, f, period).run(s.ctx) })
}

// each gives every folder a function of its own.
func (s *Server) each(do func(*folder)) (run []func()) {
	for _, f := range s.store.folders {
		run = append(run, func() { do(f) })
	}
	return run
}

// neighbours serves the data plane to processes of this host until Close. Without it they use TCP.
func (s *Server) neighbours(service samehost.Service, address string) func() {
	local, err := samehost.Listen(service, address)
	if err != nil {
		s.config.Logger.Warn("cannot listen on the local socket; processes on this host will use TCP", "error", err)
		return func() {}
	}
	return func() {
		if err := s.plane.Serve(local); err != nil {
			s.config.Logger.Warn("local socket failed; processes on this host will use TCP", "error", err)
		}
	}
}

// advertised is the address that others reach the listener by.
func (s *Server) advertised(listener net.Listener) (string, error) {
	if s.config.Advertise != "" {
		return s.config.Advertise, nil
	}
	if tcp, ok := listener.Addr().(*net.TCPAddr); ok && tcp.IP.IsUnspecified() {
		return "", proto.E(proto.Invalid, "serve on", tcp.String(), "other hosts cannot connect to this address; set --advertise")
	}
	return listener.Addr().String(), nil
}

// start runs functions until they return; false after Close.
func (s *Server) start(run ...func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	for _, f := range run {
		s.group.Go(func() error { f(); return nil })
	}
	return true
}

func (s *Server) every(interval time.Duration, do func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			do()
		case <-s.ctx.Done():
			return
		}
	}
}

func (s *Server) settle() {
	idle := settleAfter
	if s.store.dirty.count() > s.store.cache.maxOpen/2 {
		idle = settleEarly
	}
	if err := s.store.settle(idle, idleSyncers); err != nil {
		s.config.Logger.Warn("background sync failed", "error", err)
	}
}

// Close finishes the requests under way, makes everything durable and lets go of
// the folders. Only the first call does something.
func (s *Server) Close() error {
	s.mu.Lock()
	first := !s.closed
	s.closed = true
	s.mu.Unlock()
	if !first {
		return nil
	}
	s.stop()
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	drainErr := s.plane.Shutdown(ctx)
	s.client.Close()
	groupErr := s.group.Wait()
	return errors.Join(drainErr, groupErr, s.store.Close())
}
