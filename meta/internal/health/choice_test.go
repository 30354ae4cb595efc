package health

import (
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

const testVersion proto.Version = 3

// everyMember lists a dead member, and a connected one with each replica that a chunkserver reports.
func everyMember() []registry.Member {
	all := []registry.Member{{Silence: time.Hour}}
	add := func(held registry.Replica) {
		all = append(all, registry.Member{Alive: true, Connected: true, Known: true, Holds: held})
	}
	add(registry.Replica{})
	for v := testVersion - 2; v <= testVersion+1; v++ {
		add(registry.Replica{Version: v})
		add(registry.Replica{Version: v, Corrupt: true})
		for _, torn := range []bool{false, true} {
			add(registry.Replica{Version: v, Unclean: true, Torn: torn})
			add(registry.Replica{Version: v, Unclean: true, Torn: torn, Complete: true})
			add(registry.Replica{Version: v, Unclean: true, Torn: torn, Copied: true})
			add(registry.Replica{Version: v, Unclean: true, Torn: torn, Outdated: true})
		}
	}
	return all
}

func alive(m registry.Member) bool { return m.Alive }

func TestChooseOverEveryChain(t *testing.T) {
	all, seen := everyMember(), map[Verdict]int{}
	var extend func(members []registry.Member)
	extend = func(members []registry.Member) {
		if len(members) > 0 {
			verdict, broken := brokenRule(members)
			if seen[verdict]++; broken != "" {
				t.Fatalf("%s: verdict %d on %+v", broken, verdict, members)
			}
		}
		for i := 0; i < len(all) && len(members) < 3; i++ {
			m := all[i]
			m.Node = proto.NodeID(len(members) + 1)
			extend(append(members, m))
		}
	}
	if extend(nil); len(seen) != 4 {
		t.Errorf("verdicts: %v", seen)
	}
}

// brokenRule names a rule that the choice among members breaks, or a use of it that does.
func brokenRule(members []registry.Member) (Verdict, string) {
	c := state.Chunk{Version: testVersion, Committed: true}
	for _, m := range members {
		c.Chain = append(c.Chain, m.Node)
	}
	anyHolds := func(is func(registry.Replica) bool) bool {
		return slices.ContainsFunc(members, func(m registry.Member) bool { return is(m.Holds) })
	}
	original := func(r registry.Replica) bool { return UpToDate(r, c) && !r.IsCopy() }
	usable := func(r registry.Replica) bool { return original(r) && !r.Corrupt }
	absent := slices.ContainsFunc(members, func(m registry.Member) bool { return !m.Alive })

	best, verdict := Choose(testVersion, members, alive)
	if best < 0 {
		if verdict != NoReplica || anyHolds(usable) {
			return verdict, "a usable replica is overlooked"
		}
		return verdict, ""
	}
	won, h := members[best].Holds, Assess(c, members, time.Minute)
	rotated := append(slices.Clone(members[1:]), members[0])
	again, verdictAgain := Choose(testVersion, rotated, alive)
	resort, hasResort := h.LastResort()
	_, withheld := h.Withheld()
	peer := func(r registry.Replica) bool {
		return usable(r) && r.Version == won.Version && r.Unclean == won.Unclean && r.Complete == won.Complete
	}
	for rule, broken := range map[string]bool{
		"a corrupt or too new replica is chosen":    won.Corrupt || won.Version > testVersion,
		"a copy beats a usable original":            won.IsCopy() && anyHolds(usable),
		"an outdated copy wins without an operator": won.Outdated && verdict != Withheld,
		"a copy wins while newer data may exist":    won.IsCopy() && verdict != Withheld && (absent || anyHolds(original) || won.Version != testVersion),
		"an older copy beats a newer one": won.IsCopy() && anyHolds(func(r registry.Replica) bool {
			return r.IsCopy() && r.Version > won.Version && r.Version <= testVersion
		}),
		"acknowledged writes are given up":            !won.Whole() && anyHolds(func(r registry.Replica) bool { return usable(r) && r.Whole() }),
		"a torn replica beats an intact peer":         won.Torn && anyHolds(func(r registry.Replica) bool { return peer(r) && !r.Torn }),
		"a torn replica wins by a timer":              won.Torn && !won.Complete && absent && verdict != Withheld,
		"certainty does not match the evidence":       (verdict == Certain) != (usable(won) && !won.Torn),
		"an original is withheld with all present":    !won.IsCopy() && !absent && verdict == Withheld,
		"the order of the chain matters":              verdictAgain != verdict || !won.IsCopy() && rotated[again].Holds.Torn != won.Torn,
		"a withheld replica serves":                   verdict == Withheld && (!withheld || hasResort || h.WillServe() || slices.Contains(h.Readable(), true)),
		"a withheld replica is resynced or copied":    verdict == Withheld && len(h.PlanRepair(3, 2).Resync)+len(h.PlanRepair(3, 2).Sources) > 0,
		"the last resort is another member":           hasResort && resort.Node != members[best].Node,
		"the source of a resync is another member":    !won.IsCopy() && h.ResyncSource(c.Chain).Node != members[best].Node,
		"a copy is the source of a resync":            h.ResyncSource(c.Chain).Holds.IsCopy(),
		"a writer's chain starts from a copy":         won.IsCopy() && len(h.Survivors(false, nil, 0)) > 0,
		"a writer's chain starts from a torn replica": won.Torn && !won.Complete && len(h.Survivors(false, nil, 0)) > 0,
		"a torn winner is not checked against others": won.Torn && !won.IsCopy() && !slices.Contains(h.Torn(), members[best].Node),
		"a copy is a witness":                         slices.ContainsFunc(h.Witnesses(0), func(m registry.Member) bool { return !original(m.Holds) }),
	} {
		if broken {
			return verdict, rule
		}
	}
	return verdict, ""
}

func TestTornReplicaWaitsForAnUnreachableWitness(t *testing.T) {
	torn := registry.Member{Alive: true, Connected: true, Known: true, Holds: registry.Replica{Version: testVersion, Unclean: true, Torn: true}}
	cutOff := torn
	cutOff.Unreachable = time.Hour
	if _, verdict := Choose(testVersion, []registry.Member{torn, cutOff}, alive); verdict != Withheld {
		t.Errorf("verdict %d, want Withheld", verdict)
	}
}
