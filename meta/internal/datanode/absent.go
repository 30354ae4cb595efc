package datanode

import (
	"slices"
	"strings"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Two kinds of process lack some of a chunkserver's disks: one that was started on bare mount points,
// and one that got only a part of the disks of a dead host.

// checkUnformatted refuses to let a new chunkserver take over the address of one that still counts.
// Paths that the old one is known not to have used cannot be its mount points.
func (s *Service) checkUnformatted(req *pb.RegisterDataNodeRequest) error {
	if err := s.checkMounted(req); err != nil {
		return err
	}
	var nodes []state.NodeInfo
	s.cfg.Store.Read(func(st *state.State) { nodes = st.Nodes() })
	for _, n := range slices.Backward(nodes) {
		if !s.mayBe(n, req.Address) || n.Decommissioned {
			continue
		}
		if old := s.cfg.Nodes.Disks(n.ID); len(old) == 0 || overlap(old, req.Disks, (*pb.DiskStatus).GetPath) {
			return process{address: req.Address}.refusal(proto.Exists, "its data directories are empty, but chunkserver %d had this address: mount its disks; "+
				"if they are gone for good, run distrifs-chunkd --format with the same --config or --dir", n.ID)
		}
	}
	return nil
}

// mayBe reports whether a process at an address may be a new start of n. One that picks a free port
// names port 0, and may be any chunkserver of its host that is not connected.
func (s *Service) mayBe(n state.NodeInfo, address string) bool {
	if host, free := strings.CutSuffix(address, ":0"); free {
		return strings.HasPrefix(n.Address, host+":") && !s.cfg.Nodes.Connected(n.ID)
	}
	return n.Address == address
}

// checkMounted has a chunkserver wait while the master itself seems to run on a bare mount point. It
// then neither joins that cluster nor exits, and is there when the master has its disk.
func (s *Service) checkMounted(req *pb.RegisterDataNodeRequest) error {
	if reason := s.cfg.Freshness.UnmountedReason(); reason != "" {
		return process{address: req.Address}.refusal(proto.Unavailable, "wrong cluster: %s", reason)
	}
	return nil
}

// checkSplit refuses a process whose disks belong to a running chunkserver that does not have them.
// They are no copies, so they may hold the only replica of a chunk.
func (s *Service) checkSplit(p process, disks []*pb.DiskStatus, running state.NodeInfo) error {
	held := s.cfg.Nodes.Disks(running.ID)
	identified := func(d *pb.DiskStatus) bool { return d.Id != "" }
	if !slices.ContainsFunc(disks, identified) || !slices.ContainsFunc(held, identified) {
		return nil // one of the two is of release 0.5.0
	}
	held = slices.DeleteFunc(slices.Clone(held), (*pb.DiskStatus).GetFailed) // it may have been pulled out
	if overlap(held, disks, (*pb.DiskStatus).GetId) {
		return nil
	}
	if !slices.ContainsFunc(disks, func(d *pb.DiskStatus) bool { return !d.Decommissioned || d.Replicas > 0 }) {
		return p.refusal(proto.Exists, "its disks were drained from chunkserver %d: stop it, and run distrifs-chunkd --format with a --dir for each", running.ID)
	}
	return p.refusal(proto.Exists, "its disks belong to chunkserver %d, which runs on %s without them, and may hold the only replica of some files: "+
		"keep them, stop both servers, attach all their disks to one host and start one chunkserver with a --dir for each", running.ID, running.Address)
}

// overlap reports whether a disk of a and one of b have the same key, other than "".
func overlap(a, b []*pb.DiskStatus, key func(*pb.DiskStatus) string) bool {
	keys := map[string]bool{}
	for _, d := range a {
		keys[key(d)] = key(d) != ""
	}
	return slices.ContainsFunc(b, func(d *pb.DiskStatus) bool { return keys[key(d)] })
}
