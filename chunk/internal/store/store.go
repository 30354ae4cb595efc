package store

import (
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/identity"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// Store is a chunkserver's storage. It implements pipeline.Store. Its methods are safe for
// concurrent use, and requests for different replicas do not wait for each other.
type Store struct {
	log      *slog.Logger
	identity *identity.Identity
	replicas *replica.Set
	fs       disk.FS
	boot     string
	load     load
	reported map[*replica.Volume]datadir.Condition // as last queued for the master; see ReportConditions

	requireFormatted bool
	heldBack         atomic.Bool // the master has named all replicas to hold back

	changing  chan struct{} // a lock: keeps the removal of a volume and the end of its drain apart
	drainWake chan struct{} // signals a new volume to drain, or to drain to
}

// Identity returns the chunkserver's identity.
func (s *Store) Identity() *identity.Identity { return s.identity }

// Replicas returns the store's replicas.
func (s *Store) Replicas() *replica.Set { return s.replicas }

// Volumes returns the data directories, in the order of Options.Dirs and then of AddDisk. The
// caller must not change the slice.
func (s *Store) Volumes() []*replica.Volume { return s.replicas.Volumes() }

// load counts data requests: those in progress, and all that have begun.
type load struct{ now, begun atomic.Int64 }

func (l *load) begin() { l.now.Add(1); l.begun.Add(1) }

func (l *load) end() { l.now.Add(-1) }

// InFlight returns the number of data requests in progress.
func (s *Store) InFlight() int64 { return s.load.now.Load() }

// Begun returns the number of data requests since the start.
func (s *Store) Begun() int64 { return s.load.begun.Load() }

// lookup finds the replica that a data request names.
func (s *Store) lookup(op string, chunk uuid.UUID) (*replica.Replica, error) {
	id, err := s.identity.ChunkID(op, chunk)
	if err != nil {
		return nil, err
	}
	r, err := s.byID(op, id)
	if err != nil {
		return nil, err
	}
	return r, s.replicas.CheckStuck(r)
}

func (s *Store) byID(op string, id proto.ChunkID) (*replica.Replica, error) {
	if r := s.replicas.Find(id); r != nil {
		return r, nil
	}
	return nil, proto.E(proto.NoReplica, op, fmt.Sprintf("chunk %v", id), "")
}
