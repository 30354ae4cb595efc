package coherence

import (
	"testing"
	"testing/synctest"
)

func TestPruningBoundsTheNodes(t *testing.T) {
	const limit, inUse, total = 800, 100, 20_000
	synctest.Test(t, func(t *testing.T) {
		nodes, named := newNodeTable(nil), 0
		p := pruner{limit: limit, prune: func(ids []uint64) {
			for _, id := range ids {
				if named++; id > inUse {
					nodes.forget(id, 1)
				}
			}
		}}
		for id := uint64(2); id < total; id++ {
			nodes.addLookup(id)
			p.nodeAdded(&nodes)
			synctest.Wait()
			if n := len(nodes.nodes); n > limit+limit/4 || id <= limit && named > 0 {
				t.Fatalf("after node %d: %d nodes, and %d were named", id, n, named)
			}
		}
		if named > 2*total {
			t.Errorf("%d nodes were named to prune %d", named, total)
		}
	})
}
