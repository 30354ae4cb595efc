package chunk

import (
	"fmt"
	"os"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
)

// Short-circuit reads: a reader on this host gets the file of a chunk, for reading only,
// if it would be served a read of that version (pipeline/loan tells what it may do with it).

// sealOffset is where UUID and version stand in the footer page.
const sealOffset = 16

// Lend opens the file of a chunk. Errors are those of Read; NotSupported where files have
// no descriptor.
func (s *Store) Lend(chunk uuid.UUID, v proto.Version) (loan.File, loan.Geometry, error) {
	var g loan.Geometry
	id, err := s.identify("short-circuit read", chunk)
	if err != nil {
		return nil, g, err
	}
	r := s.find(id)
	if r == nil {
		return nil, g, proto.E(proto.NoReplica, "short-circuit read", fmt.Sprintf("chunk %v", id), "")
	}
	exclusive, err := r.lockForRead("short-circuit read", v)
	if err != nil {
		return nil, g, err
	}
	defer r.unlock(exclusive)
	if r.stale || r.corrupt.Load() || r.broken == r.version {
		return nil, g, r.fail(proto.Unavailable, "short-circuit read", "the chunk file is not in a readable state", nil)
	}
	r.used.Store(true)
	file, err := r.openRaw(os.O_RDONLY)
	if err != nil {
		return nil, g, err
	}
	lent, ok := file.(loan.File)
	if !ok {
		return nil, g, s.cannotLend(file.Close())
	}
	l := r.layout()
	g = loan.Geometry{Capacity: int64(l), TableAt: l.tableAt(), SealAt: l.footerAt() + sealOffset, Length: r.length}
	if r.compact {
		g.TableAt, g.SealAt = compactEntryAt, compactFooterAt+sealOffset
	}
	page := (&footer{flags: r.flags, chunk: r.name(), version: r.version, length: r.length, capacity: int64(l)}).encode(make([]byte, footerUsed))
	copy(g.Seal[:], page[sealOffset:])
	return lent, g, nil
}

func (s *Store) cannotLend(cause error) error {
	return &proto.Error{Kind: proto.NotSupported, Op: "short-circuit read", Subject: "a chunk file", Detail: "this store has no file descriptors", Err: cause}
}

// lend is Lend while the chunkserver may serve.
func (s *Server) lend(chunk uuid.UUID, v proto.Version) (loan.File, loan.Geometry, error) {
	file, g, err := s.store.Lend(chunk, v)
	if err != nil {
		return nil, g, err
	}
	if err := s.lease.check("short-circuit read", chunk); err != nil {
		file.Close()
		return nil, g, err
	}
	return file, g, nil
}

// lender serves readers on this host until Close. Without it they read as all others do.
func (s *Server) lender(address string) func() {
	server, err := loan.ListenGuarded(address, s.lend, s.guard, s.config.Logger)
	if err != nil {
		s.config.Logger.Warn("short-circuit reads are disabled", "error", err)
		return func() {}
	}
	return func() { server.Serve(s.ctx) }
}
