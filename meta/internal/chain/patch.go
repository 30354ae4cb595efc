package chain

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// Patch is block-level repair for a chunk whose replicas are all corrupt or torn. It survives if
// each block is intact somewhere. A dropped replica of an older version helps only against damage
// of a few bytes, because the rest of the block must show that it missed no write. The members try
// in turn to fetch blocks that match their own checksums; ordinary repair then copies the result.
// Nothing is logged, because contents and version stay. The caller holds the chunk's lock.
func (m *Manager) Patch(ctx context.Context, c state.Chunk, members []proto.NodeID) {
	holders := m.cfg.Nodes.StraysOf(c.ID)
	torn, patched := m.Health(c).Torn(), false
	if h, err := m.mendTorn(ctx, c); len(torn) > 0 && err == nil && h.WillServe() {
		members, patched = nil, true
	}
	for _, node := range health.Without(members, torn...) {
		if err := m.cfg.Commands.Patch(ctx, node, c, holders); err != nil {
			m.cfg.Log.WarnContext(m.patchFailure(c),
				"block-level repair failed", "chunk", c.ID, "version", c.Version, "node", node, "error", err)
			continue
		}
		m.cfg.Nodes.Acquit(c, node)
		m.cfg.Log.WarnContext(event.Says("chunk {chunk} is whole again on {node}"),
			"all replicas were corrupt in different blocks: rebuilt one from the others",
			"chunk", c.ID, "version", m.cfg.Nodes.Holds(node, c).Version, "node", node)
		patched = true
		break
	}
	m.patches.Record(c.ID, patched, m.cfg.Now())
	syncx.Notify(m.cfg.RepairWake)
}

// patchFailure words the event of a failed Patch. A chunk that was never synced gets none: a power
// cut leaves many such, and one event lists their files. Nor does one that another member may still
// supply.
func (m *Manager) patchFailure(c state.Chunk) context.Context {
	var live, neverSynced bool
	m.cfg.Store.Read(func(st *state.State) {
		_, live = st.Chunk(c.ID)
		neverSynced = seemsNeverSynced(state.UnsyncedOf(st), c)
	})
	if !live || neverSynced || !m.Health(c).Hopeless() {
		return event.None()
	}
	return event.Rationed(m.patchEvents, "{node} keeps a damaged replica of chunk {chunk}")
}

// seemsNeverSynced searches all unsynced files for a reflinked chunk, which belongs to no file. If
// there are too many, it assumes so; health reports a true loss anyway.
func seemsNeverSynced(unsynced state.Unsynced, c state.Chunk) bool {
	const maxSearched = 4096 // chunks
	files := []proto.InodeID{c.Inode}
	if c.References > 0 {
		if unsynced.Count() > maxSearched {
			return true
		}
		files = unsynced.Inodes()
	}
	return slices.ContainsFunc(files, func(ino proto.InodeID) bool {
		f, _ := unsynced.File(ino)
		return slices.ContainsFunc(f.Chunks, func(u state.UnsyncedChunk) bool { return u.Chunk == c.ID && u.NeverSynced })
	})
}

// PatchDue reports whether Patch should be tried now. It is retried after a failure, because a
// chunkserver may return with the missing blocks.
func (m *Manager) PatchDue(id proto.ChunkID) bool { return m.patches.Due(id, m.cfg.Now()) }

// isLost reports whether a chunk is hopeless and Patch cannot save it either.
func (m *Manager) isLost(h health.Chain) bool {
	return h.Hopeless() && (!h.Chunk.Committed || len(h.Patchable()) == 0 || m.patches.failed(h.Chunk.ID))
}

// IsLost reports whether a chain has nothing left to resync or repair from.
func (m *Manager) IsLost(h health.Chain) bool { return m.isLost(h) }

var retryPolicy = backoff.Policy{Min: time.Second, Max: time.Minute}

// maxBackoffs bounds a Backoffs table. Further chunks are retried without delay.
const maxBackoffs = 1 << 16

// Backoffs delays the next attempt for chunks on which background work has failed. The zero value
// is ready for use.
type Backoffs struct {
	mu     sync.Mutex
	chunks map[proto.ChunkID]attempts
}

type attempts struct {
	last     time.Time
	failures int
}

// Due reports whether a chunk may be tried now.
func (b *Backoffs) Due(id proto.ChunkID, now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	a, failed := b.chunks[id]
	return !failed || now.Sub(a.last) >= retryPolicy.Delay(a.failures-1)
}

// Record notes the outcome of an attempt.
func (b *Backoffs) Record(id proto.ChunkID, succeeded bool, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.chunks, func(_ proto.ChunkID, a attempts) bool { return now.Sub(a.last) > 2*retryPolicy.Max })
	failures := b.chunks[id].failures
	delete(b.chunks, id)
	if b.chunks == nil {
		b.chunks = map[proto.ChunkID]attempts{}
	}
	if !succeeded && len(b.chunks) < maxBackoffs {
		b.chunks[id] = attempts{now, failures + 1}
	}
}

func (b *Backoffs) failed(id proto.ChunkID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, failed := b.chunks[id]
	return failed
}
