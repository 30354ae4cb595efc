package store

import (
	"context"

	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

// reservingAtOnce is how many chunks the master has reserved side by side for two files.
const reservingAtOnce = 64

// Reserve is replica.Set.Reserve, which keeps writes to some blocks from failing for space. The next
// heartbeat shows the space as taken.
func (s *Store) Reserve(id proto.ChunkID, v proto.Version, blocks blockset.Set, create, sync bool) error {
	if err := s.maySetVersion(id); err != nil {
		return err
	}
	s.eachWorking(func(vol *replica.Volume) { // df counts the files that wait to be unlinked as free
		vol.MakeRoom(reservingAtOnce * uint64(s.identity.Layout()))
	})
	defer s.refreshHealthy()
	return s.replicas.Reserve(id, v, blocks, create, sync)
}

// Release ends the reservation of blocks, and returns that of the others.
func (s *Store) Release(id proto.ChunkID, blocks blockset.Set) (blockset.Set, error) {
	if len(blocks) > 0 {
		defer s.refreshHealthy()
	}
	return s.replicas.Release(id, blocks)
}

// Trim frees what a replica of version v stores or reserves beyond a length.
func (s *Store) Trim(id proto.ChunkID, v proto.Version, length uint64) error {
	defer s.refreshHealthy()
	return s.replicas.Trim(id, v, length)
}

func (s *Store) refreshHealthy() { s.eachWorking(func(vol *replica.Volume) { vol.Refresh() }) }

// CopyFrom is Copy that also takes over the source's reservation.
func (s *Store) CopyFrom(ctx context.Context, id proto.ChunkID, v proto.Version, from replica.Source) error {
	if err := s.mayCopy(id, v); err != nil {
		return err
	}
	return s.replicas.CopyFrom(ctx, id, v, from)
}
