package chunktest

import (
	"context"
	"log/slog"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
)

// FakePeers are other chunkservers that support only whole copies.
type FakePeers struct {
	OnRead func(context.Context, pipeline.ReadRequest, []byte) (int, error)
}

func (f FakePeers) Read(ctx context.Context, r pipeline.ReadRequest, dst []byte) (int, error) {
	n, err := f.OnRead(ctx, r, dst)
	copy(r.Sums, SumsOf(0, dst[:n]))
	return n, err
}

func (f FakePeers) Sums(context.Context, uuid.UUID, proto.Version, pipeline.Hop) (uint64, []uint32, error) {
	return 0, nil, proto.E(proto.NotSupported, "sums", "", "")
}

func (f FakePeers) Hashes(context.Context, pipeline.ReadRequest, int) ([]blockhash.Hash, error) {
	return nil, proto.E(proto.NotSupported, "hashes", "", "")
}

// ShortCircuitStore opens a store on real files that serves short-circuit reads at an address.
func ShortCircuitStore(t *testing.T) (s *store.Store, dir, address string) {
	t.Helper()
	dir, address = t.TempDir(), uuid.NewString()
	s = OpenJoined(t, DirOptions(disk.OS, dir))
	ServeShortCircuits(t, s, address)
	t.Cleanup(func() { Abandon(s) })
	return s, dir, address
}

// ServeShortCircuits serves short-circuit reads of the store at an address until the test ends.
func ServeShortCircuits(t testing.TB, s *store.Store, address string) {
	t.Helper()
	server, err := loan.Listen(address, s.ShortCircuit, nil, slog.New(slog.DiscardHandler))
	Must(t, err)
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { server.Serve(ctx); close(ended) }()
	t.Cleanup(func() { stop(); <-ended })
}
