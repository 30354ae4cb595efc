package gc

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

const (
	reapEvery  = time.Second
	reapBatch  = 512     // inodes per command
	maxOrphans = 1 << 16 // used ones examined per round
	maxPatrol  = 1 << 13 // orphans of any kind, so that reserved ones get their turn
	readBatch  = 1 << 10 // orphans or chunks examined in one Store.Read
	maxDrops   = 1 << 12 // chunks dropped per round
	maxUnused  = 1 << 20 // uncommitted chunks whose grace period is tracked

	revokeTimeout = time.Minute
	// minOrphanAge is the least time between the two rounds that see an orphan.
	minOrphanAge = 100 * time.Millisecond
	// cautiousFor is how long after a stale request even awaited orphans must have that age.
	cautiousFor = time.Second
)

// Opens is Sessions for the Reaper.
type Opens interface {
	Sessions
	// Doom returns the orphans that are still not open, and refuses further opens of them.
	Doom([]proto.InodeID) []proto.InodeID
}

// Leases takes leases away from clients.
type Leases interface {
	// RecallOrphans recalls the leases on orphans and returns those that have none. Until the next
	// call, only clients that have them open get new leases.
	RecallOrphans([]proto.InodeID) (unleased []proto.InodeID)
	// Revoke waits until no client has a lease on the inode, and grants none until release.
	Revoke(ctx context.Context, op string, ino proto.InodeID) (release func(), err error)
}

// Tombstones tells which work expired sessions may still reclaim. It is called inside Store.Read.
type Tombstones interface {
	// Retains covers the chunks of an inode. old says that their writer is unknown to this term.
	Retains(ino proto.InodeID, old bool) bool
	RetainsReserved(*state.State, proto.InodeID) bool
}

// Reaper frees the unlinked inodes that no client has open, and the uncommitted chunks of files
// that no client has open. All exported fields are required.
type Reaper struct {
	Store      *store.Store
	Nodes      *registry.Registry
	Sessions   Opens
	Leases     Leases
	Tombstones Tombstones
	HasWriter  func(proto.ChunkID) bool // whether this term knows a writer of an uncommitted chunk
	Log        *slog.Logger
	Now        func() time.Time
	Ages       func() state.Ages
	Grace      time.Duration          // how long an unused uncommitted chunk is kept
	Hurry      <-chan []proto.InodeID // requests a round, and names the orphans that a call awaits

	spared    spared
	patrol    uint32        // the slot where the next round goes on through all orphans
	visited   atomic.Uint64 // orphans and chunks
	lastStale atomic.Int64  // in Unix nanoseconds
}

// NoteStale is told of each request that came too late for its inode. The kernel then looks the
// path up again, but only once, so the file that it finds must not be freed early too.
func (r *Reaper) NoteStale() { r.lastStale.Store(r.Now().UnixNano()) }

// keptForAbsent reports whether a session that has not restated its opens in this term may need an
// orphan. Call it before IsOpen. An empty orphan may be the result of a request whose reply was
// lost, which no footprint covers.
func keptForAbsent(sessions Sessions, st *state.State, ino proto.InodeID) bool {
	if sessions.GraceOver() {
		return false
	}
	attr, _ := st.Attr(ino)
	return attr.Size == 0 || sessions.AbsentMayHold(footprint.Cached, ino)
}

// Keeps reports whether a client or the trash may still need an orphan. Call it inside Store.Read.
func (r *Reaper) Keeps(st *state.State, ino proto.InodeID) bool {
	return keptForAbsent(r.Sessions, st, ino) || r.Sessions.IsOpen(ino) || r.Tombstones.RetainsReserved(st, ino) || state.TrashOf(st).AwaitsData(ino)
}

// Run reaps until ctx ends. It drops chunks only when all sessions of earlier terms have resumed or
// ended, and not during a restore, which may yet adopt an unfinished clone.
func (r *Reaper) Run(ctx context.Context) {
	var orphans map[proto.InodeID]time.Time
	var unused map[proto.ChunkID]time.Time
	var lastDrop time.Time
	ticker := time.NewTicker(reapEvery)
	defer ticker.Stop()
	for {
		var awaited []proto.InodeID
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case awaited = <-r.Hurry:
		}
		now := r.Now()
		orphans = r.reapRound(orphans, awaited)
		due := now.Sub(lastDrop) >= r.Grace/4 // less often, because reserved inodes have such chunks
		if due && r.Sessions.GraceOver() && !r.Store.LastRestore().Pending {
			lastDrop, unused = now, r.dropRound(ctx, unused)
		}
	}
}

