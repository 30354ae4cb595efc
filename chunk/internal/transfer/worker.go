package transfer

import (
	"context"
	"log/slog"

	"github.com/google/uuid"
	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/chunk/internal/identity"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/internal/dataauth"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
)

// Store is what transfers need of the store.
type Store interface {
	Identity() *identity.Identity
	Replicas() *replica.Set
	Read(chunk uuid.UUID, v proto.Version, off uint64, dst []byte, sums []uint32) (int, error)
	Sums(chunk uuid.UUID, v proto.Version, off, n uint64, dst []uint32) (uint64, []uint32, error)
	ExchangeHistory(chunk uuid.UUID, v proto.Version, add changes.History) (changes.History, error)
	Sync(chunk uuid.UUID, v proto.Version) error
	Copy(ctx context.Context, id proto.ChunkID, v proto.Version, read replica.ReadFunc) error
	Resync(ctx context.Context, id proto.ChunkID, v proto.Version, from replica.Source) error
	CopyFrom(ctx context.Context, id proto.ChunkID, v proto.Version, from replica.Source) error
	Repair(ctx context.Context, id proto.ChunkID, v proto.Version, others []replica.Source) error
	MakeAuthoritative(id proto.ChunkID, v proto.Version) error
}

// Network is how a worker reaches other chunkservers.
type Network struct {
	Peers        Peers
	Writer       ShardWriter
	ShortCircuit ShortCircuiter   // for short-circuit reads on this host; nil: none
	TrackWrites  WriteTracker     // nil: there is no data plane, and nothing is compared
	History      HistoryExchanger // nil: copies inherit no history

	// Quiescent reports whether neither this chunkserver nor the peer knows of an unfinished write
	// of a chunk. nil: that is never known.
	Quiescent func(ctx context.Context, chunk uuid.UUID, peer pipeline.Hop) bool
}

// Peers reads from other chunkservers. pipeline.Client implements it.
type Peers interface {
	Read(ctx context.Context, r pipeline.ReadRequest, dst []byte) (int, error)
	Sums(ctx context.Context, chunk uuid.UUID, version proto.Version, from pipeline.Hop) (uint64, []uint32, error)
	Hashes(ctx context.Context, r pipeline.ReadRequest, n int) ([]blockhash.Hash, error)
}

// ShardWriter is the write side of pipeline.Client.
type ShardWriter interface {
	Write(ctx context.Context, w *pipeline.WriteRequest) error
}

// ShortCircuiter opens the file of a replica on another chunkserver of this host, like loan.Borrow.
type ShortCircuiter func(address string, chunk uuid.UUID, version proto.Version) (*loan.Replica, error)

// NewShortCircuiter returns a ShortCircuiter that authenticates as a chunkserver, which needs no
// token.
func NewShortCircuiter(dialer dataauth.Dialer) ShortCircuiter {
	b := loan.NewBorrower(dialer.Loans)
	return func(address string, chunk uuid.UUID, version proto.Version) (*loan.Replica, error) {
		return b.Borrow(address, chunk, version, proto.ChunkToken{})
	}
}

// Worker executes the master's commands that move data between chunkservers. Its methods are safe
// for concurrent use.
type Worker struct {
	network  Network
	store    Store
	identity *identity.Identity
	log      *slog.Logger
	encoders *semaphore.Weighted
}

// New returns a worker for a store. The store must have joined a cluster before the first
// command.
func New(s Store, n Network, log *slog.Logger) *Worker {
	return &Worker{network: n, store: s, identity: s.Identity(), log: log, encoders: semaphore.NewWeighted(maxEncoders)}
}
