package chain

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// RequestTimeout bounds how long a request waits for work on a chain. The client then asks again.
const RequestTimeout = 20 * time.Second

// maxRemembered bounds the per-chunk hints that outlive a request.
const maxRemembered = 1 << 14

// Sessions tells which writers are alive.
type Sessions interface {
	IsLive(proto.SessionID) bool
	UsesLeases(proto.SessionID) bool
	// AbsentMayHold reports whether a session that has not resumed in this term may hold the inode.
	AbsentMayHold(footprint.Hold, proto.InodeID) bool
}

// Reclaimer frees the space of deleted data on demand.
type Reclaimer interface {
	// AfterReclaim frees what it can and then runs try.
	AfterReclaim(ctx context.Context, try func() error) error
	// WithReclaim runs try, and then AfterReclaim if it fails with NoSpace.
	WithReclaim(ctx context.Context, try func() error) error
	// Deleted counts the replicas that chunkservers have been told to delete.
	Deleted() uint64
}

// Config holds the dependencies and settings of a Manager. All but Expose are required.
type Config struct {
	Store      *store.Store
	Tasks      *syncx.Group
	Nodes      *registry.Registry
	Commands   *command.Sender
	Locks      *chunklock.Table
	Sessions   Sessions
	Reclaimer  Reclaimer
	Log        *slog.Logger
	Now        func() time.Time
	RepairWake chan<- struct{} // requests a repair scan
	// MayReclaim reports whether an expired session may still commit its writes to a file.
	MayReclaim func(proto.InodeID) bool
	// EmptyDiskCaches accompanies a change of data that no change counter shows.
	EmptyDiskCaches func() error
	// Expose probes a chunkserver, and reports whether it has just been found unreachable.
	Expose func(context.Context, proto.NodeID) bool

	DeadAfter   time.Duration // silence after which a chunkserver is dead
	RepairDelay time.Duration // from its death to the first copy
	RetryEvery  time.Duration // between attempts to fence a chunk
}

// Manager changes chains for one term of leadership.
type Manager struct {
	cfg       Config
	started   time.Time
	chunkSize uint64

	accusers     *lru.Cache[proto.ChunkID, proto.NodeID] // the last member to blame its successor
	spaceRetries *lru.Cache[proto.ChunkID, uint64]       // Reclaimer.Deleted at the last retry
	refuted      *lru.Cache[proto.ChunkID, string]       // the members when Verify last confirmed none
	patches      Backoffs
	fencing      fenceQueue
	fenceLog     rate.Sometimes
	lossEvents   *rate.Limiter // one power loss affects many chunks
	guessEvents  *rate.Limiter
	patchEvents  *rate.Limiter
	writers      writers
	checks       *semaphore.Weighted
	decoded      atomic.Uint64
	requeued     sync.Once
	changing     sync.Map // by proto.ChunkID; see BeginChange
}

// New returns a Manager. Run must be started for dead writers to be fenced and replicas verified.
func New(cfg Config) *Manager {
	cluster := cfg.Store.Config()
	m := &Manager{cfg: cfg, started: cfg.Now(), chunkSize: cluster.ChunkSize}
	m.accusers, _ = lru.New[proto.ChunkID, proto.NodeID](maxRemembered) // fails only for a size below 1
	m.spaceRetries, _ = lru.New[proto.ChunkID, uint64](maxRemembered)
	m.refuted, _ = lru.New[proto.ChunkID, string](maxRemembered)
	m.fencing = fenceQueue{wake: make(chan struct{}, 1), queued: map[proto.ChunkID]queuedFence{}, hidden: map[proto.ChunkID]int{}}
	cfg.Store.Read(func(st *state.State) {
		for _, u := range st.Unfenced() {
			m.fencing.addFailed(u.Inode, u.Chunk)
		}
	})
	m.fenceLog.Interval = 10 * time.Second
	m.lossEvents, m.guessEvents = rate.NewLimiter(rate.Every(time.Minute), 3), rate.NewLimiter(rate.Every(time.Minute), 30)
	m.patchEvents = rate.NewLimiter(rate.Every(time.Minute), 3)
	m.checks = semaphore.NewWeighted(maxChecks)
	m.writers.of = map[proto.ChunkID]assignment{}
	return m
}

// Health assesses a chunk's chain.
func (m *Manager) Health(c state.Chunk) health.Chain {
	members := m.cfg.Nodes.Members(c)
	if c.Shared() && !m.fencing.has(c.ID) { // otherwise no snapshot has shown it; see unfenced.go
		health.MarkUnfenced(c, members)
	}
	return health.Assess(c, members, m.giveUpAfter())
}

// reportedHealth is Health without the suspicion that a replica has a write that a snapshot lacks.
func (m *Manager) reportedHealth(c state.Chunk) health.Chain {
	return health.Assess(c, m.cfg.Nodes.Members(c), m.giveUpAfter())
}

// giveUpAfter gives silent members more time than repair does, because a chain without a good replica
// would otherwise accept a worse one too soon.
func (m *Manager) giveUpAfter() time.Duration {
	return m.cfg.DeadAfter + max(m.cfg.DeadAfter, m.cfg.RepairDelay)
}

// Readers returns the members of a chunk's chain. Those that clients must not use have no address.
func (m *Manager) Readers(c state.Chunk) []registry.Member {
	h := m.Health(c)
	readable := h.Readable()
	for i, member := range h.Members {
		readable[i] = readable[i] || c.Committed && member.Presumed
	}
	hidden, unfenced := m.fencing.restrictions(c.ID)
	hidden = hidden || unfenced && c.Shared() // see unfenced.go
	if unfenced && !slices.Contains(readable, false) {
		// A writer needs every address, so it asks for a new version, which fences the dead one.
		readable[len(readable)-1] = false
	}
	for i := range h.Members {
		if hidden || c.Changed || !readable[i] {
			h.Members[i].Address = ""
		}
	}
	return h.Members
}

