package unsynced

import (
	"context"
	"log/slog"
	"testing"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// lineage is a series of tables on one store.
type lineage struct {
	memory []byte
	synced []Chunk
}

func (l *lineage) next() *Table {
	table := New(10, func(_ context.Context, c Chunk) error {
		l.synced = append(l.synced, c)
		return nil
	}, slog.New(slog.DiscardHandler))
	table.Keep(succession.NewTable(l.memory, 40))
	return table
}

// The version that a successor inherits is what reveals a loss of power.
func TestSuccessorSyncsWhatIsLeft(t *testing.T) {
	l := lineage{memory: make([]byte, 4000)}
	table := l.next()
	for ino := range proto.InodeID(3) {
		table.Add(Chunk{Inode: 1 + ino, Index: 7, Location: chunkmap.Location{Chunk: 20 + proto.ChunkID(ino), Version: 9, Committed: true}})
	}
	table.MarkShared(3)
	table.Truncate(2, 0)
	if err := table.SyncFile(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	l.synced, table = nil, l.next()
	table.Truncate(3, 0)
	if err := table.SyncAll(t.Context()); err != nil || len(l.synced) != 1 {
		t.Fatalf("synced %v, %v", l.synced, err)
	}
	if c := l.synced[0]; c.Inode != 3 || c.Index != 7 || c.Chunk != 22 || c.Version != 9 || l.next().Has(3) {
		t.Errorf("synced %+v", c)
	}
}

func TestSuccessorSyncsTheChunksOfOpenFiles(t *testing.T) {
	at := func(id proto.ChunkID, v proto.Version) Chunk {
		return Chunk{Inode: 5, Location: chunkmap.Location{Chunk: id, Version: v}}
	}
	const old proto.Version = 9
	for _, versions := range [][2]proto.Version{{old, old.NextAge()}, {old.NextAge(), old}} {
		l := lineage{memory: make([]byte, 4000)}
		table := l.next()
		var reopened, synced Record
		table.Add(at(20, versions[0]))
		table.Record(&reopened, at(19, old))
		table.Record(&reopened, at(20, versions[1]))
		table.Record(&synced, at(21, old))
		table.Erase(&synced)

		l.next() // it crashes too
		if err := l.next().SyncFile(t.Context(), 5); err != nil || len(l.synced) != 1 {
			t.Fatalf("synced %v, %v", l.synced, err)
		}
		if c := l.synced[0]; c.Chunk != 20 || c.Version != old || l.next().Has(5) {
			t.Errorf("synced %+v, or left a record", c)
		}
	}
}

func TestOpenFilesLeaveRoomInTheStore(t *testing.T) {
	table := (&lineage{memory: make([]byte, 4000)}).next()
	records := make([]Record, 100)
	n := 0
	for ; table.CanRecord(&records[n]); n++ {
		table.Record(&records[n], Chunk{Inode: 5, Location: chunkmap.Location{Chunk: proto.ChunkID(1 + n)}})
	}
	if n != 50 || !table.CanRecord(&records[0]) {
		t.Errorf("%d of 99 records were given out, or one that exists is refused", n)
	}
}