// reapRound frees the orphans that earlier rounds saw too or that are awaited, and returns since when
// it has seen the rest. Waiting lets an open arrive that follows a lookup. Leases are checked before
// opens, because a client reports its delegated opens before it releases a lease.
func (r *Reaper) reapRound(previous map[proto.InodeID]time.Time, awaited []proto.InodeID) map[proto.InodeID]time.Time {
	spared, end := r.spared.beginRound()
	defer end()
	var orphans []proto.InodeID
	for batch := range slices.Chunk(r.candidates(previous), readBatch) {
		r.visited.Add(uint64(len(batch)))
		r.Store.Read(func(st *state.State) {
			for _, ino := range batch {
				if state.TransientsOf(st).IsOrphan(ino) && spared[ino] == 0 && !r.Keeps(st, ino) {
					orphans = append(orphans, ino)
				}
			}
		})
	}
	now, seen := r.Now(), make(map[proto.InodeID]time.Time, len(orphans))
	for _, ino := range orphans {
		seen[ino] = cmp.Or(previous[ino], now)
	}
	if slices.Sort(awaited); now.Sub(time.Unix(0, r.lastStale.Load())) < cautiousFor {
		awaited = nil
	}
	var due []proto.InodeID
	for _, ino := range r.Leases.RecallOrphans(orphans) {
		if _, urgent := slices.BinarySearch(awaited, ino); urgent || now.Sub(seen[ino]) >= minOrphanAge {
			due = append(due, ino)
			delete(seen, ino)
		}
	}
	maps.DeleteFunc(seen, func(proto.InodeID, time.Time) bool { return len(seen) > maxPatrol+maxOrphans })
	for batch := range slices.Chunk(r.Sessions.Doom(due), reapBatch) {
		var oversized []state.TrashID
		r.Store.Read(func(st *state.State) { oversized = state.TrashOf(st).Oversized(batch) })
		if err := deleteEarly(r.Store, r.Log, &state.Reap{Inodes: batch}, oversized, "a single file exceeds its --max"); err != nil {
			r.Log.Warn("cannot free orphaned inodes", "error", err)
			break
		}
	}
	return seen
}

// candidates lists the orphans for a round, in order of slots. Every mount keeps hundreds of reserved
// inodes, which hold no data, so a round takes only some of those.
func (r *Reaper) candidates(previous map[proto.InodeID]time.Time) (list []proto.InodeID) {
	r.Store.Read(func(st *state.State) {
		list, r.patrol = state.TransientsOf(st).OrphansFrom(r.patrol, maxPatrol)
		state.TransientsOf(st).EachUsedOrphan(func(ino proto.InodeID) bool {
			list = append(list, ino)
			return len(list) < maxPatrol+maxOrphans
		})
	})
	list = slices.AppendSeq(list, maps.Keys(previous))
	slices.SortFunc(list, func(a, b proto.InodeID) int { return cmp.Or(cmp.Compare(a.Slot(), b.Slot()), cmp.Compare(a, b)) })
	return slices.Compact(list)
}

// Visited counts the orphans and chunks that the Reaper has examined.
func (r *Reaper) Visited() uint64 { return r.visited.Load() }

// dropRound drops the uncommitted chunks whose grace period is over, and returns since when the
// others have been unused.
func (r *Reaper) dropRound(ctx context.Context, since map[proto.ChunkID]time.Time) map[proto.ChunkID]time.Time {
	due, unused := graceOver(r.unusedChunks(), since, r.Now(), r.Grace)
	for _, c := range due {
		if err := r.drop(ctx, c); err != nil && proto.KindOf(err) != proto.Stale {
			r.Log.Warn("cannot drop an unused chunk", "chunk", c.ID, "error", err)
		}
	}
	return unused
}

// drop revokes the file's leases first, because a holder may have cached the chunk's location.
func (r *Reaper) drop(ctx context.Context, c state.Chunk) error {
	ctx, cancel := context.WithTimeout(ctx, revokeTimeout)
	defer cancel()
	release, err := r.Leases.Revoke(ctx, "drop a chunk of", c.Inode)
	if err != nil {
		return err
	}
	defer release()
	_, err = r.Store.Propose(&state.DropAssigned{Inode: c.Inode, Chunks: []proto.ChunkID{c.ID}})
	return err
}

// graceOver splits chunks into at most maxDrops that are due, and the others.
func graceOver(chunks []state.Chunk, since map[proto.ChunkID]time.Time, now time.Time, grace time.Duration) (due []state.Chunk, unused map[proto.ChunkID]time.Time) {
	unused = map[proto.ChunkID]time.Time{}
	for _, c := range chunks {
		first, known := since[c.ID]
		if !known {
			first = now
		}
		if now.Sub(first) >= grace && len(due) < maxDrops {
			due = append(due, c)
		} else {
			unused[c.ID] = first
		}
	}
	return due, unused
}

func (r *Reaper) unusedChunks() (chunks []state.Chunk) {
	var ids []proto.ChunkID
	r.Store.Read(func(st *state.State) { ids = state.TransientsOf(st).Uncommitted(maxUnused) })
	slices.SortFunc(ids, func(a, b proto.ChunkID) int { return cmp.Compare(a.Slot(), b.Slot()) })
	for batch := range slices.Chunk(ids, readBatch) {
		r.visited.Add(uint64(len(batch)))
		r.Store.Read(func(st *state.State) {
			for _, id := range batch {
				c, live := st.Chunk(id)
				announced, _ := st.Growing(c.Inode)
				if live && !c.Committed && id != announced.ID && !r.Sessions.IsOpen(c.Inode) && !r.retainsChunk(c) {
					chunks = append(chunks, c)
				}
			}
		})
	}
	return chunks
}

// retainsChunk reports whether an uncommitted chunk is kept for an expired session. Decommissioning
// does not wait for a client that may never return.
func (r *Reaper) retainsChunk(c state.Chunk) bool {
	return r.Tombstones.Retains(c.Inode, !r.HasWriter(c.ID)) &&
		!slices.ContainsFunc(r.Nodes.Members(c), func(m registry.Member) bool { return m.Decommissioned })
}
