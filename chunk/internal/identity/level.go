package identity

import (
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/proto"
)

// At each of these levels the superblock gets a new format, which older chunkservers refuse.
const (
	compactLevel   = proto.FeatureLevel6  // compact replicas, which they would take for damaged
	copyFlagsLevel = proto.FeatureLevel16 // footers that mark the replicas of a copied directory
	groupedLevel   = proto.FeatureLevel16 // the grouped layout, for new directories
)

func (s *Identity) featureLevel() proto.FeatureLevel { return proto.FeatureLevel(s.level.Load()) }

// AllowsCopyFlags reports whether the footers in a directory may have chunkfile.FlagsOfCopy.
func (s *Identity) AllowsCopyFlags(d *datadir.Dir) bool {
	return s.featureLevel() >= copyFlagsLevel || d.Superblock().CopyFlags
}

// AllowsProofs reports whether footers may have a chunkfile.Proof.
func (s *Identity) AllowsProofs() bool { return s.featureLevel() >= proto.FeatureLevel17 }

// AllowsWriteCounts reports whether footers may count writes.
func (s *Identity) AllowsWriteCounts() bool { return s.featureLevel() >= proto.FeatureLevel17 }

// LearnLevel notes the cluster's feature level. If it returns true, StoreLevel must follow.
func (s *Identity) LearnLevel(level proto.FeatureLevel) (isNew bool) {
	known := s.featureLevel()
	return level >= compactLevel && level > known && s.level.CompareAndSwap(uint32(known), uint32(level))
}

// StoreLevel updates the superblocks. A directory that fails keeps its format, and tries
// again at the next registration.
func (s *Identity) StoreLevel() {
	s.joining.Lock()
	defer s.joining.Unlock()
	if err := s.saveMembership(s.membership.Load()); err != nil {
		s.log.Warn("cannot store the cluster's feature level", "error", err)
	}
}
