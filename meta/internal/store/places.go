package store

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// EachReference is EachChunk for the places of shared chunks.
func (s *Store) EachReference(ctx context.Context, fn func(*state.State, proto.ChunkID, state.Place)) {
	for from := uint32(1); from != 0 && ctx.Err() == nil; {
		s.Read(func(st *state.State) {
			from = st.EachReference(from, ScanBatch, func(id proto.ChunkID, p state.Place) { fn(st, id, p) })
		})
	}
}

// Places finds the places of some chunks for State.UseOf. It scans the chunk table if any is shared.
func (s *Store) Places(ctx context.Context, ids []proto.ChunkID) map[proto.ChunkID][]state.Place {
	places := map[proto.ChunkID][]state.Place{}
	for _, id := range ids {
		if c, _ := s.Chunk(id); c.References > 0 {
			places[id] = nil
		}
	}
	if len(places) > 0 {
		s.EachReference(ctx, func(_ *state.State, id proto.ChunkID, p state.Place) {
			if found, wanted := places[id]; wanted {
				places[id] = append(found, p)
			}
		})
	}
	return places
}
