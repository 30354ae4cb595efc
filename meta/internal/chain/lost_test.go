package chain

import (
	"testing"

	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
)

func TestShardsAreLostOnlyIfNoChunkserverCanSupplyThem(t *testing.T) {
	holding := func(held registry.Replica) registry.Member {
		return registry.Member{Alive: true, Connected: true, Known: true, Holds: held}
	}
	c := state.Chunk{Coding: &state.Coding{Shards: []state.Shard{{Version: 1}, {Version: 1}, {Version: 1}}}}
	c.Coding.Data, c.Coding.Parity = 2, 1
	for name, second := range map[string]struct {
		registry.Member
		lost bool
	}{
		"missing":        {holding(registry.Replica{}), true},
		"corrupt":        {holding(registry.Replica{Version: 1, Corrupt: true}), true},
		"decommissioned": {registry.Member{Decommissioned: true}, true},
		"down":           {registry.Member{}, false},
		"reporting":      {registry.Member{Alive: true, Connected: true}, false},
		"unclean":        {holding(registry.Replica{Version: 1, Unclean: true}), false},
	} {
		members := []registry.Member{holding(registry.Replica{Version: 1}), second.Member, holding(registry.Replica{})}
		if got := tooFewShards(health.Shards{Chunk: c, Members: members}); got != second.lost {
			t.Errorf("with a shard that is %s: lost is %v", name, got)
		}
	}
}
