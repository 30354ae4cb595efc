package meta

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/webpage"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/meta/internal/activity"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/internal/feature"
	"github.com/distrifs/distrifs/meta/internal/peer"
	"github.com/distrifs/distrifs/meta/internal/security"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/watch"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
)

// Master is a running master.
type Master struct {
	cfg      Config
	cluster  proto.ClusterID
	store    *store.Store
	node     *consensus.Node
	schedule *backup.Schedule
	source   *auth.Source
	security *security.Keeper
	audit    *auth.Audit
	jobs     recentJobs
	server   *grpc.Server
	lobby    *grpc.Server           // for peers that are refused
	address  atomic.Pointer[string] // of the latest network listener
	shortage shortage
	requests callMemory
	watchers watch.Table
	metrics  *instruments
	events   activity.Events
	day      activity.Day
	logins   webpage.Logins
	page     atomic.Pointer[servedPage] // nil: there is none

	usesResolver    bool        // Config.Dial is the default
	hasLoopbackNode atomic.Bool // such a chunkserver has asked to register; see announce

	tasks    *syncx.Group    // canceled when Close has handed over
	failed   context.Context // its cause is why the master cannot continue
	fail     context.CancelCauseFunc
	closing  sync.Once
	closeErr error

	mu          sync.RWMutex  // protects the fields below
	term        *term         // nil between terms
	termChanged chan struct{} // closed and replaced with term
}

// ErrRemoved is the result of Serve for a master that an operator has removed from its group.
var ErrRemoved error = consensus.ErrRemoved

// Open recovers the master's state from its directory. An empty directory joins the group that the
// configuration names, or else becomes a new cluster. The only master of a cluster has begun a new
// epoch when Open returns; one of several takes part in the election once Serve is called.
//
// Errors are *proto.Error: InUse if another process has the directory, Damaged or NewerFormat if
// it cannot be read, and Invalid if the configuration is wrong or contradicts the stored one. The
// directory of a former member gives a *wal.Retired.
//
// Waiting to join a group ends with ctx and returns its cause. The context has no other effect.
func Open(ctx context.Context, cfg Config) (*Master, error) {
	usesResolver := cfg.Dial == nil
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	if belongsToChunkserver(cfg.FS, cfg.Dir) {
		return nil, proto.E(proto.Invalid, "start master", cfg.Dir,
			"this is a chunkserver's directory (it has a superblock); give the master a directory of its own")
	}
	source, err := openCredentials(&cfg)
	if err != nil {
		return nil, err
	}
	if err := prepareMember(ctx, &cfg, source); err != nil {
		return nil, err
	}
	m := &Master{cfg: cfg, source: source, metrics: newInstruments(cfg.Metrics), tasks: syncx.NewGroup(), termChanged: make(chan struct{})}
	cfg.Logger = m.events.Logger(cfg.Logger)
	m.cfg.Logger, m.usesResolver = cfg.Logger, usesResolver
	m.failed, m.fail = context.WithCancelCause(context.Background())
	m.store, err = store.Open(wal.Options{
		FS: cfg.FS, Dir: cfg.Dir, Logger: cfg.Logger, Stopping: m.tasks.Done(), Version: cfg.Version, Renumber: cfg.Renumber,
		CheckpointEvery: cfg.CheckpointEvery, CheckpointBytes: cfg.CheckpointBytes, RetainBytes: cfg.RetainBytes, Memory: cfg.Memory,
		SegmentSize: cfg.SegmentBytes, Clock: cfg.RaftClock, SyncTimes: m.metrics.syncObserver(),
	})
	if err != nil {
		return nil, err
	}
	if err := m.start(); err != nil {
		m.tasks.Stop()
		return nil, errors.Join(err, m.store.Close())
	}
	return m, nil
}

func (m *Master) start() (err error) {
	group := m.store.Group()
	m.node, m.cluster = group.Node(), group.Identity().Cluster
	if group.Identity().Group == 0 {
		err = m.initCluster()
		m.cluster = m.store.Config().Cluster
	} else if stored := m.store.Config(); stored.ChunkSize != 0 {
		err = m.cfg.checkAgainst(stored)
	}
	m.node.SetMemory(m.cfg.Memory)
	m.events.NameSelf(m.name)
	m.schedule = newSchedule(m, m.cluster)
	if err == nil {
		err = m.startSecurity()
	}
	if err == nil && len(m.node.View().Members) == 1 {
		err = m.beginTerm()
	}
	if err != nil {
		return err
	}
	peers := peer.New(m.tasks.Context(), peer.Config{
		Group: group, Dial: m.cfg.Dial, Credentials: m.source.PeerDialOption(m.security.Knows), Outdated: m.source.Changed,
		Log: m.cfg.Logger, Foreign: m.checkForeign, Replaced: m.stopReplaced, Beside: m.follow,
		Epoch:  func() proto.Epoch { return m.store.Config().Epoch },
		Called: func(ctx context.Context, member uint64) { m.security.NoteMember(member, entryOf(ctx).Peer) },
	})
	creds := gateCredentials{m.security.Gate(), newHandoff()}
	m.server, m.lobby = newServer(m, creds, peers), newLobby(m, creds, peers.IsFromFormerMember)
	m.source.Announce(m.cluster, m.security.Policy().State)              // before the first connection to a peer
	m.tasks.Go(func(context.Context) { _ = m.lobby.Serve(creds.lobby) }) // it ends only by closeGate
	m.tasks.Go(func(ctx context.Context) { <-ctx.Done(); m.closeGate() })
	m.reportHardware()
	m.tasks.Go(m.security.Run)
	m.tasks.Go(func(context.Context) { peers.Run() })
	m.tasks.Go(m.lead)
	m.tasks.Go(m.stopBesideOldMasters)
	m.tasks.Go(m.countAudience)
	m.tasks.Go(m.schedule.Run)
	m.tasks.Go(m.reportSaves)
	m.register()
	return nil
}

