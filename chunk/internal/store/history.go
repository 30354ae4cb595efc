package store

import (
	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/proto"
)

// ExchangeHistory is replica.Set.ExchangeHistory for the data plane.
func (s *Store) ExchangeHistory(chunk uuid.UUID, v proto.Version, add changes.History) (changes.History, error) {
	id, err := s.identity.ChunkID("read history", chunk)
	if err != nil {
		return changes.History{}, err
	}
	return s.replicas.ExchangeHistory(id, v, add)
}
