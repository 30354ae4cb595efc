package diagnosis

import (
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const withoutLabel = "on chunkservers without their policy's label"

// Misplacement says where the misplaced chunks are.
func Misplacement(s *pb.StatusReply) string {
	crowded := "on too few " + failureDomains(s)
	switch unlabeled := s.Policies.GetUnlabeled(); {
	case unlabeled == 0:
		return crowded
	case unlabeled < s.Chunks.GetMisplaced():
		return crowded + ", or " + withoutLabel
	}
	return withoutLabel
}

// failureDomains names what the copies of a misplaced chunk may share in this cluster.
func failureDomains(s *pb.StatusReply) string {
	if slices.ContainsFunc(s.Nodes, func(n *pb.NodeStatus) bool { return n.Rack != "" }) {
		return "hosts or racks"
	}
	return "hosts"
}

// Conversions describes the work that policies have left: the running job, the number of queued
// ones, the data to convert, and what blocks it.
func Conversions(s *pb.StatusReply) (lines []string) {
	if jobs := s.Policies.GetJobs(); len(jobs) > 0 {
		lines = append(lines, JobText(jobs[0]))
		if len(jobs) > 1 {
			lines = append(lines, counted(uint64(len(jobs)-1), "more tree is", "more trees are")+" queued")
		}
	}
	if left := s.Policies.GetConverting(); left.GetChunks() > 0 {
		lines = append(lines, fmt.Sprintf("%s (%s) left", counted(left.Chunks, "chunk", "chunks"), humanize.IBytes(left.Bytes)))
	}
	if n := s.Policies.GetBlocked(); n > 0 {
		lines = append(lines, counted(n, "chunk", "chunks")+" cannot be placed: "+s.Policies.Unplaceable)
	}
	return lines
}

// JobText describes a job that applies a policy to a tree.
func JobText(job *pb.PolicyJob) string {
	tree := "an enclosing tree" // whose path the master withholds
	if len(job.Path) > 0 {
		tree = fmt.Sprintf("%.300q", job.Path)
	}
	return fmt.Sprintf("%s is getting %v (%s so far)", tree, proto.PolicyOf(job.Policy), counted(job.Changed, "file", "files"))
}
