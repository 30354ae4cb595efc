package auth

import (
	"cmp"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/internal/ownmount"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Options say where a process finds its credentials.
type Options struct {
	Dir    string   // as the user gave it; it must have credentials, unless it is None
	Search []string // used if Dir is empty; it is no error if they have none
	Roles  []Role   // in order of preference
	Log    *slog.Logger

	Previous *Saved // by the predecessor of a mount's worker; may be nil
}

// Source holds the credentials of a process as they are renewed, or as they first appear while its
// cluster is converted. It is safe for concurrent use.
type Source struct {
	opts    Options
	current atomic.Pointer[Credentials]
	wake    chan struct{}  // for Run
	warn    rate.Sometimes // limits the log of refused masters

	mu        sync.Mutex
	cluster   proto.ClusterID
	announced *pb.SecurityState // nil: nothing was
	seenCA    uint32            // the newest that a master's certificate had
	changed   chan struct{}
	conns     map[*masterConn]struct{}
	openNext  map[string]bool // addresses to try in plaintext once
	save      func(Saved)     // may be nil
}

// Open loads the credentials, if there are any.
func Open(opts Options) (*Source, error) {
	opts.Log = cmp.Or(opts.Log, slog.New(slog.DiscardHandler))
	var c *Credentials
	var err error
	switch {
	case opts.inherits():
		c, err = opts.Previous.credentials()
	case opts.Dir == None:
		opts.Search = nil
	case opts.Dir == "":
		c, err = find(opts.Search, opts.Roles, func(*Credentials) bool { return true })
	default:
		if opts.Dir, err = filepath.Abs(opts.Dir); err == nil { // a daemon changes its directory
			c, err = require(opts.Dir, opts.Roles)
		}
	}
	if err != nil {
		return nil, err
	}
	s := &Source{
		opts: opts, wake: make(chan struct{}, 1), warn: rate.Sometimes{Interval: time.Minute}, changed: make(chan struct{}),
		conns: map[*masterConn]struct{}{}, openNext: map[string]bool{},
	}
	if s.current.Store(c); c != nil && !ownmount.Contains(c.Path) {
		if info, err := os.Stat(c.Path); err == nil && info.Mode()&0o004 != 0 {
			opts.Log.Warn("every user of this machine can read the credentials; run chmod 600 on them", "file", c.Path)
		}
	}
	return s, nil
}

// Credentials returns nil if there are none.
func (s *Source) Credentials() *Credentials { return s.current.Load() }

// Changed returns a channel that is closed when connections made so far should be replaced, and
// admitted ones checked again: the process has got credentials, or the CAs or the phase have changed.
func (s *Source) Changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

// Announce takes what a master says about its cluster. A nil state means that it is open.
func (s *Source) Announce(cluster proto.ClusterID, state *pb.SecurityState) {
	if state == nil {
		state = &pb.SecurityState{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	old, phase := s.announced, s.phase()
	if s.cluster, s.announced = cluster, state; s.phase() != phase {
		s.change()
	}
	if old.GetPhase() != state.Phase || old.GetTrustVersion() != state.TrustVersion {
		syncx.Notify(s.wake)
	}
}

// Phase returns the phase that was announced last. With credentials it is PHASE_SECURE until then,
// and always if they were issued in that phase.
func (s *Source) Phase() pb.SecurityPhase {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.phase()
}

func (s *Source) phase() pb.SecurityPhase {
	if c := s.Credentials(); c != nil && (s.announced == nil || !c.Peer.Converting) {
		return pb.SecurityPhase_PHASE_SECURE
	}
	return s.announced.GetPhase()
}

// change closes the connections to masters that would not be made like this any more. A master
// replaces its own, because the others take a broken one for its death. It needs mu.
func (s *Source) change() {
	close(s.changed)
	s.changed = make(chan struct{})
	c := s.Credentials()
	for conn := range s.conns {
		if c != nil && c.Peer.Role != RoleMaster && (conn.ca != c.Peer.CA || conn.expired) {
			delete(s.conns, conn)
			_ = conn.Conn.Close() // its user sees that, and connects again
		}
	}
}

// use makes c, which may be nil, the credentials.
func (s *Source) use(c *Credentials) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.current.Swap(c)
	s.saveCurrent()
	if old == nil || c == nil || old.certificate.TrustVersion != c.certificate.TrustVersion || old.Peer.checkTime(time.Now()) != "" {
		s.change()
	}
	syncx.Notify(s.wake)
}

// Update takes a renewed certificate. Failing to save it is no error: the old one can be renewed
// again at the next start, so credentials may be on a read-only filesystem.
func (s *Source) Update(certificate *pb.Certificate) error {
	old := s.Credentials()
	c, err := newCredentials(old.Path, old.key, certificate)
	switch {
	case err != nil:
		return err
	case c.Peer.ID != old.Peer.ID || c.Peer.Cluster != old.Peer.Cluster || certificate.TrustVersion < old.certificate.TrustVersion:
		return errors.New("the master returned an outdated certificate, or one for another identity")
	}
	s.use(c)
	if stored, err := Load(c.Path); err != nil || stored.Peer.ID != c.Peer.ID {
		return nil // an operator has removed or replaced the file, or the mount covers it
	}
	if err := c.save(); err != nil {
		s.opts.Log.Warn("cannot save the renewed certificate; it is used until this process ends", "file", c.Path, "error", err)
	}
	return nil
}

// Adopt looks for credentials of the announced cluster if it is being converted and the process has
// none. It reports whether it is still waiting for some.
func (s *Source) Adopt() (waiting bool) {
	s.mu.Lock()
	cluster, phase := s.cluster, s.phase()
	s.mu.Unlock()
	if s.Credentials() != nil || phase == pb.SecurityPhase_PHASE_OPEN || len(s.opts.Search) == 0 {
		return false
	}
	// A client must not insist on TLS before all servers speak it. And a running one may have
	// acknowledged work that restricted credentials would not allow.
	c, err := find(s.opts.Search, s.opts.Roles, func(c *Credentials) bool {
		isServer := c.Peer.Role == RoleMaster || c.Peer.Role == RoleChunkserver
		return c.Peer.Cluster == cluster && !c.Peer.Restricted && (isServer || phase >= pb.SecurityPhase_PHASE_CLIENTS)
	})
	if c == nil || err != nil {
		return true
	}
	s.opts.Log.Info("using new credentials", "file", c.Path, "identity", c.Peer.Name)
	s.use(c)
	return false
}