// closeGate ends the connections that have not been admitted.
func (m *Master) closeGate() {
	m.security.Gate().Close()
	m.lobby.Stop()
}

// ownAddress is empty until a master without Advertise serves.
func (m *Master) ownAddress() string {
	if address := m.address.Load(); address != nil && m.cfg.Advertise == "" {
		return *address
	}
	return m.cfg.Advertise
}

// belongsToChunkserver reports whether dir has a chunkserver's superblock and no log. Errors are
// left for the log to report.
func belongsToChunkserver(fsys disk.FS, dir string) bool {
	entries, _ := fsys.ReadDir(dir)
	has := func(prefix string) bool {
		return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), prefix) })
	}
	return has("superblock") && !has("master-")
}

// initCluster creates a cluster in an empty store, or checks the configuration against an existing
// one.
func (m *Master) initCluster() (err error) {
	if stored := m.store.Config(); stored.ChunkSize == 0 {
		err = m.createCluster()
	} else {
		err = m.cfg.checkAgainst(stored)
	}
	if err != nil {
		return err
	}
	return feature.Init(m.store, m.cfg.InitialFeatureLevel)
}

func (m *Master) createCluster() error {
	st, cfg := m.store, &m.cfg
	if levels := proto.SupportedLevels(); !levels.Contains(cfg.InitialFeatureLevel) { // an existing cluster ignores it
		return proto.E(proto.Invalid, "start master", cfg.Dir, "initial-feature-level: this software supports "+levels.String())
	}
	if err := m.createCredentials(); err != nil {
		return err
	}
	chosen, err := newClusterID(m.source, cfg.Dir)
	if err != nil {
		return err
	}
	var seed [8]byte
	_, seedErr := rand.Read(seed[:])
	id, idErr := uuid.NewRandom()
	if err := errors.Join(seedErr, idErr); err != nil {
		return fmt.Errorf("create cluster: %w", err)
	}
	replicas := cmp.Or(cfg.Replicas, max(3, cfg.MinReplicas))
	_, err = st.Propose(&state.Init{
		Cluster: cmp.Or(chosen, proto.ClusterID(id)), Seed: binary.LittleEndian.Uint64(seed[:]), Now: store.Time(cfg.Now()),
		ChunkSize: cmp.Or(cfg.ChunkSize, proto.DefaultChunkSize),
		Replicas:  replicas, MinReplicas: cmp.Or(cfg.MinReplicas, min(2, replicas)),
	})
	if err != nil || cfg.RootUID == 0 && cfg.RootGID == 0 {
		return err
	}
	_, err = st.Propose(&state.SetAttr{
		Header: state.Header{Now: store.Time(cfg.Now())}, Inode: proto.RootInode,
		Set: state.SetUID | state.SetGID, UID: cfg.RootUID, GID: cfg.RootGID,
	})
	return err
}

// Serve handles calls on l. It returns nil after Close, and ErrRemoved after a removal from the
// group. Any other error is permanent, such as a failed log: the process must then restart, to learn
// what is really on disk. Serve may be called for several listeners.
func (m *Master) Serve(l net.Listener) error {
	if _, local := l.Addr().(*net.UnixAddr); !local {
		m.address.Store(new(l.Addr().String()))
	}
	served := make(chan error, 1)
	go func() { served <- m.server.Serve(watchedListener{l, &m.shortage, m.atConnectionLimit}) }()
	select {
	case err := <-served:
		select {
		case <-m.tasks.Done():
			return nil
		default:
			return err
		}
	case <-m.store.Failed():
	case <-m.failed.Done():
	}
	m.closeGate()
	m.server.Stop()
	var retired *wal.Retired
	switch failure := m.store.Status().Failure; {
	case failure == nil:
		return context.Cause(m.failed)
	case !errors.As(failure, &retired):
		return proto.E(proto.IO, "write log", m.cfg.Dir, fmt.Sprintf("%v; the master has stopped serving", failure))
	case retired.Removed:
		return ErrRemoved
	}
	return retired
}

// Close hands over the leadership, ends all streams, takes a checkpoint and unlocks the directory.
// It may be called more than once.
func (m *Master) Close() error {
	m.closing.Do(func() {
		m.handOver()
		defer time.AfterFunc(stopGrace, m.server.Stop).Stop()
		m.tasks.Stop()
		m.server.GracefulStop()
		m.closeErr = m.store.Close()
	})
	return m.closeErr
}
