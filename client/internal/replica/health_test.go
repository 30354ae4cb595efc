package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

func TestHealthPrefersFastReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHealth()
		h.random = func() float64 { return 0.5 }
		chain := []pipeline.Hop{{Node: 1, Address: "a"}, {Node: 2, Address: "b"}, {Node: 3, Address: "c"}, {Node: 4}}
		read := func(node proto.NodeID, took time.Duration, how outcome) {
			h.begin(node)
			h.end(node, how, 4096, took)
		}
		first := func() proto.NodeID {
			order := h.order(chain)
			if len(order) != 3 { // node 4 has no address
				t.Fatalf("%d replicas", len(order))
			}
			return order[0].Node
		}
		read(1, 5*time.Millisecond, succeeded)
		read(2, time.Millisecond, succeeded)
		read(3, 3*time.Millisecond, succeeded)
		if n := first(); n != 2 {
			t.Errorf("node %d is first, 2 is fastest", n)
		}
		h.begin(2)
		h.begin(2)
		h.begin(2)
		if n := first(); n != 3 {
			t.Errorf("node %d is first, 3 has less to do than 2", n)
		}
		read(3, 0, failed)
		if order := h.order(chain); order[2].Node != 3 {
			t.Errorf("node 3 failed and is not last: %v", order)
		}
		time.Sleep(penalty.Min + 1)
		if n := first(); n != 3 {
			t.Errorf("node %d is first, 3 has done its penalty", n)
		}
	})
}

func TestHealthSpreadsEquals(t *testing.T) {
	h := newHealth()
	chain := []pipeline.Hop{{Node: 1, Address: "a"}, {Node: 2, Address: "b"}, {Node: 3, Address: "c"}}
	counts := map[proto.NodeID]int{}
	for range 3000 {
		counts[h.order(chain)[0].Node]++
	}
	for node, n := range counts {
		if n < 700 || n > 1300 {
			t.Errorf("node %d was first %d times of 3000", node, n)
		}
	}
}

func TestHedgesAreBounded(t *testing.T) {
	h := newHealth()
	taken := 0
	for range 1000 {
		h.hedgeDelay(nil, 0)
		if h.allowHedge() {
			taken++
		}
	}
	if taken < 50 || taken > 60 {
		t.Errorf("%d of 1000", taken)
	}
}

func TestHedgeDelayFollowsTheBestReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHealth()
		chain := []pipeline.Hop{{Node: 1}, {Node: 2}}
		if got := h.hedgeDelay(chain, 4096); got != defaultHedgeDelay {
			t.Errorf("nobody is known: %v", got)
		}
		sample := func(id proto.NodeID, took time.Duration) {
			for range 100 {
				h.begin(id)
				h.end(id, succeeded, 0, took)
			}
		}
		sample(1, 10*time.Second)
		if got := h.hedgeDelay(chain, 0); got != maxHedgeDelay {
			t.Errorf("all are slow: %v", got)
		}
		sample(2, 100*time.Millisecond)
		if got := h.hedgeDelay(chain, 0); got < 100*time.Millisecond || got > 150*time.Millisecond {
			t.Errorf("one takes 100ms: %v", got)
		}
		if got := h.hedgeDelay(chain, costUnit); got < 200*time.Millisecond || got > 300*time.Millisecond {
			t.Errorf("and twice as long for more: %v", got)
		}
		sample(2, time.Microsecond)
		if got := h.hedgeDelay(chain, 0); got != minHedgeDelay {
			t.Errorf("one is fast: %v", got)
		}
	})
}
