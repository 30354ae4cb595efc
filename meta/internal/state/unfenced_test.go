package state

import (
	"encoding/hex"
	"reflect"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func TestGoldenUnfenced(t *testing.T) {
	f := newFixture(t)
	file, chunks := f.written("log", testChunk)
	f.ok(&Commit{Header: f.header(root), Inode: file, Size: testChunk, Growing: true})
	mark := &MarkUnfenced{Chunks: []UnfencedChunk{{chunks[0].ID, chunks[0].Version, file}}}
	f.want(proto.Invalid, mark)
	f.ok(&RaiseFeatureLevel{Level: 13})
	create := &CreateSnapshot{Name: "s", Now: f.now}
	f.want(proto.Busy, create)
	f.ok(mark)
	id := f.ok(create).Snapshot
	reload(t, f.State)
	f.ok(&SetAttr{Header: f.header(root), Inode: file, Set: SetMode, Mode: 0o600}) // which shares the last chunk
	op, payload := Record(mark)
	golden(t, "testdata/unfenced.golden", append(hex.AppendEncode(nil, append([]byte{byte(op)}, payload...)), '\n'))
	golden(t, "testdata/checkpoint17-unfenced.golden", checkpointOf(t, f.State))

	loaded := reload(t, f.State)
	info, _ := loaded.SnapshotByID(id)
	if _, growing := loaded.Growing(file); !growing || !reflect.DeepEqual(loaded.Unfenced(), mark.Chunks) ||
		!reflect.DeepEqual(info.Short, &ShortFiles{1, []proto.InodeID{file}}) {
		t.Errorf("loaded %+v and %+v; under construction: %v", loaded.Unfenced(), info.Short, growing)
	}
	f.ok(&SetChain{Chunk: chunks[0].ID, From: chunks[0].Version, To: chunks[0].Version.Next(), Chain: abc})
	if f.ok(mark); len(f.Unfenced()) > 0 {
		t.Errorf("at the next version, %+v is unfenced", f.Unfenced())
	}
}

func TestUseNeedsEveryPlace(t *testing.T) {
	f := newFixture(t)
	a, chunks := f.written("a", testChunk)
	b, id := f.make(root, top, "b", typeFile|0o666), chunks[0].ID
	f.copies(a, b, 1, testChunk)
	var places []Place
	f.EachReference(1, 100, func(_ proto.ChunkID, p Place) { places = append(places, p) })
	for file, size := range map[proto.InodeID]uint64{a: 1, b: proto.BlockSize + 1} {
		f.ok(&SetAttr{Header: f.header(root), Inode: file, Set: SetSize, Size: size})
	}
	if use, ok := f.UseOf(id, places); !ok || use.Length != 2*proto.BlockSize || len(use.Files) != 2 || use.Changing {
		t.Errorf("the use is %+v, %v", use, ok)
	}
	if _, ok := f.UseOf(id, places[:1]); ok {
		t.Error("one of two places was taken for all")
	}
	f.ok(&AssignChunks{Header: f.header(root), Inode: b, Chains: [][]proto.NodeID{abc}})
	if use, _ := f.UseOf(id, places); !use.Changing {
		t.Error("an unfinished clone goes unnoticed")
	}
}
