package chain_test

import (
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The lengths of replicas stand for their contents.
const intactLength, tornLength = 100, 66

func (f fixture) putUnclean(node proto.NodeID, length uint64) {
	f.Put(node, f.chunk.ID, &pb.ReplicaState{Version: 1, Length: length, Unclean: true, Torn: length == tornLength})
}

func TestWitnessThatAppearsDuringAMendIsConsulted(t *testing.T) {
	for name, change := range map[string]func(fixture) error{
		"repair": func(f fixture) error { return f.CatchUp(f.t.Context(), f.chunk) },
		"fence":  func(f fixture) error { return f.Fence(f.t.Context(), f.chunk) },
		"writer": func(f fixture) error { return f.report(1) },
	} {
		run(t, func(t *testing.T, f fixture) {
			f.chunk = f.AddChunk(intactLength, 1, 2)
			f.putUnclean(1, tornLength)
			f.Put(2, f.chunk.ID, &pb.ReplicaState{Version: 1, Unclean: true, Outdated: true})
			f.Intercept(func(node proto.NodeID, command *pb.NodeCommand) proto.Kind {
				if mend := command.GetMend(); len(mend.GetHolders()) > 0 {
					f.putUnclean(node, intactLength)
				} else if mend != nil {
					f.putUnclean(2, tornLength)
				}
				return proto.OK
			})
			if err := change(f); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			for _, node := range f.Chunk(f.chunk.ID).Chain {
				if got := f.Replica(node, f.chunk.ID); got.GetLength() != intactLength || got.GetUnclean() {
					t.Errorf("%s: chunkserver %d has %v", name, node, got)
				}
			}
		})
	}
}

func TestTornReplicaDoesNotStandInForASourceThatDies(t *testing.T) {
	run(t, func(t *testing.T, f fixture) {
		f.putUnclean(1, intactLength)
		f.putUnclean(2, tornLength)
		f.putUnclean(3, tornLength)
		next, err := f.Set(f.chunk, f.chunk.Chain, "test")
		if err != nil {
			t.Fatal(err)
		}
		f.Kill(1)
		f.Resync(t.Context(), next, next.Chain)
		for _, node := range next.Chain {
			if got := f.Replica(node, next.ID); got.GetVersion() != 1 {
				t.Errorf("chunkserver %d has %v", node, got)
			}
		}
	})
}
