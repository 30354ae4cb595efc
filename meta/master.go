package meta

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/feature"
	"github.com/distrifs/distrifs/meta/internal/freshness"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/task"
	"github.com/distrifs/distrifs/meta/internal/writeback"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Master is a running master. It implements pb.MasterServer and pb.DataNodesServer.
type Master struct {
	pb.UnimplementedMasterServer
	pb.UnimplementedDataNodesServer

	cfg     Config
	log     *slog.Logger
	store   *store.Store
	cluster state.Config // never changes after Open

	freshness *freshness.Guard
	levels    *feature.Levels

	sessions  *session.Table
	locks     *coherence.Locks
	leases    *coherence.Leases
	writeback *writeback.Service
	nodes     *registry.Registry
	sharings  session.Reflinks
	storage
	address atomic.Pointer[string]

	tombstones *session.Tombstones

	stopping context.Context // ends when Close begins
	tasks    *task.Group
	closing  sync.Once
	closed   error
	server   *grpc.Server
}

// Open recovers the master's state from its folder and begins a new epoch. A new
// folder becomes a new cluster.
//
// Errors: InUse, Damaged, NewerFormat as the log has them; Invalid when the
// configuration makes no sense or is not the stored cluster's.
func Open(cfg Config) (*Master, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	tasks := task.NewGroup()
	st, err := store.Open(wal.Options{
		FS: cfg.FS, Dir: cfg.Dir, Logger: cfg.Logger, Stopping: tasks.Done(),
		CheckpointEvery: cfg.CheckpointEvery, CheckpointBytes: cfg.CheckpointBytes,
	})
	if err != nil {
		tasks.Stop()
		return nil, err
	}
	m := &Master{cfg: cfg, log: cfg.Logger, store: st}
	m.stopping, m.tasks = tasks.Context(), tasks
	if err := m.begin(); err != nil {
		tasks.Stop()
		return nil, errors.Join(err, st.Close())
	}
	m.server = newServer(m)
	m.tasks.Go(m.expireSessions)
	m.storage.run(m.tasks)
	return m, nil
}

// begin makes the recovered state ready to serve.
func (m *Master) begin() error {
	if m.store.Config().ChunkSize == 0 {
		if err := m.found(); err != nil {
			return err
		}
	} else if err := m.agree(m.store.Config()); err != nil {
		return err
	}
	if err := feature.Init(m.store, m.cfg.InitialFeatureLevel); err != nil {
		return err
	}
	var err error
	m.freshness, err = freshness.Begin(m.store, m.tasks, freshness.Config{
		FS: m.cfg.FS, Dir: m.cfg.Dir, Logger: m.log, AcceptStale: m.cfg.AcceptStaleDir,
		Wait: min(time.Second, m.cfg.DeadAfter/2, m.cfg.SessionTimeout/2), // covers several reconnection attempts
	})
	if err != nil {
		return err
	}
	m.cluster = m.store.Config()
	clock := session.NewClock(m.cfg.Now)
	m.sessions = session.NewTable(m.store, clock)
	m.tombstones = session.LoadTombstones(m.store, m.cfg.Now, m.log)
	m.store.Read(func(st *state.State) {
		m.nodes = registry.New(registry.Options{
			Now: clock.Now, DeadAfter: m.cfg.DeadAfter, Recent: m.cfg.Quiet, MinRoom: min(m.cluster.ChunkSize, minRoom),
		}, st.Nodes())
	})
	m.levels = feature.New(m.store, m.nodes, m.sessions, m.log)
	m.newStorage()
	m.leases = coherence.NewLeases(coherence.LeaseConfig{
		Store: m.store, Sessions: m.sessions, Lengths: m.chains, Period: m.cfg.LeaseTime, Stopping: m.tasks.Done(),
	})
	m.locks = coherence.NewLocks(m.leases)
	m.writeback = writeback.New(m.store, m.sessions, m.leases, m.tasks.Done())
	m.newMaintenance()
	m.store.Observe(m.applied)
	m.log.Info("master is ready", "cluster", m.cluster.Cluster, "start", m.cluster.Epoch.Start(), "dir", m.cfg.Dir,
		"chunk_size", m.cluster.ChunkSize, "replicas", m.cluster.Replicas, "min_replicas", m.cluster.MinReplicas)
	return nil
}

