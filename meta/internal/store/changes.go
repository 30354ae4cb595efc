package store

import (
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// Stamp is state.Changes.Stamp.
func (s *Store) Stamp() (stamp changes.Stamp) {
	s.Read(func(st *state.State) { stamp = state.ChangesOf(st).Stamp() })
	return stamp
}

// Reflinked is State.Reflinked.
func (s *Store) Reflinked(id proto.ChunkID) (reflinked bool) {
	s.Read(func(st *state.State) { reflinked = st.Reflinked(id) })
	return reflinked
}
