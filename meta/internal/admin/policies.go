package admin

import (
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/repair"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// policyStatus describes the policies that inodes have, of which the first is the default, and any
// other that chunks have.
func (s *Service) policyStatus(policies []proto.Policy, census repair.Census) *pb.PolicyStatus {
	status := &pb.PolicyStatus{
		DefaultPolicy: policies[0].Wire(), Unlabeled: census.Unlabeled,
		Converting: &pb.PolicyAmount{Chunks: census.Converting, Bytes: census.ConvertingBytes},
	}
	for p := range census.ByPolicy {
		if !slices.Contains(policies, p) {
			policies = append(policies, p)
		}
	}
	slices.SortFunc(policies[1:], func(a, b proto.Policy) int { return strings.Compare(a.String(), b.String()) })
	var anySet bool
	s.cfg.Store.Read(func(st *state.State) { anySet = st.HasPolicies() })
	var lacks []string
	topology := s.cfg.Nodes.Topology()
	for _, p := range policies {
		use := &pb.PolicyInUse{Policy: p.Wire(), Unplaceable: topology.Lacks(p, 0)}
		if capacity := s.cfg.Nodes.Capacity(p); !capacity.Starting {
			use.Usable = &pb.UsableSpace{TotalBytes: capacity.TotalBytes, FreeBytes: capacity.AvailableBytes}
			use.Tiers = s.cfg.Nodes.Tiers(topology, p)
		}
		if own := census.ByPolicy[p]; own != nil {
			if use.Chunks = own.Chunks; anySet && own.Unmet > 0 && use.Unplaceable != "" {
				status.Blocked += own.Converting
				lacks = append(lacks, use.Unplaceable)
			}
		}
		status.InUse = append(status.InUse, use)
	}
	const most = 3
	slices.Sort(lacks)
	lacks = slices.Compact(lacks)
	status.Unplaceable = strings.Join(lacks[:min(len(lacks), most)], "; ")
	return status
}

// Limits of the search for the directories on which policies are set. The state has no index of
// them, and most are near the root.
const (
	searchedEntries = 1 << 14
	searchedPerDir  = 1 << 10
	pathsPerPolicy  = 3
)

// findPaths names some directories that have each policy while their parents do not.
func (s *Service) findPaths(inUse []*pb.PolicyInUse) {
	if inUse[0].Paths = []string{"/"}; len(inUse) == 1 {
		return
	}
	others := map[proto.Policy]*pb.PolicyInUse{}
	for _, use := range inUse[1:] {
		others[proto.PolicyOf(use.Policy)] = use
	}
	type dir struct {
		inode proto.InodeID
		path  string
	}
	queue := []dir{{proto.RootInode, ""}}
	for left := searchedEntries; left > 0 && len(queue) > 0; queue = queue[1:] {
		at, until := queue[0], max(0, left-searchedPerDir)
		s.cfg.Store.Read(func(st *state.State) {
			above, _ := st.PolicyOf(at.inode)
			st.ReadDir(at.inode, 0, func(e state.DirEntry) bool {
				if e.Type == posix.TypeDir && len(at.path)+len(e.Name) < state.MaxAddress {
					path := at.path + "/" + printable.Valid(string(e.Name))
					queue = append(queue, dir{e.Inode, path})
					if p, _ := st.PolicyOf(e.Inode); p != above && others[p] != nil && len(others[p].Paths) < pathsPerPolicy {
						others[p].Paths = append(others[p].Paths, path)
					}
				}
				left--
				return left > until
			})
		})
	}
	for _, use := range others {
		slices.Sort(use.Paths)
	}
}
