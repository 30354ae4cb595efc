package unsynced

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/proto"
)

func newTable(limit int, sync func(Chunk) error) *Table {
	return New(limit, func(_ context.Context, c Chunk) error { return sync(c) }, slog.New(slog.DiscardHandler))
}

func chunk(ino proto.InodeID, index uint64) Chunk {
	return Chunk{Inode: ino, Index: index, Location: chunkmap.Location{Chunk: proto.ChunkID(uint64(ino)<<8 + index)}}
}

func TestUnsyncedChunksAreBoundedAndSyncedOnce(t *testing.T) {
	const files, limit = 20, 7
	var syncs atomic.Int32
	table := newTable(limit, func(Chunk) error { syncs.Add(1); return nil })
	for ino := range proto.InodeID(files) {
		table.Add(chunk(ino, 0))
		if table.Trim(t.Context()); table.count > limit {
			t.Fatalf("%d chunks are remembered", table.count)
		}
	}
	for range 2 {
		if err := table.SyncAll(t.Context()); err != nil || syncs.Load() != files {
			t.Errorf("%d syncs for %d files: %v", syncs.Load(), files, err)
		}
	}
}

func TestOnlyTransientFailuresAreRetried(t *testing.T) {
	for kind, stays := range map[proto.Kind]bool{proto.Timeout: true, proto.IO: false} {
		table := newTable(10, func(Chunk) error { return kind })
		table.Add(chunk(1, 0))
		if err := table.SyncFile(t.Context(), 1); proto.KindOf(err) != kind || table.Has(1) != stays {
			t.Errorf("%v: error %v, kept %v", kind, err, table.Has(1))
		}
	}
}

func TestFailureOfTrimIsReportedOnce(t *testing.T) {
	table := newTable(0, func(Chunk) error { return proto.Timeout })
	table.Add(chunk(1, 0))
	table.Trim(t.Context())
	if first, second := table.SyncAll(t.Context()), table.SyncAll(t.Context()); first == nil || second != nil {
		t.Errorf("%v, then %v", first, second)
	}
}

func TestChunkWrittenDuringItsSyncStays(t *testing.T) {
	var table *Table
	table = newTable(10, func(c Chunk) error { table.Add(c); return nil })
	table.Add(chunk(1, 0))
	if err := table.SyncFile(t.Context(), 1); err != nil || !table.Has(1) {
		t.Errorf("error %v, kept %v", err, table.Has(1))
	}
}

func TestSharedChunksOutliveTheirFile(t *testing.T) {
	table := newTable(10, nil)
	for _, c := range []Chunk{chunk(1, 0), chunk(1, 1), chunk(2, 0)} {
		table.Add(c)
	}
	table.MarkShared(2)
	table.Truncate(1, 1)
	if table.Truncate(2, 0); table.count != 2 || !table.Has(1) || !table.Has(2) {
		t.Errorf("%d chunks are left", table.count)
	}
}
