package coding

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// Sessions tells who may write to a file.
type Sessions interface {
	// Writers is called inside Store.Read.
	Writers(proto.InodeID) (open, unleased bool)
	// GraceOver reports whether every session of earlier terms has resumed or ended.
	GraceOver() bool
}

// Config holds the dependencies and settings of a Manager. All fields are required.
type Config struct {
	Store    *store.Store
	Nodes    *registry.Registry
	Commands *command.Sender
	Locks    *chunklock.Table
	Chains   *chain.Manager
	Sessions Sessions
	Log      *slog.Logger
	Now      func() time.Time
	// Revoke waits until no client has a lease on the inode, and grants none until release.
	Revoke func(ctx context.Context, op string, ino proto.InodeID) (release func(), err error)
	// EndKeptOpen sees to it that a file that its client has closed soon stops counting as open for
	// writing. It is called inside Store.Read.
	EndKeptOpen func(proto.InodeID)

	DeadAfter time.Duration // silence after which a chunkserver is dead
	Delay     time.Duration // from its death to the first rebuild
	OpenIdle  time.Duration // the least idle time of a chunk whose file is open for writing
}

// Manager plans and runs the jobs of erasure coding.
type Manager struct {
	cfg       Config
	chunkSize uint64
	idle      idleTimes
	repairs   chain.Backoffs // of shards
	changes   chain.Backoffs // of conversions and moves
	held      sync.Map       // by proto.ChunkID; see DecodeAndHold

	turn             atomic.Uint64 // chooses among the possible encoders
	encoded, decoded atomic.Uint64
}

// New returns a Manager.
func New(cfg Config) *Manager { return &Manager{cfg: cfg, chunkSize: cfg.Store.Config().ChunkSize} }

// Converted returns how many chunks have been encoded and decoded in this term.
func (m *Manager) Converted() (encoded, decoded uint64) {
	return m.encoded.Load(), m.decoded.Load() + m.cfg.Chains.Decoded()
}

// Applied restarts the idle time of chunks that were written. It runs inside Apply.
func (m *Manager) Applied(c state.Command) {
	if commit := state.EffectsOf(c).Commit; commit != nil {
		m.idle.forget(commit.Chunks)
	}
}

// Task is the kind of a job.
type Task uint8

// The tasks. Verify and Rebuild restore redundancy; the others can wait.
const (
	None    Task = iota
	Verify       // shards that are there but doubted or lagging; it may run in safe mode
	Rebuild      // lost shards
	Move         // a shard that is leaving, misplaced, or chosen by rebalancing
	Encode
	Decode
)

// Request asks for a job.
type Request struct {
	Task  Task
	Bytes uint64                  // of the chunk, as the scan estimated them
	Rate  uint64                  // for each copy, in bytes per second; 0 is unlimited
	Busy  func(proto.NodeID) bool // the chunkserver has no free stream
	From  proto.NodeID            // if not 0, rebalancing moves a shard from this chunkserver
	To    []proto.NodeID          // to one of these

	UsesReserve bool // one shard may be rebuilt in space that is kept for writers
}

// Job is work on one chunk. It takes the locks that it needs. The zero Job means that there is none.
type Job struct {
	Run     func(context.Context) (succeeded bool)
	Nodes   []proto.NodeID // each gives one of its streams
	Targets []proto.NodeID // each may get Bytes more data
	Bytes   uint64
	Blocked bool // there is work, but its chunkservers are busy
}

// Plan returns the job that a scan found necessary, if it still is.
func (m *Manager) Plan(c state.Chunk, req Request) Job {
	switch {
	case c.Coded() == (req.Task == Encode):
		return Job{}
	case req.Task == Encode:
		return m.planEncode(c, req)
	case req.Task == Decode:
		return m.planDecode(c, req)
	case req.Task == Move:
		return m.planMove(c, req)
	}
	return m.planRepair(c, req)
}

// storing declares the space that a job takes.
func (j Job) storing(targets []proto.NodeID, bytes uint64) Job {
	j.Targets, j.Bytes = targets, bytes
	return j
}

// job delays the next attempt after a failure.
func (m *Manager) job(c state.Chunk, what string, backoffs *chain.Backoffs, nodes []proto.NodeID, run func(context.Context) error) Job {
	return Job{Nodes: nodes, Run: func(ctx context.Context) bool {
		err := run(ctx)
		_, live := m.cfg.Store.Chunk(c.ID)
		failed := err != nil && live && !errors.Is(err, errChanged)
		if backoffs.Record(c.ID, !failed, m.cfg.Now()); failed && ctx.Err() == nil {
			m.cfg.Log.Warn(what+" failed; it will be retried", "chunk", c.ID, "error", err)
		}
		return err == nil
	}}
}

// errChanged ends a job whose chunk is no longer as it was planned for.
var errChanged error = proto.E(proto.Busy, "", "", "the chunk has changed or is in use")
