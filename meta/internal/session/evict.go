package session

import "github.com/distrifs/distrifs/proto"

// ClientOf names a live session. It does not count as hearing from it.
func (t *Table) ClientOf(id proto.SessionID) (name string, live bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if s := t.byID[id]; s != nil {
		return s.Client, true
	}
	return "", false
}

// Evict marks a live session as one that an operator wants ended, and returns it or nil.
func (t *Table) Evict(id proto.SessionID) *Session {
	t.mu.RLock()
	defer t.mu.RUnlock()
	s := t.byID[id]
	if s != nil {
		s.evicted.Store(true)
	}
	return s
}

// Evicted reports whether the session must be neither renewed nor resumed, so that it runs out.
func (s *Session) Evicted() bool { return s.evicted.Load() }

// Evicted lists the marked sessions.
func (t *Table) Evicted() []*Session {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.matching((*Session).Evicted)
}
