package store

import (
	"cmp"
	"fmt"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
)

// The data plane's requests. Package chunk documents their contracts and errors, on the methods of
// its Store.

// Read fills dst with verified bytes from off, and sums with their checksums.
func (s *Store) Read(chunk uuid.UUID, v proto.Version, off uint64, dst []byte, sums []uint32) (n int, err error) {
	s.load.begin()
	defer s.load.end()
	if pieces := chunkfile.CountParts(off, len(dst)); len(sums) < pieces {
		return 0, proto.E(proto.Invalid, "read", chunk.String(), fmt.Sprintf("buffer for %d checksums, but %d are needed", len(sums), pieces))
	}
	r, err := s.lookup("read", chunk)
	if err != nil {
		return 0, err
	}
	return r.Read(v, off, dst, sums)
}

// Extent finds the first extent of data within n bytes from off.
func (s *Store) Extent(chunk uuid.UUID, v proto.Version, off, n uint64) (start, end uint64, err error) {
	s.load.begin()
	defer s.load.end()
	r, err := s.lookup("extent", chunk)
	if err != nil {
		return 0, 0, err
	}
	return r.Extent(v, off, n)
}

// Sums returns the replica's length, and appends the checksums of n bytes from off to dst.
func (s *Store) Sums(chunk uuid.UUID, v proto.Version, off, n uint64, dst []uint32) (length uint64, sums []uint32, err error) {
	s.load.begin()
	defer s.load.end()
	r, err := s.lookup("sums", chunk)
	if err != nil {
		return 0, nil, err
	}
	return r.Sums(v, off, n, dst)
}

// ShortCircuit opens a chunk's file for a reader on this host.
func (s *Store) ShortCircuit(chunk uuid.UUID, v proto.Version) (loan.File, loan.Geometry, error) {
	r, err := s.lookup("short-circuit read", chunk)
	if err != nil {
		return nil, loan.Geometry{}, err
	}
	return r.ShortCircuit(v)
}

// Write puts data at off. With create, an absent replica is created at version v. The write enters
// the replica's history at the given time, or now if that is 0.
func (s *Store) Write(chunk uuid.UUID, v proto.Version, at changes.Stamp, off uint64, data []byte, sums []uint32, create bool) error {
	if pieces := chunkfile.CountParts(off, len(data)); len(sums) < pieces {
		return proto.E(proto.Invalid, "write", chunk.String(), fmt.Sprintf("got %d checksums, expected %d", len(sums), pieces))
	}
	s.load.begin()
	defer s.load.end()
	id, err := s.identity.ChunkID("write", chunk)
	if err != nil {
		return err
	}
	return s.replicas.Write(id, v, cmp.Or(at, s.identity.Clock().Now()), off, data, sums, create)
}

// Zero writes n bytes of zeros.
func (s *Store) Zero(chunk uuid.UUID, v proto.Version, at changes.Stamp, off, n uint64, create bool) error {
	s.load.begin()
	defer s.load.end()
	id, err := s.identity.ChunkID("zero", chunk)
	if err != nil {
		return err
	}
	return s.replicas.Zero(id, v, cmp.Or(at, s.identity.Clock().Now()), off, n, create)
}

// Sync makes all earlier writes to the replica durable.
func (s *Store) Sync(chunk uuid.UUID, v proto.Version) error {
	s.load.begin()
	defer s.load.end()
	r, err := s.lookup("sync", chunk)
	if err != nil {
		return err
	}
	return r.Sync(v)
}

// NoteBroken records that a write at version v was applied here and failed elsewhere in the chain.
func (s *Store) NoteBroken(chunk uuid.UUID, v proto.Version) {
	id, err := s.identity.ChunkID("note", chunk)
	if r := s.replicas.Find(id); err == nil && r != nil {
		r.NoteBroken(v)
	}
}
