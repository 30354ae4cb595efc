package registry

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A file of the available size finds a chain for every chunk, and overfills no disk.
func TestAvailableSpaceCanBePlaced(t *testing.T) {
	const chunk = 16 * mib
	random := rand.New(rand.NewPCG(1, 0))
	for range 1000 {
		r := registryOn(t, []string{"a", "b", "c", "d", "e", "f"}[:1+random.IntN(6)]...)
		r.opts.ChunkSize, r.opts.MinRoom = chunk, 2*mib
		free, disks := map[proto.NodeID][]uint64{}, uint64(0)
		for _, n := range r.ordered {
			n.disks = nil
			for range 1 + random.IntN(3) {
				bytes := random.Uint64N(mib << (3 + random.IntN(7)))
				n.disks, free[n.id] = append(n.disks, &pb.DiskStatus{TotalBytes: 1 << 30, FreeBytes: bytes}), append(free[n.id], bytes)
				disks++
			}
		}
		p := proto.Policy{Replicas: uint8(1 + random.IntN(3))}
		p.MinReplicas = uint8(1 + random.IntN(int(p.Replicas)))
		c := r.Capacity(p)
		if c.AvailableBytes+disks*(chunk+2*mib)+c.FreeBytes/100 < c.FreeBytes {
			t.Fatalf("%v on %v: %+v offers too little", p, free, c)
		}
		var sizes []uint64
		for rest := c.AvailableBytes; rest > 0; rest -= min(rest, chunk) {
			sizes = append(sizes, min(rest, chunk))
		}
		chains := make([][]proto.NodeID, len(sizes))
		r.PlaceAll(p, sizes, chains)
		for i, chain := range chains {
			if len(chain) < int(p.MinReplicas) {
				t.Fatalf("%v with %v left: chunk %d of %d has the chain %v", p, free, i, len(chains), chain)
			}
			for _, id := range chain {
				most, need := slices.Max(free[id]), sizes[i]+sizes[i]/1024+8<<10
				if most < need {
					t.Fatalf("%v with %v left: chunk %d does not fit on %d", p, free, i, id)
				}
				free[id][slices.Index(free[id], most)] -= need
			}
		}
	}
}
