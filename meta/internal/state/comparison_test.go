package state

import (
	"encoding/hex"
	"reflect"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func divergenceOf(id proto.ChunkID) *SetDivergence {
	return &SetDivergence{Chunk: id, Blocks: 2, Offset: 8192, Nodes: []proto.NodeID{1, 2, 3}, Variants: []uint32{0, 1, 1}}
}

func TestGoldenComparison(t *testing.T) {
	f := newFixture(t)
	_, chunks := f.written("a", 2*testChunk)
	f.want(proto.Invalid, divergenceOf(chunks[1].ID))
	f.ok(&RaiseFeatureLevel{Level: 12})
	if !f.Comparison().Due {
		t.Error("the chunks of an earlier level are not due for a comparison")
	}
	var text []byte
	progress := &SetComparison{Next: 2, Due: true, Incomplete: true, Finished: Time{Sec: 1_800_000_000, Nsec: 5}}
	for _, c := range []Command{progress, divergenceOf(chunks[1].ID), divergenceOf(chunks[0].ID)} {
		op, payload := Record(c)
		text = append(hex.AppendEncode(text, append([]byte{byte(op)}, payload...)), '\n')
		if got, err := Decode(op, payload); err != nil || !reflect.DeepEqual(got, c) {
			t.Errorf("%T came back as %+v, %v", c, got, err)
		}
		f.ok(c)
	}
	golden(t, "testdata/comparison.golden", text)
	golden(t, "testdata/checkpoint16-comparison.golden", checkpointOf(t, f.State))
	if loaded := reload(t, f.State); loaded.Comparison() != *progress || !reflect.DeepEqual(loaded.Divergences(), f.Divergences()) {
		t.Errorf("loaded %+v and %+v", loaded.Comparison(), loaded.Divergences())
	}
}

func TestCloneInheritsADivergence(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 12})
	a, chunks := f.written("a", testChunk)
	if f.Comparison().Due {
		t.Error("a cluster that began at level 12 is due for a comparison")
	}
	f.ok(divergenceOf(chunks[0].ID))
	b := f.make(root, top, "b", typeFile|0o666)
	f.copies(a, b, 1, testChunk)
	clone := f.ok(&AssignChunks{Header: f.header(root), Inode: b, Chains: [][]proto.NodeID{{3, 4}}}).Chunks[0]
	f.ok(&TakeClone{Clone: clone.ID})
	f.ok(&SetDivergence{Chunk: chunks[0].ID})
	if want := []SetDivergence{*divergenceOf(clone.ID)}; !reflect.DeepEqual(f.Divergences(), want) {
		t.Errorf("%+v, want %+v", f.Divergences(), want)
	}
}
