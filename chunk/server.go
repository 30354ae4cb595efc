package chunk

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/chunk/internal/agent"
	"github.com/distrifs/distrifs/chunk/internal/backups"
	"github.com/distrifs/distrifs/chunk/internal/lease"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/chunk/internal/transfer"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/dataauth"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/samehost"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Config configures a chunkserver.
type Config struct {
	Dirs      []string   // data directories, at least one; created if absent
	Master    string     // host:port
	Advertise string     // host:port of the data plane as others reach it; empty: the listener's address
	Version   string     // of the software
	Site      proto.Site // its host, rack and labels, for placement

	// RequireFormatted takes a directory without a superblock for the mount point of a missing disk,
	// and not for a new one.
	RequireFormatted bool

	// CacheDir keeps the addresses of the masters that Master does not list, so that the server can
	// start while the listed ones are down. It may be empty.
	CacheDir string

	// Credentials is the directory with the chunkserver's credentials, or "none". If it is empty,
	// those of CredentialsSearch are tried, also later while the cluster is converted.
	Credentials       string
	CredentialsSearch []string

	Boot   string                                                      // identifies the machine's boot; empty: this machine's, if FS is disk.OS
	FS     disk.FS                                                     // nil: disk.OS
	Dial   func(ctx context.Context, address string) (net.Conn, error) // nil: TCP
	Logger *slog.Logger                                                // nil: none

	OpenChunks int   // chunk files kept open; 0: 4096
	TableBytes int64 // memory for checksums of open chunks; 0: 256 MiB
	Together   int   // chunks of one directory that are worth a sync of its filesystem; 0: 32

	MaxConnections int   // of clients and other chunkservers; 0: 4096
	Memory         int64 // bytes that the process may use; it limits replicas and the buffers for requests; 0: unknown

	ScrubPeriod time.Duration // in which every replica is verified once; 0: 14 days; negative: never
	IndexAfter  time.Duration // idle time after which a replica is added to the index; 0: 30 s

	Metrics prometheus.Registerer // receives the metrics; nil: nothing is measured

	// WrapStore lets tests count, delay and fail the requests of the data plane. It may be nil.
	WrapStore func(pipeline.Store) pipeline.Store
}

const (
	syncEvery        = time.Second      // between rounds of the background sync
	refreshEvery     = time.Second      // between measurements of free space
	drainTimeout     = 10 * time.Second // for requests in progress at Close
	hungDrainTimeout = time.Second      // the same if some of them will never end
)

// Server is a chunkserver.
type Server struct {
	config       Config
	store        *store.Store
	backups      *backups.Keeper
	lease        *lease.Lease
	source       *auth.Source
	guard        *dataauth.Guard
	client       *pipeline.Client
	plane        *pipeline.Server
	shortCircuit transfer.ShortCircuiter // to chunkservers on this host; nil with Config.Dial

	stop  context.CancelFunc
	ctx   context.Context // ends at Close
	group errgroup.Group  // everything Serve runs

	changingDirs sync.Mutex                 // held across I/O, and before mu; protects volumeTasks
	volumeTasks  map[*replica.Volume]func() // ends them

	refusedReload atomic.Pointer[string] // see ReportReload

	mu     sync.Mutex // protects closed; nothing is added to group once it is set
	closed bool
}

