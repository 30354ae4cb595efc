package diagnosis

import (
	"slices"

	"github.com/distrifs/distrifs/proto/pb"
)

// tierProblems are by index into the tiers of a policy: the fast one, and then the cold one.
var tierProblems = [...]struct{ code, state, effect string }{
	{"fast_tier_unavailable", "cannot use the fast tier", "new data goes to the cold tier"},
	{"cold_tier_unavailable", "cannot use the cold tier", "idle data stays on the fast tier"},
}

// TierNote says what follows from a tier that cannot take data, and why it cannot. It is empty
// for one that can.
func TierNote(tiers []*pb.TierStatus, i int) string {
	if i >= min(len(tiers), len(tierProblems)) || tiers[i].Unavailable == "" {
		return ""
	}
	if !slices.ContainsFunc(tiers, func(t *pb.TierStatus) bool { return t.Unavailable == "" }) {
		return "neither tier meets the policy: " + tiers[i].Unavailable
	}
	return tierProblems[i].effect + ", because " + tiers[i].Unavailable
}

// tiers reports each tier that cannot take data, once for each reason. Writes go on while either can.
func (j *judge) tiers() {
	for i, problem := range tierProblems {
		affected := filter(j.Policies.GetInUse(), func(use *pb.PolicyInUse) bool { return TierNote(use.Tiers, i) != "" })
		for len(affected) > 0 {
			note := TierNote(affected[0].Tiers, i)
			alike := func(use *pb.PolicyInUse) bool { return TierNote(use.Tiers, i) == note }
			policies := listed(filter(affected, alike), "policy "+problem.state, "policies "+problem.state, PolicyName)
			j.add(Warning, problem.code, policies+" For now, "+note+".",
				"Check the labels in 'distrifs status'. Start or add chunkservers with the label, or free space on them.")
			affected = slices.DeleteFunc(affected, alike)
		}
	}
}
