package registry

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The formula agrees with placing unit after unit on the emptiest servers.
func TestPlaceableMatchesGreedyPlacement(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	for range 2000 {
		replicas := 1 + random.IntN(4)
		least := 1 + random.IntN(replicas)
		space := make([]uint64, random.IntN(7))
		for i := range space {
			space[i] = random.Uint64N(1 << random.IntN(9))
		}
		var want uint64
		for left := slices.Clone(space); ; want++ {
			if left = slices.DeleteFunc(left, func(s uint64) bool { return s == 0 }); len(left) < least {
				break
			}
			slices.Sort(left)
			for i := max(0, len(left)-replicas); i < len(left); i++ {
				left[i]--
			}
		}
		if got := placeable(slices.Clone(space), replicas, least); got > want || got+uint64(replicas-least) < want {
			t.Fatalf("%v with %d to %d replicas: %d, want %d", space, least, replicas, got, want)
		}
	}
}

func TestCapacity(t *testing.T) {
	for name, test := range map[string]struct {
		change              func(*Registry, proto.NodeID, *pb.DiskStatus)
		total, free, chunks uint64
	}{
		"equal": {func(*Registry, proto.NodeID, *pb.DiskStatus) {}, 900, 600, 30},
		"one large disk": {func(_ *Registry, id proto.NodeID, d *pb.DiskStatus) {
			if id != 1 {
				d.TotalBytes, d.FreeBytes, d.FreeInodes = 20*mib, 10*mib, 5
			}
		}, 20, 10, 5},
		"one filesystem":       {func(_ *Registry, _ proto.NodeID, d *pb.DiskStatus) { d.Filesystem = "x" }, 300, 200, 10},
		"full":                 {func(_ *Registry, _ proto.NodeID, d *pb.DiskStatus) { d.Fault, d.FreeBytes = proto.DiskFull, 0 }, 900, 0, 30},
		"too full for a chunk": {func(_ *Registry, _ proto.NodeID, d *pb.DiskStatus) { d.FreeBytes = mib }, 900, 0, 30},
		"two leaving": {func(r *Registry, id proto.NodeID, _ *pb.DiskStatus) {
			r.Operate(state.NodeInfo{ID: id, Decommissioned: id != 1})
		}, 900, 0, 0},
	} {
		r := registryOn(t, "a", "b", "c")
		for id, n := range r.nodes {
			n.disks[0] = &pb.DiskStatus{TotalBytes: 900 * mib, FreeBytes: 600 * mib, TotalInodes: 100, FreeInodes: 30}
			test.change(r, id, n.disks[0])
		}
		if c := r.Capacity(proto.Policy{Replicas: 3, MinReplicas: 2}); c.TotalBytes != test.total*mib || c.FreeBytes != test.free*mib || c.FreeChunks != test.chunks {
			t.Errorf("%s: %+v", name, c)
		}
	}
}
