package coding

import (
	"maps"
	"sync"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// maxTracked bounds idleTimes. Further chunks wait until their whole file is idle.
const maxTracked = 1 << 20

// idleTimes records since when scans have seen no commit of a chunk. It is needed only for chunks
// whose file has changed recently, and for those that were reflinked.
type idleTimes struct {
	mu     sync.Mutex
	chunks map[proto.ChunkID]sighting
}

type sighting struct {
	first  time.Time
	recent bool // since the last sweep
}

// observe returns for how long a chunk has been idle at least.
func (t *idleTimes) observe(id proto.ChunkID, now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, known := t.chunks[id]
	if !known {
		s.first = now
	}
	if t.chunks == nil {
		t.chunks = map[proto.ChunkID]sighting{}
	}
	if known || len(t.chunks) < maxTracked {
		t.chunks[id] = sighting{s.first, true}
	}
	return now.Sub(s.first)
}

func (t *idleTimes) forget(ids []proto.ChunkID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range ids {
		delete(t.chunks, id)
	}
}

// sweep forgets the chunks that were not observed since its last call.
func (t *idleTimes) sweep() {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.chunks, func(_ proto.ChunkID, s sighting) bool { return !s.recent })
	for id, s := range t.chunks {
		t.chunks[id] = sighting{first: s.first}
	}
	if len(t.chunks) == 0 {
		t.chunks = nil // an emptied map keeps its memory
	}
}

// isIdle is IsIdle for a chunk that wants shards. Its file must have a name or be in the trash,
// and no writer that cannot be made to commit.
func (m *Manager) isIdle(st *state.State, c state.Chunk) bool {
	if c.References == 0 {
		attr, _ := st.Attr(c.Inode)
		_, trashed := state.TrashOf(st).Kept(c.Inode)
		if _, unleased := m.cfg.Sessions.Writers(c.Inode); unleased || attr.Nlink == 0 && !trashed {
			return false
		}
	}
	return m.IsIdle(st, c)
}

// IsIdle reports whether a chunk has been left alone for as long as its policy says. Call it inside
// Store.Read, whenever a scan examines the chunk.
func (m *Manager) IsIdle(st *state.State, c state.Chunk) bool {
	now, required := m.cfg.Now(), c.Policy.After
	if c.References > 0 {
		return c.Sealed || m.idle.observe(c.ID, now) >= required
	}
	attr, _ := st.Attr(c.Inode)
	if ctime, trashed := state.TrashOf(st).Kept(c.Inode); trashed {
		attr.Ctime = ctime
	}
	changed := time.Unix(attr.Ctime.Sec, int64(attr.Ctime.Nsec))
	idleFor := func(d time.Duration) bool { return now.Sub(changed) >= d || m.idle.observe(c.ID, now) >= d }
	if !idleFor(required) {
		return false
	}
	if open, _ := m.cfg.Sessions.Writers(c.Inode); open && !idleFor(m.cfg.OpenIdle) {
		m.cfg.EndKeptOpen(c.Inode)
		return false
	}
	return true
}