// Intact is a cheap test that Readers would return every address. It may give false negatives.
func (m *Manager) Intact(c *state.Chunk) bool {
	if c.Changed || !m.cfg.Nodes.Intact(c) {
		return false
	}
	hidden, unfenced := m.fencing.restrictions(c.ID)
	return !hidden && !unfenced
}

// Locate returns a chunk's location for clients. A writer that finds an address missing reports
// the chain as failed.
func (m *Manager) Locate(c state.Chunk) *pb.ChunkLocation {
	readers := m.Readers(c)
	if !c.Committed && len(readers) > 0 && m.hasUnfencedWriter(c.ID) {
		readers[len(readers)-1].Address = "" // as for a failed fence: the writer reports the chain
	}
	location := Location(c, readers)
	if c.Changed { // a writer then asks for a copy, and learns why there is none
		location.Changed, location.Shared = true, true
	} else if c.Coded() {
		location.Coding = DescribeShards(m.Shards(c))
	}
	return location
}

// Location is Locate for a caller that has the result of Readers.
func Location(c state.Chunk, readers []registry.Member) *pb.ChunkLocation {
	location := &pb.ChunkLocation{
		Index: c.Index, Chunk: uint64(c.ID), Version: uint64(c.Version), Committed: c.Committed, Shared: c.Shared() || c.Immutable,
		Fence: uint32(c.Fence),
	}
	for _, member := range readers {
		location.Chain = append(location.Chain, &pb.Replica{Node: uint32(member.Node), Address: member.Address})
	}
	return location
}

// Reason says in the log why a chain changed.
type Reason string

// Changes for these reasons are logged at debug level, because the repair loop logs their number.
const (
	Repair  Reason = "repair"
	Move    Reason = "move"
	Convert Reason = "conversion" // to or from shards
	Trim    Reason = "trim"
)

// BeginChange marks a planned change of version until end is called. The caller holds the chunk's
// lock for that long.
func (m *Manager) BeginChange(id proto.ChunkID) (end func()) {
	m.changing.Store(id, nil)
	return func() { m.changing.Delete(id) }
}

// Redundancy is registry.Good for reports. During a planned change it also counts the members that
// have yet to adopt the logged version, because they have every acknowledged byte.
func (m *Manager) Redundancy(c state.Chunk) (count int) {
	_, changing := m.changing.Load(c.ID) // first, because the change may end meanwhile
	if !changing {
		return m.cfg.Nodes.Good(c)
	}
	for _, x := range m.cfg.Nodes.Members(c) {
		if v := x.Holds.Version; x.Dependable() && !x.Holds.Broken && (v == c.Version || v.Next() == c.Version) {
			count++
		}
	}
	return count
}

// Set logs the next version of a chunk with a new chain. The caller holds the chunk's lock, and
// a member of the new chain must have adopted the current version.
func (m *Manager) Set(c state.Chunk, chain []proto.NodeID, why Reason) (state.Chunk, error) {
	return m.set(c, chain, why, m.reportedHealth(c).MayLoseWrites(chain))
}

// set is Set. lossy says that the next version may lack acknowledged bytes.
func (m *Manager) set(c state.Chunk, chain []proto.NodeID, why Reason, lossy bool) (state.Chunk, error) {
	to := c.Version.Next()
	if lossy {
		to = c.Version.NextAge()
		if why != inDoubt { // that has an event of its own
			m.cfg.Log.WarnContext(event.Rationed(m.lossEvents, "chunk {chunk} continues with what one replica has kept"),
				"all replicas were being written when their machines stopped: unsynced data may be lost",
				"chunk", c.ID, "version", to)
		}
		if c.Committed { // a cache may have what was lost
			if err := m.cfg.EmptyDiskCaches(); err != nil {
				return c, &proto.Error{Kind: proto.KindOf(err), Op: "change chain", Subject: command.Subject(c), Err: err}
			}
		}
	}
	result, err := m.cfg.Store.Propose(&state.SetChain{Chunk: c.ID, From: c.Version, To: to, Chain: chain})
	if err != nil {
		return c, &proto.Error{Kind: proto.KindOf(err), Op: "change chain", Subject: command.Subject(c), Err: err}
	}
	next, level := result.Chunks[0], slog.LevelInfo
	if why == Repair || why == Move || why == Convert || why == Trim {
		level = slog.LevelDebug
	}
	m.cfg.Log.Log(context.Background(), level, "chain changed",
		"chunk", c.ID, "version", next.Version, "from", c.Chain, "to", chain, "why", string(why))
	return next, nil
}

// reload returns the chunk as the log has it now.
func (m *Manager) reload(c state.Chunk) (state.Chunk, error) {
	now, ok := m.cfg.Store.Chunk(c.ID)
	if !ok {
		return c, proto.E(proto.NotFound, "", command.Subject(c), "the chunk has been freed")
	}
	return now, nil
}

// detach runs work in the background and waits for it until ctx ends; then it fails with busy. The
// work continues, because a long copy would otherwise restart with every retry of the client.
func (m *Manager) detach(ctx context.Context, busy error, work func(context.Context) error) error {
	finished := make(chan error, 1)
	m.cfg.Tasks.Go(func(term context.Context) { finished <- work(term) })
	select {
	case err := <-finished:
		return err
	case <-ctx.Done():
		return busy
	}
}

func unavailable(detail string) error { return proto.E(proto.Unavailable, "", "", detail) }
