package meta

import (
	"cmp"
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

	"github.com/google/uuid"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/feature"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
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
	store   *store.Store
	server  *grpc.Server
	address atomic.Pointer[string] // of the latest network listener

	stopping chan struct{} // closed when Close begins
	closing  sync.Once
	closeErr error

	mu   sync.RWMutex // protects term
	term *term        // nil between terms
}

// Open recovers the master's state from its directory and begins a new epoch. An empty directory
// becomes a new cluster.
//
// Errors are *proto.Error: InUse if another process has the directory, Damaged or NewerFormat if
// it cannot be read, and Invalid if the configuration is wrong or contradicts the stored one.
func Open(cfg Config) (*Master, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	if belongsToChunkserver(cfg.FS, cfg.Dir) {
		return nil, proto.E(proto.Invalid, "start master", cfg.Dir,
			"this is a chunkserver's directory (it has a superblock); give the master a directory of its own")
	}
	m := &Master{cfg: cfg, stopping: make(chan struct{})}
	var err error
	m.store, err = store.Open(wal.Options{
		FS: cfg.FS, Dir: cfg.Dir, Logger: cfg.Logger, Stopping: m.stopping,
		CheckpointEvery: cfg.CheckpointEvery, CheckpointBytes: cfg.CheckpointBytes,
	})
	if err != nil {
		return nil, err
	}
	if err = initCluster(m.store, &m.cfg); err == nil {
		err = m.beginTerm()
	}
	if err != nil {
		close(m.stopping)
		return nil, errors.Join(err, m.store.Close())
	}
	m.server = newServer(m)
	return m, nil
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
func initCluster(st *store.Store, cfg *Config) (err error) {
	if stored := st.Config(); stored.ChunkSize == 0 {
		err = createCluster(st, cfg)
	} else {
		err = cfg.checkAgainst(stored)
	}
	if err != nil {
		return err
	}
	return feature.Init(st, cfg.InitialFeatureLevel)
}

func createCluster(st *store.Store, cfg *Config) error {
	var seed [8]byte
	_, seedErr := rand.Read(seed[:])
	id, idErr := uuid.NewRandom()
	if err := errors.Join(seedErr, idErr); err != nil {
		return fmt.Errorf("create cluster: %w", err)
	}
	replicas := cmp.Or(cfg.Replicas, max(3, cfg.MinReplicas))
	_, err := st.Propose(&state.Init{
		Cluster: proto.ClusterID(id), Seed: binary.LittleEndian.Uint64(seed[:]), Now: store.Time(cfg.Now()),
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

// beginTerm starts serving in a new epoch. Any previous term must have ended. Calls of beginTerm,
// endTerm and Close must not overlap.
func (m *Master) beginTerm() error {
	t, err := newTerm(m.store, &m.cfg)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.term = t
	return err
}

// endTerm refuses further calls and closes the current term, if there is one. The store stays open.
func (m *Master) endTerm() {
	m.mu.Lock()
	t := m.term
	m.term = nil
	m.mu.Unlock()
	if t != nil {
		t.close()
	}
}

// enterTerm returns the current term, which does not finish closing until t.calls.Done is called.
func (m *Master) enterTerm() (t *term, err error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.term == nil {
		return nil, wire.Stopping("")
	}
	m.term.calls.Add(1)
	return m.term, nil
}

// Serve handles calls on l. It returns nil after Close, and an error if the log fails permanently:
// the process must then restart, to learn what is really on disk. It may be called for several
// listeners.
func (m *Master) Serve(l net.Listener) error {
	if _, local := l.Addr().(*net.UnixAddr); !local {
		m.address.Store(new(l.Addr().String()))
	}
	served := make(chan error, 1)
	go func() { served <- m.server.Serve(l) }()
	select {
	case err := <-served:
		select {
		case <-m.stopping:
			return nil
		default:
			return err
		}
	case <-m.store.Failed():
		m.server.Stop()
		return proto.E(proto.IO, "write log", m.cfg.Dir,
			fmt.Sprintf("%v; the master has stopped serving", m.store.Status().Failure))
	}
}

// Close ends all streams, takes a checkpoint and unlocks the directory. It may be called more than
// once.
func (m *Master) Close() error {
	m.closing.Do(func() {
		close(m.stopping)
		if m.term != nil {
			m.term.tasks.Cancel() // ends the streams that GracefulStop waits for
		}
		m.server.GracefulStop()
		m.endTerm()
		m.closeErr = m.store.Close()
	})
	return m.closeErr
}
