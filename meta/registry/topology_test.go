package registry

import (
	"slices"
	"testing"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

func registryOn(t *testing.T, hosts ...string) *Registry {
	t.Helper()
	var servers []server
	for _, host := range hosts {
		servers = append(servers, server{host: host, free: 500})
	}
	return registryOf(t, servers...)
}

func TestLargeHostDoesNotFillTheSample(t *testing.T) {
	hosts := append(slices.Repeat([]string{"a"}, 3*manyCandidates), "b", "b", "c")
	r := registryOn(t, hosts...)
	used := map[proto.NodeID]bool{}
	for range 4 * len(hosts) {
		chain, seen := must(r.Place(3, 2)), map[string]bool{}
		for _, id := range chain {
			seen[hosts[id-1]], used[id] = true, true
		}
		if len(seen) != 3 {
			t.Fatalf("chain %v is on hosts %v", chain, seen)
		}
	}
	if len(used) != len(hosts) {
		t.Errorf("%d of %d chunkservers were used", len(used), len(hosts))
	}
}

func TestCopyWaitsForABusyHost(t *testing.T) {
	r := registryOn(t, "a", "b", "a", "c")
	if got := r.PlaceCopies(Copies{Chunk: 7, Want: 1, Keep: []proto.NodeID{1, 2}, Busy: func(id proto.NodeID) bool { return id == 4 }, Allowed: func(proto.NodeID) bool { return true }}); len(got) > 0 {
		t.Errorf("placed on %v", got)
	}
}

func TestTopology(t *testing.T) {
	r := registryOn(t, "a", "A.", "localhost", "[::ffff:127.0.0.1]", "c")
	top, stacked := r.Topology(), []proto.NodeID{1, 2, 3}
	if got := top.Spread([]proto.NodeID{1, 2, 3, 4}); got != 2 {
		t.Errorf("two hosts in two spellings each count as %d", got)
	}
	if !top.Misplaced(stacked, Rule{Copies: 3}) || top.Misplaced(stacked, Rule{Copies: 2}) {
		t.Error("two hosts are enough for two replicas and not for three")
	}
	if top.Relocatable(stacked, Rule{Copies: 3}, 499*mib) != 1 || top.Relocatable(stacked, Rule{Copies: 3}, 501*mib) != 0 {
		t.Error("a replica must be relocatable exactly if it fits")
	}
	if got := top.Choose(nil, []proto.NodeID{1, 2, 3, 4, 5}, 3, Rule{}); !slices.Equal(got, []proto.NodeID{1, 3, 5}) {
		t.Errorf("trimmed to %v", got)
	}
	r.Operate(state.NodeInfo{ID: 5, Decommissioned: true})
	if r.Topology().Misplaced(stacked, Rule{Copies: 3}) {
		t.Error("a decommissioned host counts")
	}
}
