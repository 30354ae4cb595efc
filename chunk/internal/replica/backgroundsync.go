package replica

import (
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/proto"
)

const (
	syncAfter = 5 * time.Second        // without a write, after which a replica is synced
	syncEarly = 100 * time.Millisecond // the same when the cache is about to evict dirty replicas
)

// How many unrequested syncs run at once on a disk: in the background, where requests have priority,
// and at a stop.
const (
	idleSyncers = 2
	stopSyncers = 16
)

// dirtySet holds the replicas that are in a dirty interval.
type dirtySet struct {
	mu  sync.Mutex
	set map[*Replica]struct{}
}

func (d *dirtySet) add(r *Replica) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.set[r] = struct{}{}
}

func (d *dirtySet) remove(r *Replica) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.set, r)
}

func (d *dirtySet) count() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.set)
}

func (d *dirtySet) list() []*Replica {
	d.mu.Lock()
	defer d.mu.Unlock()
	list := make([]*Replica, 0, len(d.set))
	for r := range d.set {
		list = append(list, r)
	}
	return list
}

func (vol *Volume) dirtyReplicas() []*Replica {
	return slices.DeleteFunc(vol.set.dirty.list(), func(r *Replica) bool { return r.volume != vol })
}

// SyncDue is one round of the background sync.
func (vol *Volume) SyncDue() error {
	idle := syncAfter
	if vol.set.dirty.count() > vol.set.cache.maxOpen/2 {
		idle = syncEarly
	}
	return vol.syncIdle(idle, idleSyncers)
}

// SyncAllDirty ends all dirty intervals, for a stop.
func (vol *Volume) SyncAllDirty() error { return vol.syncIdle(0, stopSyncers) }

// SyncIdle ends the dirty intervals of the replicas that have had no write for idle, with at most
// syncers syncs at once. Many replicas of one volume share a sync of its filesystem. It returns the
// first error; the replicas concerned stay dirty. A failed volume would return the same error every
// round, so it is tried only at a stop, when idle is 0.
func (s *Set) SyncIdle(idle time.Duration, syncers int) error {
	return datadir.InParallel(s.Volumes(), func(vol *Volume) error { return vol.syncIdle(idle, syncers) })
}

func (vol *Volume) syncIdle(idle time.Duration, syncers int) error {
	return vol.syncDirty(syncers, func(r *Replica) bool { return r.isDue(idle) })
}

// SyncWritten makes all writes so far durable. It leaves out the disks that have failed or hang,
// whose replicas the master replaces, and ignores replicas that are deleted meanwhile.
func (s *Set) SyncWritten() error {
	return datadir.InParallel(s.Volumes(), func(vol *Volume) error {
		if err := vol.Await(vol.syncWritten); !errors.Is(err, datadir.ErrHangs) {
			return err
		}
		return nil
	})
}

// syncWritten also ends the dirty intervals durably. After a crash, the master can then tell the
// replicas that took part in a snapshot from one that was cut off during a write.
func (vol *Volume) syncWritten() error {
	var ending []*Replica
	err := vol.syncDirty(stopSyncers, func(r *Replica) bool {
		if vol.Writable() != nil || r.IsLost() {
			return false
		}
		ending = append(ending, r)
		return true
	})
	if err != nil {
		return err
	}
	mark := vol.SyncMark()
	if vol.WorthSharing(len(ending)) {
		vol.SyncShared()
	}
	var group errgroup.Group
	group.SetLimit(stopSyncers)
	for _, r := range ending {
		group.Go(func() error { return r.syncIntervalEnd(mark) })
	}
	return group.Wait()
}

// syncIntervalEnd makes durable that a dirty interval has ended before mark, unless another has begun.
func (r *Replica) syncIntervalEnd(mark datadir.SyncMark) error {
	r.wlock()
	defer r.wunlock()
	if !r.atRest() || r.volume.IsSynced(mark) {
		return nil
	}
	if err := r.open(); err != nil {
		return err
	}
	return r.syncFooter()
}

func (vol *Volume) syncDirty(syncers int, isDue func(*Replica) bool) error {
	due := slices.DeleteFunc(vol.dirtyReplicas(), func(r *Replica) bool { return !isDue(r) })
	vol.shareSyncs(due)
	var group errgroup.Group
	group.SetLimit(syncers)
	for _, r := range due {
		group.Go(func() error {
			if err := r.flush(true); proto.KindOf(err) != proto.NoReplica {
				return err
			}
			return nil
		})
	}
	return group.Wait()
}

func (r *Replica) isDue(idle time.Duration) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return time.Since(r.lastWrite) >= idle && r.lost.Load() == nil && (idle == 0 || !r.volume.Is(datadir.Failing))
}

// shareSyncs precedes the syncs of some replicas, and does their work with one sync of the
// filesystem if that is cheaper. It counts the replicas that are not due yet, which gain as much.
func (vol *Volume) shareSyncs(due []*Replica) {
	n := vol.countUnsynced(due)
	if n >= vol.set.batchSize || n > 0 && vol.WorthSharing(vol.countUnsynced(vol.dirtyReplicas())) {
		vol.SyncShared()
	}
}

// countUnsynced returns the number of replicas that a shared sync would spare their own, and makes
// sure that they have marks.
func (vol *Volume) countUnsynced(replicas []*Replica) (n int) {
	for _, r := range replicas {
		r.wlock()
		if r.state == present && r.needsSync() && !r.stale && !r.unclean && !r.IsLost() && !vol.IsSynced(r.syncMark()) {
			r.takeSyncMark(r.volume)
			n++
		}
		r.wunlock()
	}
	return n
}
