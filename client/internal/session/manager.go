package session

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Config holds the dependencies and settings of a Manager.
type Config struct {
	Conn      *leader.Conn  // to the masters
	Name      string        // of this client, for operators
	Leases    bool          // ask the master for leases
	DiskCache bool          // and for offers to a disk cache
	Timeout   time.Duration // how long a call retries
	Queue     Queue
	Logger    *slog.Logger
	// Announce is told the security state of each Welcome and keepalive reply. It may be nil.
	Announce func(proto.ClusterID, *pb.SecurityState)
	// Adopt is told a refusal, and reports whether new credentials will overcome it. It may be nil.
	Adopt func(refusal error) bool
	// Welcomed is told each Welcome under Manager.mu, before any call can use it. It may be nil.
	Welcomed func(*pb.Welcome)
}

// Queue holds the operations that were completed locally, until the master has applied them.
type Queue interface {
	// Drain waits for all of them.
	Drain(context.Context) error
	// DrainFor waits for those on one inode. outdated is true for the inodes of the others.
	DrainFor(context.Context, proto.InodeID) (outdated func(proto.InodeID) bool, err error)
}

// Session is one session at the master.
type Session struct {
	welcome   *pb.Welcome // the first
	slots     slotTable
	gone      chan struct{}   // closed when it has expired
	reclaimed reclaimedLeases // guarded by Manager.mu
}

// ID returns the master's name for the session.
func (s *Session) ID() proto.SessionID { return proto.SessionID(s.welcome.Session) }

// Welcome returns the message that began the session. The caller must not modify it.
func (s *Session) Welcome() *pb.Welcome { return s.welcome }

// Expired reports whether the master has ended the session.
func (s *Session) Expired() bool { return syncx.IsClosed(s.gone) }

func (m *Manager) baseCaller(s *Session, cred fstypes.Cred) *pb.Caller {
	if cred.UID == 0 && s.welcome.Export.GetRootSquash() { // our own work: callers were squashed before
		cred.Privileges = proto.PrivilegeAccess | proto.PrivilegeSetID
	}
	return &pb.Caller{
		Session: s.welcome.Session, Uid: cred.UID, Gid: cred.GID, Groups: cred.Groups, Umask: cred.Umask,
		Privileges: uint32(cred.Privileges), VolumeLocks: m.VolumeLocks.list(),
	}
}

// caller is that of a call that a quota may refuse.
func (m *Manager) caller(s *Session, cred fstypes.Cred) *pb.Caller {
	who := m.baseCaller(s, cred)
	who.QuotasChecked = m.QuotasChecked.Load() > 0
	return who
}

// Manager keeps the successive sessions of one client, at most one at a time.
type Manager struct {
	Traffic Traffic
	// QuotasChecked counts the running jobs whose requests set the field of that name in pb.Caller.
	QuotasChecked atomic.Int32
	// VolumeLocks fills the field of that name in pb.Caller, also in later sessions.
	VolumeLocks VolumeSet

	cfg    Config
	master pb.MasterClient
	clock  clock
	full   atomic.Bool // the cluster has no free space, as the master last said

	headroom atomic.Pointer[pb.Headroom]
	mount    atomic.Pointer[Mount]
	sizes    atomic.Pointer[fstypes.SizeCache]

	// Set by the first Welcome, before any call can proceed.
	clusterID proto.ClusterID
	chunkSize int64

	resync   chan struct{} // requests another Hello
	returns  chan struct{} // replies to recalls are ready
	pings    chan struct{} // a keepalive is wanted now
	releases chan struct{} // a Release is due
	expired  chan struct{} // expiries has grown
	bye      chan struct{} // closed by Goodbye
	done     chan struct{} // closed when Run returns

	mu        sync.Mutex
	changed   chan struct{} // closed and replaced when what await tests may have changed
	current   *Session      // nil between sessions
	lastErr   error         // why the stream broke
	confirmed time.Time     // boottime before which the master cannot time the session out
	expiries  []*Expiry     // not recovered yet, oldest first
	cluster   string        // from the first Welcome
	epoch     uint64        // from the last Welcome
	logIndex  uint64        // the highest that the master announced in that epoch
	seenIndex uint64        // the highest of that epoch that a reply has reflected
	hellos    Ticket        // Hellos built
	nonce     uint64        // of the Hellos that open the next session; 0 before the first
	welcomes  uint64        // Hellos answered
	ended     uint64        // sessions that have expired
	replaces  uint64        // the session of a crashed predecessor, until the first Welcome

	writingBack bool // see WritingBack

	helloAnswered chan struct{} // nil unless a Hello is in flight; also closed if its stream breaks

	pingsAsked, pingsDone uint64 // calls of AwaitReturned, and those that an answer has covered

	opens     map[proto.InodeID]uint32 // the counts that the master should have
	closed    map[proto.InodeID]uint32 // the part of opens that is to be released
	kept      map[proto.InodeID]keptOpen
	delegated delegatedOpens
	writers   map[proto.InodeID]int      // writable descriptors; they outlive a session
	stopped   map[proto.InodeID]struct{} // of opens: the master is to be told that the last writer closed
}

