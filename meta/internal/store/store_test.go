package store_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
)

func create(name string) *state.Make {
	return &state.Make{Parent: proto.RootInode, Name: []byte(name), Mode: 0o644}
}

func TestProposeReturnsTheKindAndLogsNothingUndecodable(t *testing.T) {
	s := storetest.New(t)
	storetest.AddFile(t, s, "f")
	if r, err := s.Propose(create("f")); err != proto.Exists || r.Kind != proto.Exists {
		t.Errorf("second create: %v, %v", r.Kind, err)
	}
	index := s.Applied()
	bad := create("g")
	bad.Now.Nsec = 2e9
	if _, err := s.Propose(bad); proto.KindOf(err) != proto.Invalid || s.Applied() != index {
		t.Errorf("invalid command: %v, log grew by %d", err, s.Applied()-index)
	}
}

func TestObserverSeesChunksAsTheyWereUntilRemoved(t *testing.T) {
	s := storetest.New(t)
	f := storetest.AddFile(t, s, "f", storetest.AddNodes(t, s, 3)...)
	id, calls := f.Chunks[0].ID, 0
	s.Observe(func(st *state.State, _ state.Command, before []state.Chunk, _ *state.Result) {
		calls++
		if after, _ := st.Chunk(id); len(before) != 1 || before[0].Committed || !after.Committed {
			t.Errorf("before %+v, after %+v", before, after)
		}
	})
	storetest.Apply(t, s, &state.Commit{Inode: f.Inode, Size: 1, Chunks: []proto.ChunkID{id}})
	s.Observe(nil)
	storetest.AddFile(t, s, "g")
	if calls != 1 {
		t.Errorf("%d calls, want 1", calls)
	}
}

func TestSubmittedCommandsApplyInOrderBeforeTheNextProposal(t *testing.T) {
	s := storetest.New(t)
	var kinds []proto.Kind
	for range 2 {
		if err := s.Submit(create("f"), func(r state.Result, _ error) { kinds = append(kinds, r.Kind) }); err != nil {
			t.Fatal(err)
		}
	}
	storetest.AddFile(t, s, "g")
	if !slices.Equal(kinds, []proto.Kind{proto.OK, proto.Exists}) {
		t.Errorf("results %v", kinds)
	}
}

func TestEachChunkSpansBatchesAndStopsWithItsContext(t *testing.T) {
	s := storetest.New(t)
	chain := storetest.AddNodes(t, s, 3)
	const chunks = store.ScanBatch + 10
	s.Preload(func(st *state.State) {
		for i := range chunks {
			c := create(fmt.Sprint(i))
			c.Chain = chain
			st.Apply(0, c)
		}
	})
	seen := map[proto.ChunkID]bool{}
	s.EachChunk(t.Context(), func(_ *state.State, c state.Chunk) bool {
		if seen[c.ID] {
			t.Errorf("%v visited twice", c.ID)
		}
		seen[c.ID] = true
		return true
	})
	ctx, cancel := context.WithCancel(t.Context())
	visited := 0
	s.EachChunk(ctx, func(*state.State, state.Chunk) bool { cancel(); visited++; return true })
	if len(seen) != chunks || visited != store.ScanBatch {
		t.Errorf("visited %d of %d; %d after canceling in the first batch", len(seen), chunks, visited)
	}
}

func TestRecordsAnnounceOnlyTheirOwnChanges(t *testing.T) {
	s := storetest.New(t)
	before, changed := s.Records()
	if storetest.AddFile(t, s, "f"); syncx.IsClosed(changed) {
		t.Error("a new file was announced")
	}
	storetest.Apply(t, s, &state.PutRecords{Records: []state.KeyValue{{Key: "a", Value: []byte{1}}}})
	if after, next := s.Records(); after == before || !syncx.IsClosed(changed) || syncx.IsClosed(next) {
		t.Error("a new record was not announced exactly once")
	}
}
