package state

import (
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// Named counts the inodes that a path leads to.
type Named struct{ Files, Directories, Others uint64 }

// Named leaves out the orphans: inodes that are reserved, or removed and not freed yet.
func (s *State) Named() Named {
	c := &s.counts
	return Named{c.files - (c.orphans - c.orphanDirs - c.orphanOthers), c.dirs - c.orphanDirs, c.others - c.orphanOthers}
}

// countOrphan adds 1 or -1 to the orphans of a type.
func (c *counts) countOrphan(kind uint32, by int) {
	c.orphans += uint64(by)
	switch kind {
	case typeFile:
	case typeDir:
		c.orphanDirs += uint64(by)
	default:
		c.orphanOthers += uint64(by)
	}
}

// PoliciesInUse returns the cluster's default, and then the other policies that have been set on
// inodes with a name. It visits every owner and every orphan.
func (s *State) PoliciesInUse() []proto.Policy {
	inUse := []proto.Policy{s.DefaultPolicy()}
	if !s.HasPolicies() {
		return inUse
	}
	inodes := make([]uint64, len(s.policies)+1)
	for key, number := range s.owners.numbers {
		inodes[key.policy] += uint64(s.owners.get(number).uses)
	}
	s.inodeTrie().walk(s.orphans, 0, func(slot uint32) bool {
		inodes[s.policyNumber(slot)]--
		return true
	})
	for i, p := range s.policies {
		if inodes[i+1] > 0 && !slices.Contains(inUse, p) {
			inUse = append(inUse, p)
		}
	}
	return inUse
}
