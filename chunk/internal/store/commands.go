package store

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The master's commands on single replicas. Package chunk documents their contracts and errors, on
// the methods of its Store.

// SetVersion durably raises a clean replica's version (L3).
func (s *Store) SetVersion(id proto.ChunkID, v proto.Version, create bool) error {
	if err := s.maySetVersion(id); err != nil {
		return err
	}
	return s.replicas.SetVersion(id, v, create)
}

// MakeAuthoritative is SetVersion for a replica that may be unclean, which it makes clean.
func (s *Store) MakeAuthoritative(id proto.ChunkID, v proto.Version) error {
	if err := s.maySetVersion(id); err != nil {
		return err
	}
	return s.replicas.MakeAuthoritative(id, v)
}

// AdoptUnclean is SetVersion that leaves the replica unclean, or makes it so.
func (s *Store) AdoptUnclean(id proto.ChunkID, v proto.Version) error {
	if err := s.maySetVersion(id); err != nil {
		return err
	}
	return s.replicas.AdoptUnclean(id, v)
}

func (s *Store) maySetVersion(id proto.ChunkID) error {
	if s.identity.Membership() == nil {
		return proto.E(proto.Unavailable, "set version", fmt.Sprintf("chunk %v", id), "this chunkserver has not joined a cluster yet")
	}
	return nil
}

// Delete removes a replica of at most version v, unless the master's epoch is superseded (G10).
func (s *Store) Delete(id proto.ChunkID, v proto.Version, epoch proto.Epoch) error {
	if err := s.identity.AcceptEpoch(epoch); err != nil {
		return err
	}
	return s.replicas.Delete(id, v)
}

// SetAside is Delete, except that the replica goes to the quarantine.
func (s *Store) SetAside(id proto.ChunkID, v proto.Version, epoch proto.Epoch, from *pb.DeleteFreed_Origin) error {
	if err := s.identity.AcceptEpoch(epoch); err != nil {
		return err
	}
	return s.replicas.SetAside(id, v, from)
}

// Copy durably creates a replica of version v from what read returns.
func (s *Store) Copy(ctx context.Context, id proto.ChunkID, v proto.Version, read replica.ReadFunc) error {
	if err := s.mayCopy(id, v); err != nil {
		return err
	}
	return s.replicas.Copy(ctx, id, v, read)
}

// Resync durably makes the replica equal to a source of version v.
func (s *Store) Resync(ctx context.Context, id proto.ChunkID, v proto.Version, from replica.Source) error {
	if err := s.mayCopy(id, v); err != nil {
		return err
	}
	return s.replicas.Resync(ctx, id, v, from)
}

func (s *Store) mayCopy(id proto.ChunkID, v proto.Version) error {
	if s.identity.Membership() == nil || v == 0 {
		return proto.E(proto.Unavailable, "copy", fmt.Sprintf("chunk %v version %d", id, v), "this chunkserver has not joined a cluster yet")
	}
	return nil
}

// Repair replaces a replica's damaged blocks with matching ones from others.
func (s *Store) Repair(ctx context.Context, id proto.ChunkID, v proto.Version, others []replica.Source) error {
	r, err := s.byID("repair", id)
	if err != nil {
		return err
	}
	return r.Repair(ctx, v, others)
}

// SyncWritten makes all writes so far durable, except on disks that have failed or hang.
func (s *Store) SyncWritten() error { return s.replicas.SyncWritten() }

// Verify checks every block of a replica now.
func (s *Store) Verify(ctx context.Context, id proto.ChunkID) error {
	r, err := s.byID("verify", id)
	if err != nil {
		return err
	}
	return r.VerifyNow(ctx)
}
