package chunk

import (
	"github.com/google/uuid"

	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
)

// openShortCircuit opens a chunk's file for a short-circuit read, if the lease is valid.
func (s *Server) openShortCircuit(chunk uuid.UUID, v proto.Version) (loan.File, loan.Geometry, error) {
	file, g, err := s.store.ShortCircuit(chunk, v)
	if err != nil {
		return nil, g, err
	}
	if err := s.lease.Check("short-circuit read", chunk); err != nil {
		file.Close()
		return nil, g, err
	}
	return file, g, nil
}

// serveShortCircuits returns a function that serves short-circuit reads until Close. Without it,
// readers on this host use the data plane like all others.
func (s *Server) serveShortCircuits(address string) func() {
	server, err := loan.Listen(address, s.openShortCircuit, s.guard, s.config.Logger)
	if err != nil {
		s.config.Logger.Warn("short-circuit reads are disabled", "error", err)
		return func() {}
	}
	return func() { server.Serve(s.ctx) }
}
