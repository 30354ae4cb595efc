package gc

import (
	"testing"

	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

type retainAll struct{ Tombstones }

func (retainAll) Retains(proto.InodeID, bool) bool { return true }

// A drain that cannot move a replica reports it as slow, and would otherwise last for --reclaim-time.
func TestOnlyADrainEndsTheRetentionOfASlowReplica(t *testing.T) {
	c := nodetest.New(t, 3)
	chunk := c.AddChunk(1, 1, 2, 3)
	r := &Reaper{Nodes: c.Nodes, Tombstones: retainAll{}, HasWriter: func(proto.ChunkID) bool { return true }}
	for _, slow := range []bool{false, true} {
		for _, drains := range []bool{false, true} {
			c.Put(1, chunk.ID, &pb.ReplicaState{Chunk: uint64(chunk.ID), Version: 1, Slow: slow})
			c.SetDisks(1, &pb.DiskStatus{Decommissioned: drains})
			if got, want := r.retainsChunk(chunk), !slow || !drains; got != want {
				t.Errorf("slow %v, draining %v: retained %v, want %v", slow, drains, got, want)
			}
		}
	}
}