// minRoom is what a disk needs to be given a chunk, in bytes, if chunks are larger:
// most files are smaller than a chunk.
const minRoom = 2 << 20

// found makes a new cluster.
func (m *Master) found() error {
	var seed [8]byte
	if _, err := rand.Read(seed[:]); err != nil {
		return fmt.Errorf("found cluster: %w", err)
	}
	id, err := uuid.NewRandom()
	if err != nil {
		return fmt.Errorf("found cluster: %w", err)
	}
	init := &state.Init{
		Cluster: proto.ClusterID(id), Seed: binary.LittleEndian.Uint64(seed[:]), Now: m.now(),
		ChunkSize: m.cfg.ChunkSize, Replicas: m.cfg.Replicas, MinReplicas: m.cfg.MinReplicas,
	}
	if init.ChunkSize == 0 {
		init.ChunkSize = proto.DefaultChunkSize
	}
	if init.Replicas == 0 {
		init.Replicas = max(3, init.MinReplicas)
	}
	if init.MinReplicas == 0 {
		init.MinReplicas = min(2, init.Replicas)
	}
	if _, err = m.store.Propose(init); err != nil || m.cfg.RootUID == 0 && m.cfg.RootGID == 0 {
		return err
	}
	_, err = m.store.Propose(&state.SetAttr{
		Header: state.Header{Now: m.now()}, Inode: proto.RootInode,
		Set: state.SetUID | state.SetGID, UID: m.cfg.RootUID, GID: m.cfg.RootGID,
	})
	return err
}

// agree compares the configuration with the stored one, which wins.
func (m *Master) agree(stored state.Config) error {
	refuse := func(flag string, given, has any) error {
		return proto.E(proto.Invalid, "start master", m.cfg.Dir,
			fmt.Sprintf("this cluster was made with --%s %v, not %v; leave the flag out, or use another folder for a new cluster", flag, has, given))
	}
	switch c := m.cfg; {
	case c.ChunkSize != 0 && c.ChunkSize != stored.ChunkSize:
		return refuse("chunk-size", c.ChunkSize, stored.ChunkSize)
	case c.Replicas != 0 && c.Replicas != stored.Replicas:
		return refuse("replicas", c.Replicas, stored.Replicas)
	case c.MinReplicas != 0 && c.MinReplicas != stored.MinReplicas:
		return refuse("min-replicas", c.MinReplicas, stored.MinReplicas)
	}
	return nil
}

// now is the time that commands carry.
func (m *Master) now() state.Time {
	return store.Time(m.cfg.Now())
}

// Serve answers on l until Close (nil) or until the log fails for good, after which
// nothing can be promised any more: the process has to start again (L9). It may be called for several listeners.
func (m *Master) Serve(l net.Listener) error {
	if _, local := l.Addr().(*net.UnixAddr); !local { // which nobody would look for
		address := l.Addr().String()
		m.address.Store(&address)
	}
	served := make(chan error, 1)
	go func() { served <- m.server.Serve(l) }()
	select {
	case err := <-served:
		if m.stopping.Err() != nil {
			return nil
		}
		return err
	case <-m.store.Failed():
		m.server.Stop()
		return proto.E(proto.IO, "write log", m.cfg.Dir, fmt.Sprintf("%v; nothing more is accepted, look after the disk and start again", m.store.Status().Failure))
	}
}

// Close ends all streams, takes a checkpoint and unlocks the folder. It may be called
// more than once.
func (m *Master) Close() error {
	m.closing.Do(func() {
		m.tasks.Cancel()
		m.server.GracefulStop() // streams end by themselves when stopping does
		m.tasks.Stop()
		m.closed = m.store.Close()
	})
	return m.closed
}