// New returns a Manager without a session. Calls block until Run has opened one.
func New(cfg Config) *Manager {
	return &Manager{
		cfg: cfg, master: pb.NewMasterClient(cfg.Conn),
		resync: make(chan struct{}, 1), returns: make(chan struct{}, 1), pings: make(chan struct{}, 1),
		releases: make(chan struct{}, 1), expired: make(chan struct{}, 1),
		bye: make(chan struct{}), done: make(chan struct{}), changed: make(chan struct{}),
		opens: map[proto.InodeID]uint32{}, closed: map[proto.InodeID]uint32{}, kept: map[proto.InodeID]keptOpen{},
		writers: map[proto.InodeID]int{}, stopped: map[proto.InodeID]struct{}{},
	}
}

// Master returns the stub for the functions passed to Call and Mutate.
func (m *Manager) Master() pb.MasterClient { return m.master }

// Rerouted returns a channel that is closed when the leader changes. A retry loop takes it before
// an attempt, so that it does not sit out a delay while a new leader is waiting.
func (m *Manager) Rerouted() <-chan struct{} { return m.cfg.Conn.Changed() }

// Cluster returns the cluster's identity. Like ChunkSize and ChunkUUID, it may be called once Await
// has returned a session.
func (m *Manager) Cluster() proto.ClusterID { return m.clusterID }

// ChunkSize returns the cluster's chunk size in bytes.
func (m *Manager) ChunkSize() int64 { return m.chunkSize }

// ChunkUUID returns the name of a chunk on the chunkservers.
func (m *Manager) ChunkUUID(id proto.ChunkID) uuid.UUID { return m.clusterID.ChunkUUID(id) }

// Now estimates the master's wall clock, which is the source of all file times.
func (m *Manager) Now() time.Time { return m.clock.at(boottime.Now(), time.Now()) }

// ClusterFull reports whether the master last said that the cluster has no free space.
func (m *Manager) ClusterFull() bool { return m.full.Load() }

// Headroom returns this client's share of the free space, or nil. The caller must not change it.
func (m *Manager) Headroom() *pb.Headroom { return m.headroom.Load() }

// Await waits for a session whose predecessors have been recovered. If confirmed is set, it also
// waits for a keepalive reply recent enough to prove that the session still exists.
func (m *Manager) Await(ctx context.Context, confirmed bool) (*Session, error) {
	return m.await(ctx, func() bool { return m.usable(confirmed) })
}

// Peek is Await, but returns nil rather than wait.
func (m *Manager) Peek(confirmed bool) *Session {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.usable(confirmed) {
		return nil
	}
	return m.current
}

// Latest waits for any session. Only the recovery and the write-back stream, on which the recovery
// depends, may use it.
func (m *Manager) Latest(ctx context.Context) (*Session, error) {
	return m.await(ctx, func() bool { return m.current != nil })
}

// Verify is for a caller whose session the master did not recognize. It sends another Hello and
// waits until the session has either resumed or expired.
func (m *Manager) Verify(ctx context.Context, suspect *Session) error {
	m.mu.Lock()
	seen := m.welcomes
	m.mu.Unlock()
	m.Resync()
	_, err := m.await(ctx, func() bool { return m.current != suspect || m.welcomes != seen })
	return err
}

// WhileCurrent runs fn unless s has expired, and keeps s from expiring meanwhile. It reports
// whether fn ran. fn runs under Manager.mu.
func (m *Manager) WhileCurrent(s *Session, fn func()) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.current == s {
		fn()
	}
	return m.current == s
}

// usable needs m.mu.
func (m *Manager) usable(confirmed bool) bool {
	return m.current != nil && m.welcomes > 0 && len(m.expiries) == 0 && (!confirmed || boottime.Now().Before(m.confirmed))
}

// await returns the current session once ready, which runs under m.mu, is true.
func (m *Manager) await(ctx context.Context, ready func() bool) (*Session, error) {
	var wait *waits.Wait
	defer func() { wait.End() }()
	for {
		select {
		case <-m.done:
			return nil, &proto.Error{Kind: proto.BadHandle, Op: "wait for a session", Err: fs.ErrClosed}
		default:
		}
		m.mu.Lock()
		current, changed, lastErr, ok, refused := m.current, m.changed, m.lastErr, ready(), m.refused()
		m.mu.Unlock()
		if refused {
			return nil, lastErr
		}
		if ok {
			return current, nil
		}
		if wait == nil {
			wait = waits.Begin(ctx, waits.Master)
		}
		select {
		case <-changed:
		case <-m.done:
		case <-ctx.Done():
			return nil, &proto.Error{Kind: proto.KindOf(ctx.Err()), Op: "wait for a session", Err: lastErr}
		}
	}
}

// refused reports whether waiting for a session is futile. A client that knows its cluster, from a
// session of its own or a predecessor's, outwaits a stranger at the master's address or a wrong
// clock. It needs m.mu.
func (m *Manager) refused() bool {
	kind := proto.KindOf(m.lastErr)
	return kind == proto.Unauthenticated || m.cluster == "" && (kind == proto.WrongCluster || kind == proto.Invalid || kind == proto.NotSupported || m.isNotMaster())
}

// isNotMaster needs m.mu.
func (m *Manager) isNotMaster() bool {
	return errors.Is(proto.FromStatus(m.lastErr), proto.ErrNotMaster)
}

// broadcast wakes await. It needs m.mu.
func (m *Manager) broadcast() {
	close(m.changed)
	m.changed = make(chan struct{})
}

// DialError turns the error of the first Await into one line that names the root cause.
func DialError(address string, waited time.Duration, err error) error {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	text := cmp.Or(proto.ToFailure(proto.FromStatus(err)).Detail, err.Error())
	return proto.E(proto.Unavailable, "connect to master", address,
		"no answer in "+waited.String()+" ("+text+"): check the address and that the master is running")
}
