package monitor

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/distrifs/distrifs/cmd/internal/version"
	"github.com/distrifs/distrifs/internal/logqueue"
	"github.com/distrifs/distrifs/internal/metrics"
)

// Limits that keep HTTP clients from using up the descriptors or memory of the service.
const (
	maxConnections = 256
	maxScrapes     = 8 // at a time
	maxHeaderBytes = 16 << 10
	readTimeout    = 10 * time.Second
	writeTimeout   = 30 * time.Second // a profile extends it by its duration
	idleTimeout    = 90 * time.Second // outlasts the usual scrape intervals
)

// Service is what a Server reports on.
type Service struct {
	// Ready returns why the service cannot do its work, or nil. The text is public.
	Ready func() error
	// Page, if not nil, serves all paths that the Server does not.
	Page http.Handler
}

// Server serves the monitoring endpoints. A nil Server is one that is turned off.
type Server struct {
	http     *http.Server
	registry *prometheus.Registry
	service  atomic.Pointer[Service] // nil while it starts
}

// Start is Listen and Serve.
func (f *Flags) Start(log *slog.Logger) (*Server, error) {
	listener, err := f.Listen()
	if listener == nil {
		return nil, err
	}
	return f.Serve(listener, log), nil
}

// Serve serves in the background until Close. A TLS listener may wrap the result of Listen.
func (f *Flags) Serve(listener net.Listener, log *slog.Logger) *Server {
	s := f.newServer(log)
	log.Info("HTTP server started", "http", listener.Addr().String(), "pprof", f.pprof)
	go s.serve(listener, log)
	return s
}

// StartWhenFree is Start for a process that must not wait or fail: it keeps trying in the background.
func (f *Flags) StartWhenFree(log *slog.Logger) *Server {
	if f.isOff() {
		return nil
	}
	s := f.newServer(log)
	go func() {
		listener, err := f.Listen()
		if err != nil {
			log.Warn("cannot start the HTTP server; retrying", "error", err)
		}
		for ; err != nil; listener, err = f.Listen() {
			time.Sleep(time.Second)
		}
		s.serve(listener, log)
	}()
	return s
}

func (s *Server) serve(listener net.Listener, log *slog.Logger) {
	if err := s.http.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		log.Error("the HTTP server has stopped", "error", err)
	}
}

func (f *Flags) newServer(log *slog.Logger) *Server {
	s := &Server{registry: prometheus.NewRegistry()}
	s.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	s.registry.MustRegister(metrics.Collector(func(scrape metrics.Scrape) {
		scrape.Counter("distrifs_log_dropped_lines_total", "Lines that a blocked or failing log did not take.", logqueue.Dropped())
		scrape = scrape.With("role", f.role)
		scrape.Flag("distrifs_ready", "Whether /readyz succeeds.", s.ready() == nil)
		scrape.With("version", version.Current().ID()).Gauge("distrifs_build_info", "The version of the software.", 1)
	}))
	s.http = &http.Server{
		Handler: s.routes(f.pprof, log), MaxHeaderBytes: maxHeaderBytes,
		ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout,
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug), // any peer can cause these
	}
	return s
}

func (s *Server) routes(profiles bool, log *slog.Logger) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(s.registry, promhttp.HandlerOpts{
		MaxRequestsInFlight: maxScrapes, ErrorHandling: promhttp.ContinueOnError,
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { answer(w, nil) })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) { answer(w, s.ready()) })
	if profiles { // without /cmdline, which may hold secrets
		mux.HandleFunc("/debug/pprof/", pprof.Index)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	} else {
		mux.HandleFunc("/debug/pprof/", func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "profiles are off; start this process with --pprof", http.StatusNotFound)
		})
	}
	mux.HandleFunc("/", s.page)
	return mux
}

func answer(w http.ResponseWriter, problem error) {
	w.Header().Set("Cache-Control", "no-store")
	if problem != nil {
		http.Error(w, problem.Error(), http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}

var errStarting = errors.New("starting")

func (s *Server) ready() error {
	if service := s.service.Load(); service != nil {
		return service.Ready()
	}
	return errStarting
}

func (s *Server) page(w http.ResponseWriter, r *http.Request) {
	switch service := s.service.Load(); {
	case service == nil:
		answer(w, errStarting)
	case service.Page != nil:
		service.Page.ServeHTTP(w, r)
	case r.URL.Path == "/":
		fmt.Fprint(w, "DistriFS serves /metrics, /healthz and /readyz here.\n")
	default:
		http.NotFound(w, r)
	}
}

// Registry is where the service registers its metrics. It is nil if the server is off.
func (s *Server) Registry() prometheus.Registerer {
	if s == nil {
		return nil
	}
	return s.registry
}

// Started ends the startup phase.
func (s *Server) Started(service Service) {
	if s != nil {
		s.service.Store(&service)
	}
}

// Close closes the port and all connections.
func (s *Server) Close() {
	if s != nil {
		_ = s.http.Close() // nothing is lost with a connection
	}
}
