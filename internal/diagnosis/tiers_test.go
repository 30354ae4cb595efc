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
