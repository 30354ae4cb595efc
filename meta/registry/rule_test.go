package registry

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

// registryAt has a chunkserver for each word: a rack's letter, a host's digit, and * for a label.
func registryAt(t *testing.T, sites string) *Registry {
	words := strings.Fields(sites)
	r := registryOn(t, slices.Repeat([]string{"localhost"}, len(words))...)
	for i, word := range words {
		site := proto.Site{Rack: word[:1], Host: word[:2]}
		if len(word) > 2 {
			site.Labels = []string{"ssd"}
		}
		r.SetSite(proto.NodeID(i+1), site)
	}
	return r
}

func idle(proto.NodeID) bool { return false }

var byRack = proto.Policy{Replicas: 3, MinReplicas: 2, Spread: proto.SpreadRack}

func TestLacksSaysWhatIsMissing(t *testing.T) {
	coded := func(spread proto.Spread) proto.Policy {
		return proto.Policy{Data: 4, Parity: 2, Spread: spread}.WithDefaults()
	}
	for _, test := range []struct {
		sites  string
		policy proto.Policy
		want   string
	}{
		{"a1 a1 a1", proto.Policy{Replicas: 3}, ""},
		{"a1 a1 a1", proto.Policy{Replicas: 4}, "4 replicas need 4 chunkservers, and the cluster has 3 alive"},
		{"a1 a1 a2", proto.Policy{Replicas: 3, Spread: proto.SpreadHost}, "need 3 hosts, and the live chunkservers are on 2"},
		{"a1 a2 b1", byRack, "need 3 racks, and the live chunkservers are in 2"},
		{"a1 a2", proto.Policy{Replicas: 1, Label: "ssd"}, `no live chunkserver has the label "ssd"`},
		{"a1* a2", proto.Policy{Replicas: 2, Label: "ssd"}, `2 chunkservers with the label "ssd", and the cluster has 1`},
		{"a1 a1 a1 a1 a1 a1 a1 a2 a3 a4 a5", coded(0), "needs 6 hosts, and the live chunkservers are on 5"},
		{"a1 a2 a3 a4 a5 a6", coded(0), ""},
		{"a1 a2 a3 b1 b2 c1", coded(proto.SpreadRack), "room for 5 shards"},
		{"a1 a2 a3 b1 b2 c1 d1", coded(proto.SpreadRack), ""},
	} {
		if got := registryAt(t, test.sites).Topology().Lacks(test.policy, 0); !strings.Contains(got, test.want) || (got == "") != (test.want == "") {
			t.Errorf("%v on %s: got %q, want %q", test.policy, test.sites, got, test.want)
		}
	}
}

func TestLargeRackDoesNotFillTheSample(t *testing.T) {
	r := registryAt(t, strings.Repeat("a1 a2 a3 a4 a5 a6 a7 a8 a9 ", 20)+"b1 c1")
	for range 50 {
		if chain := must(r.Extend(ReplicaRule(byRack), nil, 3, 2)); !slices.Contains(chain, 181) || !slices.Contains(chain, 182) {
			t.Fatalf("chain %v", chain)
		}
	}
}

// On any cluster the predicate accepts what placement chooses, and the moves that it asks for lead
// any other choice to a placement that it accepts.
func TestPlacementAndPredicateAgree(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		var words []string
		for range 3 + random.IntN(10) {
			words = append(words, string("abcd"[random.IntN(4)])+string("123"[random.IntN(3)])+"*"[:min(1, random.IntN(4))])
		}
		p := proto.Policy{Replicas: uint8(1 + random.IntN(3)), Spread: proto.Spread(random.IntN(3)), Label: "ssd"[:3*random.IntN(2)]}
		r, rule := registryAt(t, strings.Join(words, " ")), ReplicaRule(p)
		top := r.Topology()
		placed, _ := r.Extend(rule, nil, rule.Copies, rule.Copies)
		if random.IntN(2) == 0 {
			rule = ShardRule(p, 2, 1+random.IntN(2))
			if placed = r.PlaceShards(rule, 1, idle); (placed != nil) != top.CanPlace(rule, 1) {
				t.Fatalf("%+v on %v: placed %v, against CanPlace", rule, words, placed)
			}
			hosts, racks := map[string]bool{}, map[byte]int{}
			for _, id := range placed {
				at := words[id-1]
				if racks[at[0]]++; hosts[at[:2]] || p.Spread == proto.SpreadRack && racks[at[0]] > rule.Parity || p.Label != "" && len(at) == 2 {
					t.Fatalf("%+v on %v: placed %v", rule, words, placed)
				}
				hosts[at[:2]] = true
			}
		}
		if placed == nil {
			continue
		}
		var nodes []proto.NodeID
		for _, i := range random.Perm(len(words))[:rule.Copies] {
			nodes = append(nodes, proto.NodeID(i+1))
		}
		for range rule.Copies {
			count := top.Relocatable(nodes, rule, 1)
			keep := top.Choose(nil, nodes, rule.Copies-count, rule)
			targets := r.PlaceCopies(Copies{Rule: rule, Want: count, Keep: keep, Busy: idle, Allowed: func(id proto.NodeID) bool { return !slices.Contains(nodes, id) }})
			after := slices.Concat(keep, targets)
			if !top.Improves(nodes, targets, rule) || !top.Preserves(nodes, after, rule) {
				t.Fatalf("%+v on %v: the move from %v to %v would be refused", rule, words, nodes, after)
			}
			nodes = after
		}
		if top.Misplaced(placed, rule) || top.Misplaced(nodes, rule) || len(nodes) != rule.Copies {
			t.Fatalf("%+v on %v: %v or %v is misplaced", rule, words, placed, nodes)
		}
	}
}

func TestRebuiltShardsDoubleUpOnlyAsFarAsParity(t *testing.T) {
	r, rule := registryAt(t, "a1 a1 a1 a2"), ShardRule(proto.Policy{}, 2, 2)
	got := r.PlaceCopies(Copies{Rule: rule, Want: 3, Keep: []proto.NodeID{1, 4}, Busy: idle, Allowed: func(proto.NodeID) bool { return true }})
	if len(got) != 2 || !slices.Contains(got, 4) || !r.Topology().Misplaced(append(got, 1, 4), rule) {
		t.Errorf("rebuilt on %v", got)
	}
}

func TestCapacityFollowsThePolicy(t *testing.T) {
	r := registryAt(t, "a1* a2* a3 a4 b1 c1") // 500 MiB free each
	for want, p := range map[uint64]proto.Policy{
		3000: {Replicas: 1}, 500: {Replicas: 2, Label: "ssd"}, 2000: {Data: 4, Parity: 2},
		1000: {Data: 2, Parity: 1, Replicas: 6, MinReplicas: 6, Spread: proto.SpreadRack},
	} {
		if got := r.Capacity(p.WithDefaults()).FreeBytes; got != want*mib {
			t.Errorf("%v: %d MiB are free, want %d", p, got/mib, want)
		}
	}
}
