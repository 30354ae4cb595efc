package admin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/meta/internal/coding"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/repair"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// checkCoded checks a coded chunk. It returns false if the verdict depends on a block report that is
// under way.
func (f *fsck) checkCoded(t *registry.Topology, c state.Chunk) (known bool) {
	h, active := f.cfg.Chains.Shards(c), f.cfg.Repair.Active(c.ID)
	if slices.ContainsFunc(h.Members, func(m registry.Member) bool { return m.Presumed && m.Unreachable == 0 }) {
		return false
	}
	verdict := f.cfg.Repair.Judge(t, f.tree, c, 0)
	if now, _ := f.cfg.Store.Chunk(c.ID); now.Version != c.Version { // its shards have been freed meanwhile
		return true
	}
	good := fmt.Sprintf("%d of %d shards are good and %d are needed: %s", h.Count(h.Good), len(h.Members), c.Coding.Data, f.badShards(h))
	switch {
	case verdict == repair.Missing || h.Count(h.WillServe) < int(c.Coding.Data):
		f.addFinding(c, &pb.FsckFinding{Kind: pb.FsckKind_FSCK_LOST, Detail: good, Remedy: lostShardsRemedy(h), BeyondAccept: true})
	case active && f.cfg.Repair.Obstacle() == "":
	case verdict == repair.Degraded && h.Margin() < 0:
		f.add(c, pb.FsckKind_FSCK_UNDER_REPLICATED, good, "it cannot be read until the doubted shards have matched their checksums; they are being verified")
	case verdict == repair.Degraded && (f.cfg.Coding.CanRepair(t.KeepingReserve(), h) || h.Margin() == 0 && f.cfg.Coding.CanRepair(t, h)):
		f.add(c, pb.FsckKind_FSCK_UNDER_REPLICATED, good, f.underRepair())
	case verdict == repair.Degraded:
		f.add(c, pb.FsckKind_FSCK_UNDER_REPLICATED, good, "add chunkservers or space, or bring back those that are down; nothing is lost")
	case verdict == repair.Misplaced || verdict == repair.Unlabeled:
		f.addMisplacedShards(t, h, verdict)
	}
	return true
}

// badShards says what is wrong with each shard that is not good.
func (f *fsck) badShards(h health.Shards) string {
	var list []string
	for i, member := range h.Members {
		var what string
		switch held := member.Holds; {
		case !member.Alive:
			what = fmt.Sprintf("(%s) is down", f.cfg.Nodes.LastAddress(member.Node))
		case member.Unreachable > 0:
			what = "is unreachable or has not reported"
		case held.Offline():
			what = "has it on a dead or hung disk"
		case held.Version == 0:
			what = "does not have it"
		case held.Corrupt || held.Accused:
			what = "has a corrupt one"
		case held.Unclean:
			what = "has not verified it"
		case held.Failing:
			what = "has it on a failed disk"
		case !h.Good(i):
			what = "has a newer version than the master"
		default:
			continue
		}
		list = append(list, fmt.Sprintf("shard %d: chunkserver %d %s", i, member.Node, what))
	}
	return strings.Join(list, ", ")
}

func lostShardsRemedy(h health.Shards) string {
	mayReturn := h.Count(func(i int) bool { return !h.Members[i].Alive || h.WillServe(i) })
	if mayReturn >= int(h.Chunk.Coding.Data) {
		return "bring back chunkservers that are down; then nothing is lost"
	}
	return "bring back the disks of the missing shards, or restore the file from a copy; its other chunks can still be read"
}

func (f *fsck) addMisplacedShards(t *registry.Topology, h health.Shards, verdict repair.Verdict) {
	c := h.Chunk
	holders, problem := c.Coding.Nodes(), "shards share a host"
	remedy := "no better place can take one now: bring chunkservers back, add some, or add space; nothing is lost"
	named := holders
	switch {
	case verdict == repair.Unlabeled:
		problem = fmt.Sprintf("shards are on chunkservers without the label %q", coding.Rule(c).Label)
		named = slices.DeleteFunc(slices.Clone(holders), func(id proto.NodeID) bool { return t.Offers(id, coding.Rule(c).Label) })
		remedy = labelRemedy
	case t.Spread(holders) == len(holders):
		problem = fmt.Sprintf("more than %d shards share a rack", c.Coding.Parity)
	}
	if t.KeepingReserve().Relocatable(holders, coding.Rule(c), coding.ShardBytes(c)) > 0 {
		remedy = "they are being moved; nothing is lost"
	}
	f.add(c, pb.FsckKind_FSCK_MISPLACED, fmt.Sprintf("%s (chunkservers %v)", problem, named), remedy)
}
