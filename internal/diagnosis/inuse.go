package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Chunks counts the chunks that hold file data.
func Chunks(s *pb.StatusReply) uint64 {
	return s.Chunks.GetTotal() - min(s.Chunks.GetAssigned(), s.Chunks.GetTotal())
}

// FreeText gives the free and the total space.
func FreeText(space *pb.UsableSpace) string {
	return humanize.IBytes(space.GetFreeBytes()) + " of " + humanize.IBytes(space.GetTotalBytes())
}

// OtherPolicies returns the policies in use besides the default.
func OtherPolicies(s *pb.StatusReply) []*pb.PolicyInUse {
	inUse := s.Policies.GetInUse()
	return inUse[min(1, len(inUse)):]
}

// PolicyName names a policy by its directories, as far as they are known, and its terms.
func PolicyName(use *pb.PolicyInUse) string {
	if len(use.Paths) == 0 {
		return fmt.Sprintf("(%v)", proto.PolicyOf(use.Policy))
	}
	return fmt.Sprintf("%.100s (%v)", strings.Join(use.Paths, ", "), proto.PolicyOf(use.Policy))
}

// PolicyState says in a few words whether the cluster can follow a policy.
func PolicyState(s *pb.StatusReply, use *pb.PolicyInUse) (string, Severity) {
	if slices.ContainsFunc(s.Nodes, Awaited) {
		return "unknown", OK
	}
	if _, lack, severity := shortfall(s, use); lack != "" {
		return lack, severity
	}
	if note := cmp.Or(TierNote(use.Tiers, 0), TierNote(use.Tiers, 1)); note != "" {
		return note, Warning
	}
	if hasOneReplica(use) {
		return "no redundancy", OK
	}
	return "can be placed", OK
}

// shortfall says what the cluster lacks for a policy, if anything, and the code of that problem.
func shortfall(s *pb.StatusReply, use *pb.PolicyInUse) (code, lack string, severity Severity) {
	p := use.Policy
	switch n := writable(s, p); {
	case n < p.GetMinReplicas():
		return "policy_unwritable", fmt.Sprintf("%s, but a write needs %d", takeChunks(n, p), p.MinReplicas), Critical
	case use.Unplaceable != "" && len(use.Tiers) == 0: // tiers have problems of their own
		return "policy_unplaceable", use.Unplaceable, Warning
	case n < p.GetReplicas():
		return "policy_unplaceable", fmt.Sprintf("%s, but each should have %d replicas", takeChunks(n, p), p.Replicas), Warning
	case isLow(use.Usable):
		return "low_space", "only " + FreeText(use.Usable) + " is free", Warning
	}
	return "", "", OK
}

func takeChunks(servers uint32, p *pb.Policy) string {
	with := ""
	if p.GetLabel() != "" {
		with = fmt.Sprintf(" with the label %q", p.Label)
	}
	if p.GetColdLabel() != "" {
		with += fmt.Sprintf(" or %q", p.ColdLabel)
	}
	return counted(uint64(servers), "chunkserver"+with+" takes", "chunkservers"+with+" take") + " new chunks"
}

// policies judges each policy in use. It leaves out what writes has said of the same chunkservers.
func (j *judge) policies() {
	said := map[string]bool{
		"policy_unwritable":  j.has("writes_blocked", "cluster_full"),
		"policy_unplaceable": j.has("writes_blocked", "cluster_full", "too_few_chunkservers"),
		"low_space":          j.has("writes_blocked", "cluster_full", "low_space"),
	}
	found := map[string][]string{}
	for _, use := range j.Policies.GetInUse() {
		code, lack, _ := shortfall(j.StatusReply, use)
		sameServers := use.Policy.GetLabel() == j.Policies.DefaultPolicy.GetLabel() && use.Policy.GetColdLabel() == j.Policies.DefaultPolicy.GetColdLabel()
		if code != "" && !(said[code] && sameServers) {
			found[code] = append(found[code], PolicyName(use)+": "+lack)
		}
	}
	report := func(severity Severity, code, state, remedy string) {
		if list := found[code]; len(list) > 0 {
			j.add(severity, code, listed(list, "policy "+state, "policies "+strings.Replace(state, "is ", "are ", 1), strings.TrimSpace), remedy)
		}
	}
	remedy := j.placementRemedy() + " Or end a maintenance, free space, or set another policy."
	report(Critical, "policy_unwritable", "is not writable", remedy)
	report(Warning, "policy_unplaceable", "cannot be met", remedy)
	report(Warning, "low_space", "is short of space", j.makeSpace())
	j.tiers()
}

func hasOneReplica(use *pb.PolicyInUse) bool { return proto.PolicyOf(use.Policy).Survives() == 0 }

func (j *judge) singleReplicas() {
	name := func(use *pb.PolicyInUse) string {
		return PolicyName(use) + " with " + counted(use.Chunks, "chunk", "chunks")
	}
	if single := filter(OtherPolicies(j.StatusReply), hasOneReplica); len(single) > 0 {
		j.add(OK, "single_replica", listed(single, "policy keeps only one replica", "policies keep only one replica", name),
			"That data is lost if its disk fails. If it matters, run 'distrifs policy set -r PATH --default'.")
	}
}

// hasSingleCopies reports whether a policy leaves data without redundancy.
func (j *judge) hasSingleCopies() bool {
	return j.Replicas == 1 || slices.ContainsFunc(j.Policies.GetInUse(), func(use *pb.PolicyInUse) bool { return hasOneReplica(use) && use.Chunks > 0 })
}
