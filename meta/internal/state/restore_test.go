package state

import (
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

const restoreEpoch proto.Epoch = 1 << 50

func restored(t *testing.T) *fixture {
	f := everything(t)
	f.ok(&BeginEpoch{Epoch: restoreEpoch})
	c := &Restore{Epoch: restoreEpoch, Generation: 1 << 24}
	if r := f.Apply(0, c); r.Kind != proto.Invalid {
		t.Errorf("a restore below feature level 3: %v", r.Kind)
	}
	f.ok(&RaiseFeatureLevel{Level: 3})
	f.ok(c)
	return f
}

func TestRestoreRaisesNewGenerations(t *testing.T) {
	f := restored(t)
	golden(t, "testdata/checkpoint8.golden", checkpointOf(t, f.State))
	for _, st := range []*State{reload(t, f.State), f.State} {
		for range 100 { // both freed slots and new ones
			r := st.Apply(0, &Reserve{Chains: [][]proto.NodeID{{1, 2, 3}}})
			if r.Inodes[0].Generation() != 1<<24 || r.Chunks[0].ID.Generation() != 1<<24 {
				t.Fatalf("inode %v, chunk %v", r.Inodes[0], r.Chunks[0].ID)
			}
		}
		if r := st.Apply(0, &Restore{Epoch: restoreEpoch, Generation: 5}); r.Kind != proto.Invalid {
			t.Errorf("lowering the generation: %v", r.Kind)
		}
	}
}

func TestRestoreNodeKeepsIDs(t *testing.T) {
	st := restored(t).State
	next, first, second := proto.NodeID(len(st.Nodes())+1), uuid.New(), uuid.New()
	for _, step := range []struct {
		c    Command
		kind proto.Kind
		node proto.NodeID
	}{
		{&RestoreNode{Node: next + 1, Instance: second}, proto.OK, next + 1},
		{&RegisterNode{Instance: uuid.New()}, proto.OK, next + 2},
		{&RestoreNode{Node: next, Instance: second}, proto.Exists, 0},
		{&RestoreNode{Node: next + 2, Instance: first}, proto.Exists, 0},
		{&RestoreNode{Node: MaxNodes + 1, Instance: first}, proto.Invalid, 0},
		{&RestoreNode{Node: next, Instance: first}, proto.OK, next},
		{&RegisterNode{Instance: first}, proto.OK, next},
	} {
		if r := st.Apply(0, step.c); r.Kind != step.kind || r.Node != step.node {
			t.Errorf("%+v: %v, node %d", step.c, r.Kind, r.Node)
		}
		st = reload(t, st)
	}
}
