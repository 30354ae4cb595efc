package store

import (
	"slices"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// HandleRollback durably marks every replica as unclean, and starts an incarnation after the newest
// that the master knows. After an error it must be called again.
//
// Data directories can be rolled back, from a backup or with a snapshot of the machine. Their
// replicas then match their checksums and many have the right version, but they lack later writes.
// Only the incarnation shows it: the master's log has one that these directories have not seen. So
// before any replica is reported, all are marked as outdated: each is resynced from another server,
// and becomes authoritative only at an operator's request.
func (s *Store) HandleRollback(newest uint64) error {
	s.log.Error("the data directories are an older copy; their replicas will be compared with others before use",
		"incarnation", s.identity.Incarnation(), "newest", newest, "replicas", s.replicas.Count())
	if err := s.replicas.MarkAllUnclean(nil, replica.Outdated); err != nil {
		return err
	}
	return s.identity.RestartAfter(max(newest, s.identity.Incarnation()))
}

// loadMark reads a directory's restore mark and counts its quarantined files.
func (s *Store) loadMark(vol *replica.Volume) {
	var cluster proto.ClusterID
	if m := s.identity.Membership(); m != nil {
		cluster = m.Cluster
	}
	vol.CountQuarantined()
	vol.LoadMark(cluster)
}

// RestoreMark returns the oldest epoch and the highest generation. An empty directory needs no
// mark.
func (s *Store) RestoreMark() *pb.RestoreMark {
	mark := &pb.RestoreMark{}
	for _, vol := range s.Volumes() {
		m := vol.RestoreMark()
		mark.Epoch, mark.Generation = max(mark.Epoch, m.Epoch), max(mark.Generation, uint32(m.Generation))
	}
	for _, vol := range s.Unmarked(mark.Epoch) {
		if vol.Count() > 0 {
			mark.Epoch = min(mark.Epoch, vol.RestoreMark().Epoch)
		}
	}
	return mark
}

// Unmarked lists the volumes that were not reconciled with the restore of an epoch.
func (s *Store) Unmarked(epoch uint64) []*replica.Volume {
	return slices.DeleteFunc(slices.Clone(s.Volumes()), func(vol *replica.Volume) bool { return vol.RestoreMark().Epoch >= epoch })
}

// SetRestoreMark marks all directories as reconciled with a restore.
func (s *Store) SetRestoreMark(wire *pb.RestoreMark) {
	mark := datadir.RestoreMark{Epoch: wire.GetEpoch(), Generation: uint64(wire.GetGeneration())}
	for _, vol := range s.Unmarked(mark.Epoch) {
		vol.StoreMark(s.identity.Membership().Cluster, mark)
	}
}
