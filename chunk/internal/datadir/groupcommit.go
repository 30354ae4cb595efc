package datadir

import (
	"errors"
	"sync/atomic"
	"time"
)

// Each sync of a file or directory flushes the disk's cache, so many of them share one sync of the
// filesystem (syncfs) instead. That also covers earlier changes whose sync is requested only later.
// But it waits for all other writes there, so it is avoided beside bulk writers.
//
// A failed syncfs does not say which file is lost, and is not reported twice (L9). From then on,
// each file has its own sync.
const (
	groupSize = 8        // syncs that are worth a syncfs
	maxBulk   = 16 << 20 // unsynced bytes of bulk writers that they may have to wait for

	// The writes of other programs show only in the time that a syncfs takes.
	slowSyncfs  = 2 * time.Second
	slowBackoff = 10 // times its duration without sharing
)

type groupCommit struct {
	gate    SyncGate                  // of syncfs
	failed  atomic.Bool               // see DistrustSyncfs
	running atomic.Int64              // calls of shareSync
	bulk    atomic.Int64              // see AddBulk
	resume  atomic.Pointer[time.Time] // the end of the backoff; may be nil
}

// SyncMark stands for the changes before some moment. It is the number of the next syncfs, never 0.
type SyncMark uint64

// SyncMark returns the mark of all changes so far.
func (d *Dir) SyncMark() SyncMark { return SyncMark(d.group.gate.started.Load() + 1) }

// IsSynced reports whether a syncfs has made the changes before a mark durable.
func (d *Dir) IsSynced(mark SyncMark) bool {
	return !d.traits.WeakSyncfs && d.SyncfsReliable() && d.group.gate.succeeded.Load() >= uint64(mark)
}

// AddBulk changes the count of unsynced bytes that belong to bulk writers.
func (d *Dir) AddBulk(bytes int64) { d.group.bulk.Add(bytes) }

// WorthSharing reports whether a syncfs is likely to be faster than so many separate syncs.
func (d *Dir) WorthSharing(syncs int) bool {
	resume := d.group.resume.Load()
	return syncs >= groupSize && d.group.bulk.Load() <= maxBulk && (resume == nil || time.Now().After(*resume))
}

// SyncShared tries to make all changes so far durable. SyncFile and SyncNameAt must follow with
// earlier marks: they tell the outcome, and need no I/O if it was a success.
func (d *Dir) SyncShared() { d.SyncSharedAt(d.SyncMark()) }

// SyncSharedAt is SyncShared for the changes before mark.
func (d *Dir) SyncSharedAt(mark SyncMark) {
	if !d.traits.WeakSyncfs && d.SyncfsReliable() && !d.IsSynced(mark) {
		_ = d.syncAll(mark)
	}
}

// shareSync makes the changes before mark durable in one file or directory, whose own sync is own.
func (d *Dir) shareSync(mark SyncMark, gate *SyncGate, own func() error, retryable func(error) bool) error {
	if d.IsSynced(mark) {
		return gate.Err()
	}
	err := gate.Sync(func() error {
		running := d.group.running.Add(1)
		defer d.group.running.Add(-1)
		if d.WorthSharing(int(running)) {
			d.SyncSharedAt(mark)
		}
		if d.IsSynced(mark) {
			return errCovered
		}
		return own()
	}, func(err error) bool { return err == errCovered || retryable != nil && retryable(err) })
	if err == errCovered {
		return nil
	}
	return err
}

// errCovered tells a gate that a call has not served those who queue there with later marks.
var errCovered = errors.New("covered by a sync of the filesystem")

// SyncAll syncs the directory's whole filesystem. Callers that queue together share one call.
func (d *Dir) SyncAll() error { return d.syncAll(d.SyncMark()) }

func (d *Dir) syncAll(mark SyncMark) error {
	unsupported := func(err error) bool { return errors.Is(err, errors.ErrUnsupported) }
	return d.group.gate.syncFrom(uint64(mark), func() error {
		began := time.Now()
		err := d.lockFile.SyncAll()
		if took := time.Since(began); took >= slowSyncfs {
			d.group.resume.Store(new(time.Now().Add(slowBackoff * took)))
		}
		if err != nil && !unsupported(err) {
			d.DistrustSyncfs()
			d.log.Warn("cannot sync the filesystem; syncing chunks individually", "error", err)
		}
		return err
	}, unsupported)
}

// DistrustSyncfs records that a sync of the filesystem failed. The kernel reports such an error
// only once, so a later success would prove nothing.
func (d *Dir) DistrustSyncfs() { d.group.failed.Store(true) }

// SyncfsReliable reports whether no sync of the filesystem has failed.
func (d *Dir) SyncfsReliable() bool { return !d.group.failed.Load() }
