package gc

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	deleteEvery     = 200 * time.Millisecond
	maxSurplus      = 1 << 12 // strays examined in a round
	parallelSurplus = 32
)

// Sessions tells which files are open.
type Sessions interface {
	// IsOpen is called inside Store.Read.
	IsOpen(proto.InodeID) bool
	// GraceOver reports whether every session of earlier terms has resumed or ended.
	GraceOver() bool
	// AbsentMayHold reports whether one of the others may hold an inode. It is called inside Store.Read.
	AbsentMayHold(footprint.Hold, proto.InodeID) bool
}

// Config holds the dependencies and settings of a Collector. All fields are required.
type Config struct {
	Store      *store.Store
	Nodes      *registry.Registry
	Commands   *command.Sender
	Locks      *chunklock.Table
	Sessions   Sessions
	Log        *slog.Logger
	Done       <-chan struct{} // closed when the term ends
	InSafeMode func() bool
	Confirmed  func() bool // whether the master's directory is known to be the newest
	// UpdateCapacity is called when chunkservers have reported their space after a flush.
	UpdateCapacity func() registry.Capacity

	SurplusEvery time.Duration // between searches for surplus replicas
}

// Collector deletes replicas.
type Collector struct {
	cfg     Config
	queue   *deleteQueue
	lost    *lostChunks
	deleted atomic.Uint64
	foreign atomic.Uint64 // reports of chunks that were never issued

	measured  measurement
	yielding  yielding
	forQuota  chan struct{}   // held while the trash gives way to a total
	forMemory chan memoryScan // has its one value unless the trash is giving way to the limit on memory
	reapNow   chan []proto.InodeID
}

// New returns a Collector that deletes nothing until Run is called.
func New(cfg Config) *Collector {
	records, _ := cfg.Store.Records()
	g := &Collector{
		cfg: cfg, queue: newDeleteQueue(), lost: loadLost(records), forQuota: make(chan struct{}, 1),
		forMemory: make(chan memoryScan, 1), reapNow: make(chan []proto.InodeID, 1),
	}
	g.forMemory <- memoryScan{}
	return g
}

// AwaitsOrphans delivers a value when a request is waiting for the Reaper. It lists the orphans that
// may be freed however young they are.
func (g *Collector) AwaitsOrphans() <-chan []proto.InodeID { return g.reapNow }

// Run deletes replicas until ctx ends.
func (g *Collector) Run(ctx context.Context) {
	var surplus sync.WaitGroup
	defer surplus.Wait()
	surplus.Go(func() {
		syncx.Every(ctx, g.cfg.SurplusEvery, nil, func() {
			for ctx.Err() == nil && g.surplusRound(ctx) >= maxSurplus/4 {
			}
		})
	})
	syncx.Every(ctx, deleteEvery, g.queue.wake, func() {
		g.saveLost()
		if f := g.queue.takeFlush(); f != nil {
			f.complete = g.flush(ctx, f.unlink)
			close(f.done)
		} else {
			g.deleteRound(ctx)
		}
	})
}

// Pending returns the number of deletions that are queued for connected chunkservers. The others
// may never return.
func (g *Collector) Pending() (count uint64) {
	for _, node := range g.queue.nodes() {
		if g.cfg.Nodes.Connected(node) {
			count += g.queue.lenOf(node)
		}
	}
	return count
}

// Deleted counts the replicas of freed chunks that chunkservers have been told to delete.
func (g *Collector) Deleted() uint64 { return g.deleted.Load() }

// Freed takes freed chunks out of the registry and queues their replicas. It runs inside Apply.
func (g *Collector) Freed(chunks []state.Chunk) {
	for _, c := range chunks {
		for _, node := range g.cfg.Nodes.Freed(c) {
			g.queue.add(node, c.ID, c.Version)
		}
	}
}

