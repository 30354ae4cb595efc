package chunk

import (
	"log/slog"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/transfer"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

var _ pipeline.Store = (*Store)(nil)

// Each method of the public Store reaches the operation that it documents.
func TestPublicStore(t *testing.T) {
	mem, ctx := disk.NewMem(), t.Context()
	options := StoreOptions{Dirs: []string{"/data"}, FS: mem, Logger: slog.New(slog.DiscardHandler)}
	s, err := OpenStore(options)
	Must(t, err)
	_, err = OpenStore(options)
	WantKind(t, "a second store", err, proto.InUse)
	Must(t, s.inner.Identity().Join(Cluster, 1, Capacity, 1))
	want := func(n int, v proto.Version, content string) {
		t.Helper()
		got := make([]byte, 10)
		if size, err := s.Read(Chunk(n), v, 0, got, make([]uint32, 1)); err != nil || string(got[:size]) != content {
			t.Fatalf("chunk %d: %q, %v; want %q", n, got[:size], err, content)
		}
	}

	Must(t, s.Write(Chunk(1), 1, 0, []byte("data"), SumsOf(0, []byte("data")), true))
	Must(t, s.Zero(Chunk(1), 1, 1, 1, false))
	Must(t, s.Sync(Chunk(1), 1))
	Must(t, s.SetVersion(1, 2, false))
	want(1, 2, "d\x00ta")
	if start, end, err := s.Extent(Chunk(1), 2, 0, Capacity); err != nil || start != 0 || end != proto.BlockSize {
		t.Errorf("extent %d to %d, %v", start, end, err)
	}
	if length, sums, err := s.Sums(Chunk(1), 2, 0, Capacity, nil); err != nil || length != 4 || len(sums) != 1 {
		t.Errorf("%d bytes with checksums %x, %v", length, sums, err)
	}
	_, _, err = s.Lend(Chunk(1), 2)
	WantKind(t, "a short-circuit read from memory", err, proto.NotSupported)

	source := transfer.LocalSource(s.inner, Chunk(1), 2)
	Must(t, s.Copy(ctx, 2, 1, source.Read))
	Must(t, s.TakeOn(2, 2))
	WantKind(t, "a sync of an unclean replica", s.Sync(Chunk(2), 2), proto.NoReplica)
	Must(t, s.LetStand(2, 2))
	Must(t, s.Zero(Chunk(2), 2, 0, 4, false))
	Must(t, s.Resync(ctx, 2, 3, source))
	Flip(t, mem, ChunkFile(2), 0)
	WantKind(t, "verify", s.Verify(ctx, 2), proto.DataCorrupt)
	Must(t, s.Mend(ctx, 2, 3, []Source{source}))
	want(2, 3, "d\x00ta")

	Must(t, s.Delete(2, 3, 1))
	WantKind(t, "a deleted replica", s.Verify(ctx, 2), proto.NoReplica)
	Must(t, s.Close())
}
