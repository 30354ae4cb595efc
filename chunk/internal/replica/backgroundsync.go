package replica

import (
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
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
	return vol.syncDirty(syncers, func(r *Replica) bool { return r.isDue(idle) }, func(r *Replica) error { return r.flush(true) })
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

func (vol *Volume) syncWritten() error {
	return vol.syncDirty(stopSyncers, func(r *Replica) bool {
		return vol.Writable() == nil && !r.IsLost() && r.unsynced()
	}, func(r *Replica) error {
		if err := r.flush(true); proto.KindOf(err) != proto.NoReplica {
			return err
		}
		return nil
	})
}

func (vol *Volume) syncDirty(syncers int, isDue func(*Replica) bool, flush func(*Replica) error) error {
	due := slices.DeleteFunc(vol.dirtyReplicas(), func(r *Replica) bool { return !isDue(r) })
	if len(due) >= vol.set.batchSize && vol.SyncfsReliable() {
		due = vol.syncBatch(due)
	}
	var group errgroup.Group
	group.SetLimit(syncers)
	for _, r := range due {
		group.Go(func() error { return flush(r) })
	}
	return group.Wait()
}

func (r *Replica) isDue(idle time.Duration) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return time.Since(r.lastWrite) >= idle && r.lost.Load() == nil && (idle == 0 || !r.volume.Is(datadir.Failing))
}

// syncBatch is flush(true) for many replicas with one sync of the filesystem, which costs the
// disk less than one for each file and name. It also waits for all other writes there, so it does
// not pay for a few replicas.
//
// It returns the replicas that must be synced individually. After a failure that is all of them,
// because only a file's own sync tells whether it is lost (L9). The failure may concern a replica
// that is not due yet, and is not reported twice, so the volume stops using syncfs.
func (vol *Volume) syncBatch(replicas []*Replica) (left []*Replica) {
	began := make(map[*Replica]syncPoint, len(replicas))
	for _, r := range replicas {
		r.mu.RLock()
		// The writes of an unclean replica predate the descriptor that reports errors. Only a
		// dirty interval keeps the counters from being reset.
		if r.state == present && !r.stale && !r.unclean && r.flags&chunkfile.FlagWriting != 0 {
			began[r] = r.beginSync()
		}
		r.mu.RUnlock()
	}
	if err := vol.SyncAll(); err != nil {
		if !errors.Is(err, errors.ErrUnsupported) {
			vol.DistrustSyncfs()
			vol.Log().Warn("cannot sync the filesystem; syncing chunks individually", "error", err)
		}
		return replicas
	}
	for _, r := range replicas {
		if at, ok := began[r]; !ok || r.finishBatchSync(at) != nil {
			left = append(left, r)
		}
	}
	return left
}

// finishBatchSync ends the dirty interval after a sync of the filesystem, unless a write arrived
// since at.
func (r *Replica) finishBatchSync(at syncPoint) error {
	r.wlock()
	defer r.wunlock()
	if r.state != present || r.lost.Load() != nil || r.flags&chunkfile.FlagWriting == 0 {
		return nil
	}
	r.durable(at)
	if r.writes != at.writes {
		return nil
	}
	if err := r.open(); err != nil {
		return err
	}
	return r.endInterval()
}
