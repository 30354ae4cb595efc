package agent

import (
	"bytes"
	"slices"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto/pb"
)

// rebooted returns the rig with the disk of one node as a power cut has left it.
func (r *codingRig) rebooted(node int, mem *disk.Mem) *codingRig {
	after := *r
	after.mems, after.stores = slices.Clone(r.mems), slices.Clone(r.stores)
	after.start(node, mem)
	return &after
}

// A shard that passes the check against its logged checksum is whole, and after the encoder's
// reply every shard passes it.
func TestPowerCutsDuringEncoding(t *testing.T) { // G7
	for shard := range 3 {
		r, node := newCodingRig(t, 2, 1, RandomContent(14_000)), shard+1
		var whole []byte
		AfterPowerCuts(t, r.mems[node:node+1], func() {
			r.encode()
			whole = r.stored(node, FirstShard+shard, 1)
		}, func(cut disk.Cut) {
			after := r.rebooted(node, cut.Disks[0])
			err := after.rebuild(node, shard, 1, r.without(0, 1, 2))
			if cut.Finished {
				Must(t, err)
			}
			if err == nil && !bytes.Equal(after.stored(node, FirstShard+shard, 1), whole) {
				t.Fatalf("shard %d was kept with other bytes than were written", shard)
			}
		})
	}
}

func TestPowerCutsDuringDecoding(t *testing.T) { // G7
	r := newCodingRig(t, 2, 1, RandomContent(14_000))
	r.encode()
	node := r.spare()
	AfterPowerCuts(t, r.mems[node:node+1], func() {
		Must(t, r.copy(node, &pb.CopyChunk{Chunk: 1, Version: 4, Coded: r.without(0)}))
	}, func(cut disk.Cut) {
		after := r.rebooted(node, cut.Disks[0])
		claimed := after.stores[node].Replicas().State(1) != nil
		if (claimed || cut.Finished) && !bytes.Equal(after.stored(node, 1, 4), r.content) {
			t.Fatal("the decoded replica has other bytes than the chunk")
		}
	})
}
