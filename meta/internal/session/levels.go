package session

import "github.com/distrifs/distrifs/proto"

// Supports reports whether a session has stated that it supports a feature level. A nil session
// has stated nothing, and is not held to be old.
func (t *Table) Supports(s *Session, level proto.FeatureLevel) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return s == nil || proto.LevelRangeOf(s.levels).Max >= level
}

// Predates reports whether a session is known not to support a feature level.
func (t *Table) Predates(id proto.SessionID, level proto.FeatureLevel) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	s := t.byID[id]
	return s != nil && s.predates(level)
}

// AnyPredates reports whether some session is known not to support a feature level.
func (t *Table) AnyPredates(level proto.FeatureLevel) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, s := range t.byID {
		if s.predates(level) {
			return true
		}
	}
	return false
}

// predates needs Table.mu.
func (s *Session) predates(level proto.FeatureLevel) bool {
	return s.levels != nil && proto.LevelRangeOf(s.levels).Max < level
}
