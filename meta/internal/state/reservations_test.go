package state

import (
	"encoding/hex"
	"reflect"
	"testing"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

// reservingFile has 10 blocks of data, and has reserved the rest of its first three chunks.
func reservingFile(t *testing.T) (*fixture, proto.InodeID) {
	f, ino := newBlockMapFixture(t)
	f.want(proto.Invalid, &MarkReserving{Inode: ino})
	f.ok(&RaiseFeatureLevel{Level: 9})
	f.ok(&MarkReserving{Inode: ino})
	c := f.commitOf(ino, 0, 3*testChunk)
	c.Size = 10 * block
	f.ok(c)
	return f, ino
}

func TestReservingMarkSurvivesACheckpoint(t *testing.T) {
	f, ino := reservingFile(t)
	golden(t, "testdata/reserving.golden", checkpointOf(t, f.State))
	var c Chunk
	if s := reload(t, f.State); !s.FirstChunk(ino, &c) || !c.Reserving {
		t.Errorf("loaded %+v", c)
	}
	if f.resize(ino, 0); f.Reserving(ino) {
		t.Error("an emptied file is still marked")
	}
	mark := &MarkReserving{Inode: 2}
	op, payload := Record(mark)
	if got, err := Decode(op, payload); op != 73 || hex.EncodeToString(payload) != "0200000000000000" || err != nil || !reflect.DeepEqual(got, mark) {
		t.Errorf("op %d, payload %x, decoded %+v, %v", op, payload, got, err)
	}
}

func TestChunksBeyondTheEndLastWhileTheyAreReserved(t *testing.T) {
	f, ino := reservingFile(t)
	want := func(what string, c Command, freed int) {
		t.Helper()
		if got := len(f.ok(c).Freed); got != freed {
			t.Fatalf("%s freed %d chunks, want %d", what, got, freed)
		}
	}
	punch := func(off, end uint64) Command {
		return &Fallocate{Header: f.header(root), Inode: ino, Offset: off, Length: end - off, Tail: true}
	}
	resize := &SetAttr{Header: f.header(root), Inode: ino, Set: SetSize, Size: 11 * block}
	want("growing", resize, 0)
	want("a hole over all data", punch(0, 11*block), 0)
	want("half a chunk", punch(2*testChunk, 5*testChunk/2), 0)
	want("the other half", punch(5*testChunk/2, 3*testChunk), 1)
	f.wantBlocks("after the holes", ino, blockset.Covering(0, 2*testChunk).End-11)
	want("truncating to the same size", resize, 1)
}
