package unsynced

import (
	"context"
	"log/slog"
	"testing"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// The version that a successor inherits is what reveals a loss of power.
func TestSuccessorSyncsWhatIsLeft(t *testing.T) {
	memory := make([]byte, 4000)
	var synced []Chunk
	next := func() *Table {
		table := New(10, func(_ context.Context, c Chunk) error {
			synced = append(synced, c)
			return nil
		}, slog.New(slog.DiscardHandler))
		table.Keep(succession.NewTable(memory, 40))
		return table
	}
	table := next()
	for ino := range proto.InodeID(3) {
		table.Add(Chunk{Inode: 1 + ino, Index: 7, Location: chunkmap.Location{Chunk: 20 + proto.ChunkID(ino), Version: 9, Committed: true}})
	}
	table.MarkShared(3)
	table.Truncate(2, 0)
	if err := table.SyncFile(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	synced, table = nil, next()
	table.Truncate(3, 0)
	if err := table.SyncAll(t.Context()); err != nil || len(synced) != 1 {
		t.Fatalf("synced %v, %v", synced, err)
	}
	if c := synced[0]; c.Inode != 3 || c.Index != 7 || c.Chunk != 22 || c.Version != 9 || next().Has(3) {
		t.Errorf("synced %+v", c)
	}
}
