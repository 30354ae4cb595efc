package chain

import (
	"slices"
	"sync"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// writers records the sessions that uncommitted chunks were assigned to. What a dead writer left in
// such a chunk must never become part of the file, so the next writer gets another chunk. Writers
// of an earlier term are unknown until they resume.
//
// Only a live writer knows whether it has data in the same chunk. So it is made to report the chain
// as failed, and the chunk is then dropped if it has none, and otherwise fenced. If that writer had
// the location already, the chunk is fenced when it is committed.
type writers struct {
	mu sync.Mutex
	of map[proto.ChunkID]assignment
}

type assignment struct {
	sessions []proto.SessionID
	arrivals uint64            // Registry.Arrivals at the time; 0 for an earlier term
	renewed  bool              // the version was raised in this term
	fenced   []proto.SessionID // the sessions that were dead by then
}

func (w *writers) add(chunk proto.ChunkID, session proto.SessionID, arrivals uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a, known := w.of[chunk]
	if !known {
		a.arrivals = arrivals
	}
	if !slices.Contains(a.sessions, session) {
		a.sessions = append(a.sessions, session)
	}
	w.of[chunk] = a
}

// get returns a copy that stays valid, because no element of a list is ever changed.
func (w *writers) get(chunk proto.ChunkID) assignment {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.of[chunk]
}

// renew records a new version, which has fenced these dead sessions.
func (w *writers) renew(chunk proto.ChunkID, dead []proto.SessionID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a := w.of[chunk]
	a.renewed, a.fenced = true, dead
	w.of[chunk] = a
}

func (w *writers) remove(chunk proto.ChunkID) (arrivals uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	arrivals = w.of[chunk].arrivals
	delete(w.of, chunk)
	return arrivals
}

// AddWriter records that a session writes an existing uncommitted chunk. Call it inside
// Store.Read, so that the chunk is not committed or freed meanwhile.
func (m *Manager) AddWriter(chunk proto.ChunkID, session proto.SessionID) {
	m.writers.add(chunk, session, 0)
}

// HasWriter reports whether any writer of an uncommitted chunk is known, alive or not.
func (m *Manager) HasWriter(chunk proto.ChunkID) bool { return len(m.writers.get(chunk).sessions) > 0 }

// Abandoned reports whether an uncommitted chunk belongs only to sessions that have ended.
func (m *Manager) Abandoned(c state.Chunk) bool {
	if sessions := m.writers.get(c.ID).sessions; len(sessions) > 0 {
		return !slices.ContainsFunc(sessions, m.cfg.Sessions.IsLive)
	}
	return m.fencing.suspectsAll() && m.writersKnown(c)
}

// writersKnown reports whether no absent session may be writing to a chunk.
func (m *Manager) writersKnown(c state.Chunk) bool {
	return !m.cfg.Sessions.AbsentMayHold(footprint.Written, c.Inode)
}

// hasUnfencedWriter reports whether a session that has ended may still write to an uncommitted chunk.
func (m *Manager) hasUnfencedWriter(chunk proto.ChunkID) bool {
	a := m.writers.get(chunk)
	if a.arrivals == 0 && !a.renewed && m.fencing.suspectsAll() {
		return true
	}
	return slices.ContainsFunc(a.sessions, func(s proto.SessionID) bool {
		return !m.cfg.Sessions.IsLive(s) && !slices.Contains(a.fenced, s)
	})
}

// holdsOnlyDeadWrites reports whether an uncommitted chunk should be dropped, given that the writer
// who reports it has no data in it.
func (m *Manager) holdsOnlyDeadWrites(c state.Chunk) bool {
	return m.hasUnfencedWriter(c.ID) && m.othersHaveNoData(c)
}

// othersHaveNoData reports whether no live writer but the one who reports an uncommitted chunk can
// have data in it. Other writers with leases committed theirs when it got its own.
func (m *Manager) othersHaveNoData(c state.Chunk) bool {
	mayHaveData := func(s proto.SessionID) bool { return m.cfg.Sessions.IsLive(s) && !m.cfg.Sessions.UsesLeases(s) }
	return m.writersKnown(c) && !slices.ContainsFunc(m.writers.get(c.ID).sessions, mayHaveData)
}

// TouchAt marks the chunk at an offset of a file as recently written, so that repair and rebalancing
// spare its writer.
func (m *Manager) TouchAt(ino proto.InodeID, offset uint64) {
	m.cfg.Store.Read(func(st *state.State) {
		st.FileChunks(ino, offset/m.chunkSize, 1, func(c state.Chunk) bool {
			m.cfg.Nodes.Touch(c.ID)
			return false
		})
	})
}

// Applied keeps the writers and the registry in step with the log. It must run inside Apply, so
// that no reader sees a chain without its replicas. before is as for a store.Observer.
func (m *Manager) Applied(c state.Command, before []state.Chunk, r *state.Result) {
	for _, chunk := range r.Freed {
		m.writers.remove(chunk.ID)
	}
	if r.Kind != proto.OK {
		return
	}
	nodes := m.cfg.Nodes
	switch effects := state.EffectsOf(c); {
	case effects.AssignsChunks:
		arrivals := nodes.Arrivals()
		for _, chunk := range r.Chunks {
			if !chunk.Committed {
				m.writers.add(chunk.ID, state.SessionOf(c), arrivals)
			}
		}
	case effects.TakesClone != 0:
		m.writers.remove(effects.TakesClone)
		nodes.Touch(effects.TakesClone)
	case effects.Rechains != 0:
		nodes.Changed(before[0], r.Chunks[0])
		if !r.Chunks[0].Committed {
			id := r.Chunks[0].ID
			m.writers.renew(id, slices.DeleteFunc(slices.Clone(m.writers.get(id).sessions), m.cfg.Sessions.IsLive))
		}
	case effects.Commit != nil:
		for _, chunk := range before {
			if !chunk.Committed && m.hasUnfencedWriter(chunk.ID) {
				m.fencing.add(effects.Commit.Inode, []proto.ChunkID{chunk.ID})
			}
			arrivals := m.writers.remove(chunk.ID)
			if !chunk.Committed && chunk.Version == health.FirstVersion {
				nodes.Committed(chunk, arrivals)
			} else { // members of a changed chain have confirmed their replicas themselves
				nodes.Touch(chunk.ID)
			}
		}
	}
}
