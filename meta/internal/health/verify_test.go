package health

import (
	"fmt"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

func assessed(c state.Chunk, members ...registry.Member) Chain {
	for i := range members {
		members[i].Node = proto.NodeID(i + 1)
		c.Chain = append(c.Chain, members[i].Node)
	}
	c.Version, c.Committed = 2, true
	MarkUnfenced(c, members)
	return Assess(c, members, time.Minute)
}

func holding(held registry.Replica, writes uint32) registry.Member {
	return registry.Member{Alive: true, Connected: true, Known: true, Holds: held, Writes: writes}
}

func TestOnlyTheNewestUnverifiedReplicasAreConfirmed(t *testing.T) {
	unverified := func(writes uint32) registry.Member {
		return holding(registry.Replica{Version: 2, Unclean: true, Unverified: true}, writes)
	}
	good, late, gone := holding(registry.Replica{Version: 2}, 5), registry.Member{}, registry.Member{Silence: time.Hour}
	for name, test := range map[string]struct {
		members []registry.Member
		want    string
	}{
		"equal to a good one":     {[]registry.Member{unverified(5), good, late}, "[1]"},
		"unlike a good one":       {[]registry.Member{unverified(4), good, unverified(6)}, "[]"},
		"all have lost power":     {[]registry.Member{unverified(4), unverified(5), unverified(5)}, "[2 3]"},
		"the count has wrapped":   {[]registry.Member{unverified(1<<32 - 1), unverified(1)}, "[2]"},
		"of the previous version": {[]registry.Member{holding(registry.Replica{Version: 1, Unclean: true, Unverified: true}, 9), unverified(0)}, "[2]"},
		"the third may return":    {[]registry.Member{unverified(5), unverified(5), late}, "[]"},
		"the third is given up":   {[]registry.Member{unverified(5), unverified(5), gone}, "[1 2]"},
		"alone":                   {[]registry.Member{unverified(5), gone, gone}, "[]"},
		"the others have no data": {[]registry.Member{unverified(5), holding(registry.Replica{}, 0)}, "[1]"},
		"the only replica":        {[]registry.Member{unverified(5)}, "[1]"},
	} {
		h := assessed(state.Chunk{}, test.members...)
		if got := fmt.Sprint(h.Confirmed()); got != test.want || got != "[]" && h.Hopeless() {
			t.Errorf("%s: confirmed %s, want %s; hopeless: %v", name, got, test.want, h.Hopeless())
		}
	}
	if _, ok := assessed(state.Chunk{}, unverified(5), gone).Withheld(); !ok {
		t.Error("an operator cannot accept a lone replica")
	}
}

func TestReplicaThatMissedASnapshotIsNoSource(t *testing.T) {
	of := func(held registry.Replica) registry.Member {
		held.Version = 2
		return holding(held, 0)
	}
	unreachable := of(registry.Replica{})
	unreachable.Unreachable = time.Hour
	for _, head := range []registry.Replica{{Broken: true}, {Unclean: true, Complete: true}} {
		for name, tail := range map[string]registry.Member{
			"is down":            {Silence: time.Hour},
			"is unreachable":     unreachable,
			"has a failed disk":  of(registry.Replica{Failing: true}),
			"is torn":            of(registry.Replica{Unclean: true, Complete: true, Torn: true}),
			"restarted and slow": of(registry.Replica{Unclean: true, Complete: true, Slow: true}),
		} {
			h := assessed(state.Chunk{Snapshotted: true, Fence: 1}, of(head), tail)
			if h.Readable()[0] || h.ResyncSource(h.Chunk.Chain).Node == 1 {
				t.Errorf("the head %+v is used when the tail %s", head, name)
			}
			if _, ok := h.Withheld(); ok != (name == "is down") {
				t.Errorf("the tail %s; withheld: %v", name, ok)
			}
		}
	}
}
