package chain

import (
	"slices"
	"sync"

	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
)

// writers records the sessions that uncommitted chunks were assigned to. What a dead writer left in
// such a chunk must never become part of the file, so the next writer gets another chunk. Writers
// of an earlier term are unknown until they resume.
type writers struct {
	mu sync.Mutex
	of map[proto.ChunkID]assignment
}

type assignment struct {
	sessions []proto.SessionID
	arrivals uint64 // Registry.Arrivals at the time; 0 for an earlier term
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

// get returns a list that stays valid, because add only appends.
func (w *writers) get(chunk proto.ChunkID) []proto.SessionID {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.of[chunk].sessions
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
func (m *Manager) HasWriter(chunk proto.ChunkID) bool { return len(m.writers.get(chunk)) > 0 }

// Abandoned reports whether an uncommitted chunk belongs only to sessions that have ended.
func (m *Manager) Abandoned(chunk proto.ChunkID) bool {
	if sessions := m.writers.get(chunk); len(sessions) > 0 {
		return !slices.ContainsFunc(sessions, m.cfg.Sessions.IsLive)
	}
	return m.fencing.suspectsAll() && m.cfg.Sessions.GraceOver()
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
	switch c := c.(type) {
	case *state.Make, *state.MakeUnnamed, *state.Reserve, *state.AssignChunks:
		arrivals := nodes.Arrivals()
		for _, chunk := range r.Chunks {
			if !chunk.Committed {
				m.writers.add(chunk.ID, state.SessionOf(c), arrivals)
			}
		}
	case *state.TakeClone:
		m.writers.remove(c.Clone)
		nodes.Touch(c.Clone)
	case *state.SetChain, *state.CommitShards, *state.Unseal:
		nodes.Changed(before[0], r.Chunks[0])
	case *state.Commit:
		for _, chunk := range before {
			arrivals := m.writers.remove(chunk.ID)
			if !chunk.Committed && chunk.Version == health.FirstVersion {
				nodes.Committed(chunk, arrivals)
			} else { // members of a changed chain have confirmed their replicas themselves
				nodes.Touch(chunk.ID)
			}
		}
	}
}
