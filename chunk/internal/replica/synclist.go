package replica

import (
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// SyncListed is Replica.Sync for many chunks, which share a sync of their filesystem. It returns
// those that serve the wanted version and are durable. It leaves out disks that have failed or hang.
func (s *Set) SyncListed(versions map[proto.ChunkID]proto.Version) (synced []uint64) {
	var replicas []*Replica
	for id := range versions {
		if vol := s.TryVolume(id); vol == nil || vol.Responsive() == nil {
			if r := s.Find(id); r != nil {
				replicas = append(replicas, r)
			}
		}
	}
	if len(replicas) >= s.batchSize {
		due := func(r *Replica) bool { return versions[r.id] != 0 && r.volume.Responsive() == nil && r.unsynced() }
		_ = s.syncDirty(1, due, func(*Replica) error { return nil }) // the loop below syncs what is left
	}
	errs := make([]error, len(replicas))
	syncx.Each(replicas, stopSyncers, func(i int, r *Replica) { errs[i] = r.Sync(versions[r.id]) })
	for i, r := range replicas {
		if errs[i] == nil {
			synced = append(synced, uint64(r.id))
		}
	}
	return synced
}
