package diagnosis

import (
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// InService counts the chunkservers that run and are neither decommissioned nor in maintenance.
func InService(s *pb.StatusReply) uint32 { return uint32(len(filter(s.Nodes, staying))) }

// ChunksToCopy counts the chunks that need more replicas, or need them elsewhere.
func ChunksToCopy(s *pb.StatusReply) uint64 {
	count := s.Chunks.GetUnderReplicated() + s.Chunks.GetMisplaced()
	for _, n := range s.Nodes {
		count += n.ToMove
	}
	return count
}

// mayNeedMore is false if the chunkservers in service are known to suffice for every policy in use.
func mayNeedMore(s *pb.StatusReply) bool {
	return len(s.Policies.GetInUse()) == 0 || slices.ContainsFunc(s.Policies.InUse, func(use *pb.PolicyInUse) bool {
		p := proto.PolicyOf(use.Policy)
		return use.Chunks > 0 && InService(s) < uint32(max(p.Replicas, p.Data+p.Parity))
	})
}

// RepairText describes the progress of repair, or what it waits for.
func RepairText(s *pb.StatusReply) string {
	r := s.Repair
	switch {
	case r.GetStalled() != "":
		return "stalled: " + r.Stalled
	case r.GetWaiting()+r.GetActive() > 0:
	case r.GetPaused() > 0:
		return pauseText(r)
	case ChunksToCopy(s) == 0:
		return "idle"
	case slices.ContainsFunc(s.Nodes, Awaited):
		return "waiting: for chunkservers to reach the new leader"
	case slices.ContainsFunc(s.Nodes, func(n *pb.NodeStatus) bool { return n.Maintenance != 0 }):
		return "waiting: chunks on chunkservers in maintenance are not re-replicated"
	case InService(s) < s.Replicas && mayNeedMore(s):
		return fmt.Sprintf("waiting: for chunkservers; %d in service, but each chunk needs %d", InService(s), s.Replicas)
	case s.Policies.GetUnplaceable() != "":
		return "waiting: " + s.Policies.Unplaceable
	case s.Policies.GetUnlabeled() > 0:
		return "waiting: briefly for chunks that are being written, or for chunkservers with the policy's label and free space"
	default:
		return "waiting: briefly for chunks that are being written, or for chunkservers with free space"
	}
	moving := ""
	if r.Moving > 0 {
		moving = fmt.Sprintf(" (%s only to relocate)", humanize.Comma(int64(r.Moving)))
	}
	text := fmt.Sprintf("%s queued%s, %s being copied, %s left", counted(r.Waiting, "chunk", "chunks"), moving, humanize.Comma(int64(r.Active)), humanize.IBytes(r.BytesLeft))
	if r.BytesPerSecond > 0 {
		text += fmt.Sprintf(", at %s/s", humanize.IBytes(r.BytesPerSecond))
	}
	if r.Limit > 0 {
		text += fmt.Sprintf(" (limit %s/s per chunkserver)", humanize.IBytes(r.Limit))
	}
	if r.SecondsLeft > 0 {
		text += fmt.Sprintf(", about %v remaining", time.Duration(r.SecondsLeft)*time.Second)
	}
	if r.Paused > 0 {
		text += "; " + pauseText(r)
	}
	return text
}