// Orphaned handles reported replicas whose chunks are not live. Those of freed chunks are queued,
// unless their disk has failed. Those of chunks that were never issued stay, because this log may
// be the outdated party.
func (g *Collector) Orphaned(replicas []registry.Stray) {
	for _, s := range replicas {
		switch g.cfg.Store.Fate(s.Chunk) {
		case state.Freed:
			if !s.Replica.Failing {
				g.queue.add(s.Node, s.Chunk, s.Replica.Version)
			}
		case state.NeverIssued:
			g.cfg.Log.Error("keeping a replica of a chunk that this master never issued",
				"chunk", s.Chunk, "version", s.Replica.Version, "node", s.Node, "seen", g.foreign.Add(1))
		}
	}
}

// deleteRound sends one batch to each connected chunkserver.
func (g *Collector) deleteRound(ctx context.Context) {
	if g.queue.len() == 0 || g.cfg.InSafeMode() || !g.cfg.Confirmed() {
		return
	}
	var group sync.WaitGroup
	for _, node := range g.queue.nodes() {
		if g.cfg.Nodes.Connected(node) {
			group.Go(func() { g.deleteBatch(ctx, node) })
		}
	}
	group.Wait()
}

func (g *Collector) deleteBatch(ctx context.Context, node proto.NodeID) {
	batch := &pb.DeleteFreed{}
	for chunk, version := range g.queue.take(node) {
		if g.cfg.Store.Fate(chunk) == state.Freed { // a second check, because deletion is final
			batch.Chunks, batch.Versions = append(batch.Chunks, uint64(chunk)), append(batch.Versions, uint64(version))
		}
	}
	if len(batch.Chunks) == 0 {
		return
	}
	batch.Lost = g.lost.among(batch.Chunks)
	g.deleted.Add(uint64(len(batch.Chunks)))
	if err := g.cfg.Commands.DeleteFreed(ctx, node, batch); err != nil {
		g.cfg.Log.Debug("deleting freed replicas failed; retrying after the next block report",
			"count", len(batch.Chunks), "node", node, "error", err)
	}
}

// surplusRound deletes the replicas that repairs, moves and returning chunkservers leave behind.
// It returns how many are gone.
func (g *Collector) surplusRound(ctx context.Context) int64 {
	if g.cfg.InSafeMode() {
		return 0
	}
	var c state.Chunk
	surplus := g.cfg.Nodes.SampleStrays(maxSurplus)
	g.cfg.Store.Read(func(st *state.State) {
		surplus = slices.DeleteFunc(surplus, func(s registry.Stray) bool {
			return !st.ChunkInto(s.Chunk, &c) || s.Replica.Failing || s.Replica.Version > c.Version || slices.Contains(c.Chain, s.Node)
		})
	})
	var gone atomic.Int64
	syncx.Each(surplus, parallelSurplus, func(_ int, s registry.Stray) {
		if ctx.Err() == nil && g.DeleteSurplus(ctx, s) && g.cfg.Nodes.Holds(s.Node, state.Chunk{ID: s.Chunk}).Version == 0 {
			gone.Add(1)
		}
	})
	return gone.Load()
}

// DeleteSurplus deletes a replica outside its chunk's chain, unless it may still be needed. The
// replica must not be newer than the log.
func (g *Collector) DeleteSurplus(ctx context.Context, s registry.Stray) (deleted bool) {
	unlock, ok := g.cfg.Locks.TryLock(s.Chunk)
	if !ok {
		return false
	}
	defer unlock()
	c, live := g.cfg.Store.Chunk(s.Chunk)
	if !live || slices.Contains(c.Chain, s.Node) || !health.Superseded(s.Replica, c, g.cfg.Nodes.Complete(c)) {
		return false
	}
	// A draining disk cannot wait for a chunk that is written without pause.
	if drained := s.Replica.Slow && c.Committed && s.Replica.Version < c.Version; !drained && g.cfg.Nodes.Recent(c.ID) {
		return false
	}
	if err := g.cfg.Commands.Delete(ctx, s.Node, c.ID, s.Replica.Version, "not in the chain"); err != nil {
		g.cfg.Log.Warn("deleting a surplus replica failed", "chunk", c.ID, "node", s.Node, "error", err)
		return false
	}
	g.cfg.Log.Debug("surplus replica deleted", "chunk", c.ID, "node", s.Node, "version", s.Replica.Version)
	return true
}
