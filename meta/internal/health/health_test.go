package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// assess builds a committed chunk at version 3 from one word per member.
func assess(words string) Chain {
	c := state.Chunk{Version: 3, Committed: true}
	var members []registry.Member
	for i, word := range strings.Fields(words) {
		m := registry.Member{Node: proto.NodeID(i + 1), Alive: true, Connected: true, Known: true}
		m.Holds = map[string]registry.Replica{
			"good": {Version: 3}, "previous": {Version: 2}, "old": {Version: 1},
			"unclean": {Version: 3, Unclean: true}, "corrupt": {Version: 3, Corrupt: true},
			"failing": {Version: 3, Failing: true}, "broken": {Version: 3, Broken: true},
			"hung": {Version: 3, Slow: true, Failing: true}, "stuck": {Version: 2, Failing: true},
		}[word]
		switch word {
		case "silent", "maintenance":
			m = registry.Member{Node: m.Node, Maintenance: word == "maintenance"}
		case "dead":
			m = registry.Member{Node: m.Node, Silence: time.Hour}
		}
		c.Chain, members = append(c.Chain, m.Node), append(members, m)
	}
	return Assess(c, members, time.Minute)
}

func TestAssess(t *testing.T) {
	for words, want := range map[string][]Status{
		"good previous old":    {Good, Lagging, Lost},
		"silent dead empty":    {Pending, Lost, Lost},
		"unclean corrupt good": {Lost, Lost, Good},
		"failing good dead":    {Lost, Good, Lost},
		"failing dead dead":    {Good, Lost, Lost},
	} {
		if got := assess(words).Status; !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", words, got, want)
		}
	}
}

func TestPlanRepair(t *testing.T) {
	type nodes = []proto.NodeID
	for words, want := range map[string]RepairPlan{
		"good good dead":               {Keep: nodes{1, 2}, Sources: nodes{1, 2}, Add: 1},
		"good corrupt good":            {Keep: nodes{1, 3}, Sources: nodes{1, 3}, Refill: nodes{2}},
		"good good silent":             {},
		"good silent dead":             {Keep: nodes{1, 2}, Sources: nodes{1}, Add: 1},
		"good maintenance maintenance": {},
		"good previous dead":           {Resync: nodes{2}},
		"corrupt unclean unclean":      {Resync: nodes{2}},
		"silent unclean unclean":       {},
		"good stuck good":              {Keep: nodes{1, 3}, Sources: nodes{1, 3}, Refill: nodes{2}},
		"hung dead dead":               {},
		"hung failing dead":            {Keep: nodes{1, 2}, Sources: nodes{2}, Add: 3, Rescue: true},
		"stuck failing empty":          {Keep: nodes{1, 2}, Sources: nodes{2}, Refill: nodes{3}, Add: 2, Rescue: true},
		"stuck dead dead":              {Keep: nodes{1}, Sources: nodes{1}, Add: 3, Rescue: true},
		"failing maintenance":          {Keep: nodes{1, 2}, Sources: nodes{1}, Add: 3, Rescue: true},
		"failing previous dead":        {Resync: nodes{2}},
		"broken good good":             {Fence: true},
		"corrupt dead corrupt":         {Patch: nodes{1, 3}},
	} {
		if got := assess(words).PlanRepair(3, 2); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s: %+v, want %+v", words, got, want)
		}
	}
}

func TestRepeatedAccuserIsDropped(t *testing.T) {
	h := assess("good good good")
	for accuser, want := range map[proto.NodeID][]proto.NodeID{0: {1, 3}, 1: {2, 3}, 3: {1, 3}} {
		if got := h.Survivors(false, []proto.NodeID{2}, accuser); !slices.Equal(got, want) {
			t.Errorf("previous accuser %d: %v, want %v", accuser, got, want)
		}
	}
}

func TestMayLoseWrites(t *testing.T) {
	h := assess("unclean previous empty")
	if h.MayLoseWrites([]proto.NodeID{1, 2}) || !h.MayLoseWrites([]proto.NodeID{1, 3}) {
		t.Error("only a chain without the lagging member may lose writes")
	}
}

// Among equally trusted members, the source of a resync is one whose disk is not slow.
func TestResyncSourceAvoidsSlowDisks(t *testing.T) {
	c := state.Chunk{Version: 2, Chain: []proto.NodeID{1, 2, 3}}
	member := func(node proto.NodeID, version proto.Version, slow bool) registry.Member {
		return registry.Member{Node: node, Alive: true, Connected: true, Known: true, Holds: registry.Replica{Version: version, Slow: slow}}
	}
	for name, test := range map[string]struct {
		members []registry.Member
		want    proto.NodeID
	}{
		"the version before":         {[]registry.Member{member(1, 1, true), member(2, 1, false), member(3, 1, false)}, 2},
		"a better one comes first":   {[]registry.Member{member(1, 1, false), member(2, 2, true), member(3, 1, false)}, 2},
		"there are none but slow":    {[]registry.Member{member(1, 1, true), member(2, 1, true), member(3, 1, true)}, 1},
		"both are of the chunk's":    {[]registry.Member{member(1, 2, true), member(2, 1, false), member(3, 2, false)}, 3},
		"one is older, and not slow": {[]registry.Member{member(1, 1, true), member(2, 0, false), member(3, 0, false)}, 1},
	} {
		if got := Assess(c, test.members, time.Minute).ResyncSource(c.Chain).Node; got != test.want {
			t.Errorf("%s: chunkserver %d, want %d", name, got, test.want)
		}
	}
}
