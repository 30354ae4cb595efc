package identity

import (
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/proto"
)

// featureLevel is 0 until a master has accepted this process. Until then the directories keep their
// formats, so that a release which was started too early can be rolled back.
func (s *Identity) featureLevel() proto.FeatureLevel { return proto.FeatureLevel(s.level.Load()) }

// AllowsCopyFlags reports whether the footers in a directory may have chunkfile.FlagsOfCopy.
func (s *Identity) AllowsCopyFlags(d *datadir.Dir) bool {
	return s.featureLevel() != 0 || d.Superblock().CopyFlags
}

// AllowsProofs reports whether footers may have a chunkfile.Proof.
func (s *Identity) AllowsProofs() bool { return s.featureLevel() >= proto.FeatureLevel17 }

// AllowsWriteCounts reports whether footers may count writes.
func (s *Identity) AllowsWriteCounts() bool { return s.featureLevel() >= proto.FeatureLevel17 }

// LearnLevel notes the cluster's feature level. If it returns true, StoreLevel must follow.
func (s *Identity) LearnLevel(level proto.FeatureLevel) (isNew bool) {
	known := s.featureLevel()
	return level > known && s.level.CompareAndSwap(uint32(known), uint32(level))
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
