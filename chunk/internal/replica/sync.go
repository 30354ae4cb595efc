package replica

import (
	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/proto"
)

// Sync makes the replica's earlier writes and its name durable, if it has version v.
func (r *Replica) Sync(v proto.Version) error {
	r, exclusive, err := r.lockForRead("sync", v)
	if err != nil {
		return err
	}
	needed, volume := r.needsSync(), r.volume
	r.unlock(exclusive)
	if !needed {
		return nil
	}
	defer volume.BeginRequest().End(0, 0)
	return r.flush(false)
}

// flush makes the replica durable, and releases mu while the disk works. With endInterval it also
// ends the dirty interval, unless a write arrived meanwhile.
func (r *Replica) flush(endInterval bool) error {
	r, covered := r.lockBetweenProofs()
	if r.state != present || r.lost.Load() != nil {
		defer r.wunlock()
		return r.check("sync", r.version)
	}
	if covered && (!endInterval || r.proof.syncing != nil) { // the next round ends the interval
		r.wunlock()
		return nil
	}
	err := r.open()
	if err == nil && r.stale {
		err = r.rewrite()
	}
	if err != nil {
		r.wunlock()
		return err
	}
	if endInterval && r.hasSyncMark() && !r.needsSync() { // a client has synced the last change
		defer r.wunlock()
		return r.endInterval()
	}
	needsProof, err := proverOf(r).prove()
	if err != nil {
		r.wunlock()
		return err
	}
	proof, length := r.proof.written, r.length
	var syncing chan struct{}
	if needsProof {
		syncing = make(chan struct{})
		r.proof.syncing = syncing
	}
	r.pin()
	mark, bytes := r.syncMark(), r.unsyncedBytes
	sync, fresh, at := r.fileSync(mark), r.fresh, syncPoint{r.writes, r.version, r.compact}
	r.neverSynced.Store(false)
	share := !endInterval && r.countFlush(r.volume) && !r.unclean
	if !endInterval {
		r.prezero()
	}
	r.wunlock()

	if share {
		r.volume.SyncSharedAt(mark)
	}
	err = sync()
	var nameErr error
	if fresh {
		nameErr = r.volume.SyncNameAt(r.id, mark)
	}

	r.wlock()
	defer r.wunlock()
	r.setUnsyncedBytes(max(0, r.unsyncedBytes-bytes))
	if syncing != nil {
		r.proof.syncing = nil
		close(syncing)
	}
	r.unpin()
	if r.successor != nil { // the move has verified and synced everything
		return nil
	}
	if r.state == gone || r.lost.Load() != nil {
		return r.check("sync", r.version)
	}
	if err != nil {
		return r.lose(r.volume.Failed("sync", r.subject(), err)) // L9
	}
	proverOf(r).proven(length, proof)
	if nameErr != nil {
		r.synced = max(r.synced, at.writes)                                                     // so its descriptor can be freed
		return r.loseUnlessShortage(r.volume.Failed("sync directory of", r.subject(), nameErr)) // L9
	}
	r.durable(at)
	if endInterval && r.writes == at.writes && r.file != nil {
		return r.endInterval()
	}
	return nil
}

// syncLocked makes the bytes durable, but not the name. Needs mu for writing, and an open file.
func (r *Replica) syncLocked() error {
	if r.proof.syncing == nil {
		if _, err := proverOf(r).prove(); err != nil {
			r.stale = true // the next flush writes the footer
		}
	}
	if err := r.fileSync(r.syncMark())(); err != nil {
		return r.lose(r.volume.Failed("sync", r.subject(), err)) // L9
	}
	r.synced = r.writes
	proverOf(r).proven(r.length, r.proof.written)
	r.setUnsyncedBytes(0)
	return nil
}

// fileSync returns a function that makes the file's changes before mark durable. That may run
// without mu if the file is pinned. Needs mu, and an open file.
func (r *Replica) fileSync(mark datadir.SyncMark) func() error {
	vol, file, gate := r.volume, r.file, r.gate()
	if r.unclean { // its writes may be those of an earlier process
		return func() error { return gate.Sync(file.Sync, nil) }
	}
	return func() error { return vol.SyncFile(file, gate, mark) }
}

// syncMark returns a mark that follows the replica's last change. The earlier it is, the more
// likely a shared sync has covered it. Needs mu.
func (r *Replica) syncMark() datadir.SyncMark {
	if r.hasSyncMark() {
		return r.mark
	}
	return r.volume.SyncMark()
}

func (a *activity) hasSyncMark() bool { return a.mark != 0 && a.marked == a.writes }

func (a *activity) takeSyncMark(vol *Volume) {
	a.mark, a.marked, a.markedFlushes = vol.SyncMark(), a.writes, vol.flushes.Load()
}

// countFlush counts a flush of the replica, and reports whether it should be a shared one: many
// have run since its last change, and many replicas are dirty. A client is then syncing a tree,
// although the requests may not overlap. Needs mu.
func (a *activity) countFlush(vol *Volume) (share bool) {
	since := vol.flushes.Add(1) - a.markedFlushes
	return a.hasSyncMark() && vol.WorthSharing(int(min(since, uint64(vol.set.dirty.count()))))
}

// smallWrites is about what a hard disk writes in the time of one flush.
const smallWrites = 1 << 20

// setUnsyncedBytes tells the volume about the bytes beyond smallWrites. Needs mu for writing, and
// an active replica.
func (r *Replica) setUnsyncedBytes(n int64) {
	r.volume.AddBulk(max(n, smallWrites) - max(r.unsyncedBytes, smallWrites))
	r.unsyncedBytes = n
}

// needsSync needs mu.
func (a *activity) needsSync() bool { return a.writes != a.synced || a.fresh || a.stale }

// syncPoint is the replica's state when a sync begins.
type syncPoint struct {
	writes  uint64
	version proto.Version
	compact chunkfile.Compact
}

// durable records that everything up to a sync point is durable, including the name. Needs mu for
// writing.
func (r *Replica) durable(at syncPoint) {
	r.synced, r.durableVersion = max(r.synced, at.writes), max(r.durableVersion, at.version)
	if at.compact == r.compact { // else the name has passed to a new file since
		r.fresh = false
	}
}

// endInterval clears the flag "being written" once everything is durable. The change itself is not
// synced, which at worst costs a needless check after a crash. A replica that may differ from the
// others keeps the flag, so that a later start knows. Needs mu for writing, and an open file.
func (r *Replica) endInterval() error {
	differs := r.unclean && !r.incomplete || r.broken == r.version
	if r.flags&chunkfile.FlagWriting == 0 || r.stale || r.withheld != nil || differs {
		return nil
	}
	r.freePrezeroed()
	if err := r.writeFooter(r.ownFlags()); datadir.IsShortage(err) {
		return nil // the data is durable, and the next round tries again
	} else if err != nil {
		return err
	}
	r.set.dirty.remove(r)
	return nil
}

// unsynced reports whether a stop would leave bytes that are not durable.
func (r *Replica) unsynced() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.needsSync() || r.lost.Load() != nil
}

// rewrite writes the table and the footer from memory again, after a write of them has failed.
// Needs mu for writing, and an open file.
func (r *Replica) rewrite() error {
	if r.withheld == nil {
		if _, err := r.file.WriteAt(chunkfile.EncodeEntries(nil, r.table), r.layout().TableAt()); err != nil {
			return r.volume.Failed("write checksum table of", r.subject(), err)
		}
	}
	if err := r.writeFooter(r.flags); err != nil {
		return err
	}
	r.stale = false
	return nil
}
