package diagnosis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestTierWarningGivesEachReasonOnce(t *testing.T) {
	s := withPolicy(proto.Policy{})
	for n, reason := range []string{"ssd is full", "nvme is down", "ssd is full"} {
		s.Policies.InUse = append(s.Policies.InUse, &pb.PolicyInUse{
			Policy: s.Policies.DefaultPolicy, Paths: []string{fmt.Sprint("/tiered", n)}, Usable: s.Usable,
			Tiers: []*pb.TierStatus{{Unavailable: reason}, {}},
		})
	}
	problems := Of(s, time.Now()).Problems
	if len(problems) != 2 {
		t.Fatalf("problems %v, want one for each reason", problems)
	}
	for n, parts := range [][]string{{"2 policies", "/tiered0", "/tiered2", "ssd is full"}, {"1 policy", "/tiered1", "nvme is down"}} {
		for _, part := range parts {
			if text := fmt.Sprint(problems[n]); strings.Count(text, part) != 1 {
				t.Errorf("%s: want %q once", text, part)
			}
		}
	}
}

func TestTierNoteNamesOnlyAUsableFallback(t *testing.T) {
	up, down := &pb.TierStatus{}, &pb.TierStatus{Unavailable: "it is down"}
	const neither = "neither tier meets the policy: it is down"
	for tiers, want := range map[[2]*pb.TierStatus][2]string{
		{up, up}:     {},
		{down, up}:   {"new data goes to the cold tier, because it is down", ""},
		{up, down}:   {"", "idle data stays on the fast tier, because it is down"},
		{down, down}: {neither, neither},
	} {
		if got := [2]string{TierNote(tiers[:], 0), TierNote(tiers[:], 1)}; got != want {
			t.Errorf("%v: got %q, want %q", tiers, got, want)
		}
	}
}
