package diagnosis

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Dead reports whether a chunkserver is down that is expected to run.
func Dead(n *pb.NodeStatus) bool { return absent(n) && !n.Awaited }

// Awaited reports whether a new leader cannot tell yet if such a chunkserver runs.
func Awaited(n *pb.NodeStatus) bool { return absent(n) && n.Awaited }

func absent(n *pb.NodeStatus) bool { return !n.Alive && n.Maintenance == 0 && !Emptied(n) }

// Settling reports whether a new leader is still learning the state of the chunkservers.
func Settling(s *pb.StatusReply) bool {
	return s.SafeMode || slices.ContainsFunc(s.Nodes, func(n *pb.NodeStatus) bool { return n.Awaited && !Emptied(n) })
}

// Unreachable reports whether a chunkserver that is expected to serve is alive, but out of reach of
// the others.
func Unreachable(n *pb.NodeStatus) bool { return n.Unreachable && n.Maintenance == 0 && !Emptied(n) }

// Emptied reports whether a decommissioned chunkserver has given up all its chunks.
func Emptied(n *pb.NodeStatus) bool { return n.Decommissioned && n.ToMove == 0 }

// unreported reports whether the master has yet to learn which chunks a chunkserver holds.
func unreported(n *pb.NodeStatus) bool { return n.Reporting && n.Chunks > 0 }

func staying(n *pb.NodeStatus) bool { return n.Alive && !n.Decommissioned && n.Maintenance == 0 }

// Writable counts the chunkservers that can be given new chunks under the default policy.
func Writable(s *pb.StatusReply) uint32 { return writable(s, s.Policies.GetDefaultPolicy()) }

func offering(nodes []*pb.NodeStatus, policy *pb.Policy) []*pb.NodeStatus {
	return filter(nodes, func(n *pb.NodeStatus) bool { return proto.PolicyOf(policy).Allows(proto.Site{Labels: n.Labels}) })
}

func writable(s *pb.StatusReply, policy *pb.Policy) uint32 {
	return uint32(len(filter(offering(s.Nodes, policy), func(n *pb.NodeStatus) bool {
		return staying(n) && !n.Unreachable && slices.ContainsFunc(n.Disks, func(d *pb.DiskStatus) bool { return d.Fault == "" })
	})))
}

// Hangs reports whether a disk does not respond.
func Hangs(d *pb.DiskStatus) bool { return strings.HasPrefix(d.Fault, proto.DiskHangs) }

// Latencies describes how long a disk takes.
func Latencies(d *pb.DiskStatus) string {
	const us = time.Microsecond
	return fmt.Sprintf("a synced write takes %v and a read %v", time.Duration(d.LatencyUs)*us, time.Duration(d.ReadLatencyUs)*us)
}

func hasHungDisk(n *pb.NodeStatus) bool { return n.Alive && slices.ContainsFunc(n.Disks, Hangs) }

func hasFullDisk(n *pb.NodeStatus) bool {
	return slices.ContainsFunc(n.Disks, func(d *pb.DiskStatus) bool { return d.Fault == proto.DiskFull })
}

// canRebalance reports whether a disk has room for replicas of a chunkserver. Another server's
// counts only if there are more servers than replicas, or it would have those chunks already.
func canRebalance(s *pb.StatusReply, from *pb.NodeStatus) bool {
	hasRoom := func(d *pb.DiskStatus) bool { return d.Fault == "" && !d.Sick && d.FreeBytes > d.TotalBytes/lowSpace }
	return slices.ContainsFunc(s.Nodes, func(n *pb.NodeStatus) bool {
		return (n == from || InService(s) > s.Replicas) && staying(n) && !n.Unreachable && slices.ContainsFunc(n.Disks, hasRoom)
	})
}

func filter[T any](all []T, keep func(T) bool) (kept []T) {
	for _, v := range all {
		if keep(v) {
			kept = append(kept, v)
		}
	}
	return kept
}

// DrainProgress describes a disk that is decommissioned.
func DrainProgress(d *pb.DiskStatus) string {
	left := "decommissioning: " + counted(d.Replicas, "chunk", "chunks") + " left"
	switch {
	case d.Replicas == 0 && d.Quarantined > 0:
		return "decommissioned: safe to remove, but for " + counted(d.Quarantined, "replica", "replicas") + " in quarantine"
	case d.Replicas == 0:
		return "decommissioned: safe to remove"
	case d.Sick:
		return left + ", for other chunkservers to take"
	}
	return left
}
