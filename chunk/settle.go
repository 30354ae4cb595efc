package chunk

import (
	"errors"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// How many replicas are synced at once without being asked for: in the background,
// where requests come first, and at a stop.
const (
	idleSyncers = 2
	stopSyncers = 16
)

// dirtySet is the replicas in a period.
type dirtySet struct {
	mu  sync.Mutex
	set map[*replica]struct{}
}

func (d *dirtySet) add(r *replica) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.set[r] = struct{}{}
}

func (d *dirtySet) remove(r *replica) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.set, r)
}

func (d *dirtySet) count() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.set)
}

func (d *dirtySet) list() []*replica {
	d.mu.Lock()
	defer d.mu.Unlock()
	list := make([]*replica, 0, len(d.set))
	for r := range d.set {
		list = append(list, r)
	}
	return list
}

// settle ends the periods of replicas that nobody has written to for idle, with so many
// syncs at once. Many of one folder get one together. It returns the first error; the replicas concerned stay as they are. In folders that have
// failed it would be the same error again and again: there only a stop tries, for which idle is 0.
func (s *Store) settle(idle time.Duration, syncers int) error {
	due := map[*folder][]*replica{}
	for _, r := range s.dirty.list() {
		if r.isDue(idle) {
			due[r.folder] = append(due[r.folder], r)
		}
	}
	var group errgroup.Group
	group.SetLimit(syncers)
	for f, replicas := range due {
		if len(replicas) >= s.together && !f.syncfsFailed.Load() {
			replicas = f.settleTogether(replicas)
		}
		for _, r := range replicas {
			group.Go(func() error { return r.sync(true) })
		}
	}
	return group.Wait()
}

func (r *replica) isDue(idle time.Duration) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return time.Since(r.lastWrite) >= idle && r.lost.Load() == nil && (idle == 0 || !r.folder.is(failing))
}

// settleTogether is sync(true) of many replicas with one sync of the folder's filesystem: for the disk that is
// less work than one for each file and its name. It also waits for what others are writing there, which for a few
// replicas would be a bad bargain. It returns
// those that have to be synced singly: all of them when it failed, for then only the sync of each
// file tells whether that one is lost (L9). The failure may concern a replica that is not due yet,
// and is not reported twice, so the directory uses syncfs no more.
func (f *folder) settleTogether(replicas []*replica) (left []*replica) {
	began := make(map[*replica]moment, len(replicas))
	for _, r := range replicas {
		r.mu.RLock()
		// An unclean one predates lockFile. Only a period keeps the counters from being reset.
		if r.state == whole && !r.stale && !r.unclean && r.flags&flagWriting != 0 {
			began[r] = r.beginSync()
		}
		r.mu.RUnlock()
	}
	if err := f.lockFile.SyncAll(); err != nil {
		if !errors.Is(err, errors.ErrUnsupported) {
			f.syncfsFailed.Store(true)
			f.log.Warn("cannot sync the filesystem; syncing chunks individually", "error", err)
		}
		return replicas
	}
	for _, r := range replicas {
		if at, ok := began[r]; !ok || r.settled(at) != nil {
			left = append(left, r)
		}
	}
	return left
}

// settled ends the period after everything up to that moment was made durable, if nobody wrote since.
func (r *replica) settled(at moment) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state != whole || r.lost.Load() != nil || r.flags&flagWriting == 0 {
		return nil
	}
	r.durable(at)
	if r.writes != at.writes {
		return nil
	}
	if err := r.open(); err != nil {
		return err
	}
	return r.endPeriod()
}
