package replica

import (
	"sync"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// SyncListed is Replica.Sync for many chunks, which share a sync of their filesystem. It returns
// those that serve the wanted version and are durable. It leaves out disks that have failed or hang.
func (s *Set) SyncListed(versions map[proto.ChunkID]proto.Version) (synced []uint64) {
	byVolume := map[*Volume][]*Replica{}
	for id := range versions {
		if r, vol := s.Find(id), s.VolumeOf(id); r != nil && vol != nil && vol.Writable() == nil {
			byVolume[vol] = append(byVolume[vol], r)
		}
	}
	results := make(chan []uint64, len(byVolume))
	var group sync.WaitGroup
	for vol, replicas := range byVolume {
		group.Go(func() {
			_ = vol.Await(func() error { results <- vol.syncListed(replicas, versions); return nil }) // a hung one has no result
		})
	}
	group.Wait()
	for len(results) > 0 {
		synced = append(synced, <-results...)
	}
	return synced
}

func (vol *Volume) syncListed(replicas []*Replica, versions map[proto.ChunkID]proto.Version) (synced []uint64) {
	vol.shareSyncs(replicas)
	errs := make([]error, len(replicas))
	syncx.Each(replicas, stopSyncers, func(i int, r *Replica) { errs[i] = r.Sync(versions[r.id]) })
	for i, r := range replicas {
		if errs[i] == nil {
			synced = append(synced, uint64(r.id))
		}
	}
	return synced
}