// Open locks the data directories; Serve starts the service. It refuses directories that are in
// use, of a newer format or do not belong together. It leaves out those that are missing, damaged or
// hung if another one has joined a cluster, and Serve takes them back when they work.
func Open(c Config) (*Server, error) {
	if c.FS == nil {
		c.FS = disk.OS
	}
	if c.Boot == "" && c.FS == disk.OS {
		c.Boot, _ = boottime.BootID() // if it is unknown, every start counts as a new boot
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	source, err := c.openCredentials()
	if err != nil {
		return nil, err
	}
	var borrow transfer.ShortCircuiter
	dialer := dataauth.Dialer{Source: source, Network: c.Dial}
	if c.Dial == nil {
		borrow, c.Dial = transfer.NewShortCircuiter(dialer), dial.TCP
	}
	st, err := store.Open(store.Options{
		Dirs: c.Dirs, FS: c.FS, Logger: c.Logger, Boot: c.Boot, OpenChunks: c.OpenChunks, TableBytes: c.TableBytes, Together: c.Together,
		Memory: c.Memory, RequireFormatted: c.RequireFormatted, AllowMissing: true,
	})
	if err != nil {
		return nil, err
	}
	if err := checkCredentials(source.Credentials(), st.Identity().Membership()); err != nil {
		return nil, errors.Join(err, st.Close())
	}
	s := &Server{config: c, source: source, store: st, lease: lease.New(), shortCircuit: borrow, volumeTasks: map[*replica.Volume]func(){}}
	if s.backups = backups.New(st.Identity()); source.Credentials() != nil {
		s.backups.LoadRevocations(st.Volumes())
	}
	s.guard = dataauth.NewGuard(source, s.lease.Valid, c.Logger)
	s.client = pipeline.NewClient(pipeline.ClientOptions{Dial: dialer.Data, Outdated: source.Changed, Logger: c.Logger})
	var served pipeline.Store = st
	if c.WrapStore != nil {
		served = c.WrapStore(st)
	}
	s.plane = pipeline.NewServer(s.measured(s.lease.Guard(served)), s.client, pipeline.ServerOptions{
		Logger: c.Logger, Broken: st.NoteBroken, Lags: st.SuspectHang, Node: st.Identity().Node, Guard: s.guard, MaxConnections: c.MaxConnections,
		Budget: min(c.Memory/16, pipeline.DefaultBudget), History: st.ExchangeHistory, Stamp: st.Identity().Clock().Now,
		Pace: func(ctx context.Context, chunk uuid.UUID, bytes int) func() {
			return st.Replicas().Pace(ctx, chunk, bytes, 1)
		},
	})
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s, nil
}

// Serve serves the data plane on the listener and executes the master's commands until Close, and
// then returns nil. It waits for an unreachable master, and the data plane serves as long as the
// lease lasts. It fails if the first master that answers belongs to another cluster, or if the
// listener fails.
func (s *Server) Serve(listener net.Listener) error {
	address, err := s.advertised(listener)
	if err != nil {
		return err
	}
	failed := make(chan error, 2)
	a := agent.New(s.store, agent.Options{
		Lease: s.lease, Source: s.source, Guard: s.guard, Plane: s.plane, Backups: s.backups,
		Master: s.config.Master, Address: address, Version: s.config.Version, Site: s.config.Site, Dial: s.config.Dial,
		Network: transfer.Network{
			Peers: s.client, Writer: s.client, ShortCircuit: s.shortCircuit, TrackWrites: s.plane.TrackWrites,
			Quiescent: s.quiescent, History: s.client.ExchangeHistory,
		},
		Forget: s.plane.Forget, Probe: s.probe, Process: s.process, Log: s.config.Logger,
		UsesResolver: s.shortCircuit != nil, CacheDir: s.config.CacheDir,
	})
	s.startVolumes()
	var run []func()
	if _, ok := listener.Addr().(*net.TCPAddr); ok { // a simulated network has no other processes on this host
		run = append(run, s.serveShortCircuits(address), s.serveSameHost(address))
	}
	if !s.start(append(run,
		func() { failed <- s.plane.Serve(listener) },
		func() { failed <- a.Run(s.ctx) },
		func() { s.guard.Run(s.ctx) },
		func() { syncx.Every(s.ctx, refreshEvery, nil, s.store.ReportConditions) },
	)...) {
		return errors.Join(proto.E(proto.Unavailable, "serve", "", "the chunkserver is closed"), listener.Close())
	}
	s.config.Logger.Info("serving", "address", address, "master", s.config.Master, "chunks", s.Chunks())
	select {
	case err := <-failed:
		return err
	case <-s.ctx.Done():
		return nil
	}
}

func (s *Server) quiescent(ctx context.Context, chunk uuid.UUID, peer pipeline.Hop) bool {
	return s.plane.Quiescent(chunk) && s.client.Quiescent(ctx, chunk, peer)
}

func (s *Server) process() *pb.NodeProcess {
	count, limit := s.plane.Connections()
	p := &pb.NodeProcess{Connections: uint32(count), MaxConnections: uint32(limit), KeepsBackups: true, Backup: s.backups.Newest()}
	if why := s.refusedReload.Load(); why != nil {
		p.RefusedReload = *why
	}
	return p
}

// serveSameHost returns a function that serves the data plane to processes on this host until
// Close. Without it they use TCP.
func (s *Server) serveSameHost(address string) func() {
	local, err := samehost.Listen(samehost.Data, address)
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

// advertised returns the address at which other hosts reach the listener.
func (s *Server) advertised(listener net.Listener) (string, error) {
	if s.config.Advertise != "" {
		return s.config.Advertise, nil
	}
	if tcp, ok := listener.Addr().(*net.TCPAddr); ok && tcp.IP.IsUnspecified() {
		return "", proto.E(proto.Invalid, "serve on", tcp.String(), "other hosts cannot connect to this address; set --advertise")
	}
	return listener.Addr().String(), nil
}

// start runs each function in a goroutine. It returns false after Close.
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

// Close finishes the requests in progress, makes everything durable and unlocks the directories.
// It gives up on a hung disk, with an error. Only the first call has an effect.
func (s *Server) Close() error {
	s.mu.Lock()
	first := !s.closed
	s.closed = true
	s.mu.Unlock()
	if !first {
		return nil
	}
	s.stop()
	timeout := drainTimeout
	if slices.ContainsFunc(s.store.Volumes(), (*replica.Volume).IsHanging) {
		timeout = hungDrainTimeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	drainErr := s.plane.Shutdown(ctx)
	s.client.Close()
	ended := make(chan error, 1)
	go func() { ended <- s.group.Wait() }()
	select {
	case err := <-ended:
		return errors.Join(drainErr, err, s.store.Close())
	case <-time.After(timeout):
		return errors.Join(drainErr, s.store.CloseBusy())
	}
}

// Chunks returns the number of replicas that the chunkserver holds.
func (s *Server) Chunks() int { return s.store.Replicas().Count() }
