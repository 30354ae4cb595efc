package writeback

import (
	"context"

	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxLogged = 16      // lost operations that are logged individually
	maxFailed = 1 << 12 // inodes that remember a loss
)

// loss is an error that a directory or a closed file has yet to report.
type loss struct {
	err    error
	record succession.Ref
	data   bool // if it is a file's, that may lack data
}

// Cache is the metadata cache, which already shows the effects of the queued operations.
type Cache interface {
	// DiscardExclusive calls abort under the lock that orders Append. If abort returns true, it
	// drops everything cached under exclusive leases before it releases that lock.
	DiscardExclusive(abort func() bool)
}

// Files are the open files.
type Files interface {
	// Fail drops what is known of an inode after one of its operations was lost. If the inode is
	// open, Fail makes each of its files report err and returns true.
	Fail(ino proto.InodeID, err error) (open bool)
	// LostCommit follows Fail if the operation was a commit.
	LostCommit(ino proto.InodeID, err error)
}

// reject drops the first pending operation, which the master has rejected, and those that depend on
// it. The others take the freed sequence numbers and are sent again.
func (q *Queue) reject(round uint64, cache Cache, files Files, err error) {
	var kept, lost []*pb.ChangeBehind
	aborted := false
	cache.DiscardExclusive(func() bool {
		q.mu.Lock()
		defer q.mu.Unlock()
		if aborted = q.round == round; !aborted {
			return false
		}
		q.journal.reject()
		kept, lost = withoutFirst(q.drop(q.acked[durable]))
		for _, op := range kept {
			q.push(op, Changes{}) // the predicted counters included the lost operations
		}
		q.resent = q.last().sequence
		return true
	})
	if aborted {
		q.ReportLost(files, lost, err)
		q.Reported(1)
	}
}

// Expire empties the queue when the session has expired, and restarts the sequence numbers. It
// returns the operations and the sequence number before the first of them. The caller holds the lock
// that orders Append. All waits block until Reported is called.
func (q *Queue) Expire() (ops []*pb.ChangeBehind, lastDurable uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	lastDurable = q.acked[durable]
	return q.drop(0), lastDurable
}

// drop empties the queue, and continues after the given sequence number on a new stream. It needs
// q.mu.
func (q *Queue) drop(sequence uint64) (ops []*pb.ChangeBehind) {
	ops, q.pending = q.pending, nil
	q.journal.drop()
	q.acked, q.sent, q.resent = [2]uint64{sequence, sequence}, sequence, 0
	q.stream = nil
	q.round++
	q.unreported++
	q.changed.Broadcast()
	return ops
}

// AwaitReplay waits until the queue is empty. It is Drain for the recovery, which Drain waits for.
func (q *Queue) AwaitReplay(ctx context.Context) {
	defer context.AfterFunc(ctx, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.changed.Broadcast()
	})()
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.pending) > 0 && ctx.Err() == nil {
		q.changed.Wait()
	}
}

// ReportLost logs lost operations and makes their files and directories report err at the next sync.
func (q *Queue) ReportLost(files Files, lost []*pb.ChangeBehind, err error) {
	if len(lost) > 0 {
		q.logger.Error("metadata write-back failed: operations already reported as successful were lost", "count", len(lost), "error", err)
	}
	for k, op := range lost {
		if k < maxLogged {
			q.logger.Error("lost operation", "change", op.Kind.String(), "inode", op.Inode, "directory", op.Parent, "name", string(op.Name))
		}
		q.fail(op.Parent, err)
		q.fail(op.NewParent, err)
		if open := files.Fail(proto.InodeID(op.Inode), err); !open && op.Parent == 0 { // for SyncAll
			q.fail(op.Inode, err)
		}
		if op.Kind == pb.ChangeBehind_COMMIT {
			files.LostCommit(proto.InodeID(op.Inode), err)
		}
	}
}

func (q *Queue) fail(ino uint64, err error) { q.addLoss(proto.InodeID(ino), err, false) }

// addLoss reports whether this is the first loss of the inode's data.
func (q *Queue) addLoss(ino proto.InodeID, err error, data bool) (first bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.failures++; ino == 0 || len(q.failed) >= maxFailed {
		return data
	}
	if q.failed == nil {
		q.failed = map[proto.InodeID]loss{}
	}
	l, known := q.failed[ino]
	if !known {
		l = loss{err: err, record: q.journal.failed.Add(uint64(ino))}
	}
	first, l.data = data && !l.data, data || l.data
	q.failed[ino] = l
	return first
}

// LoseData keeps a closed file's write error for TakeLostData or SyncAll, and reports whether it is
// the file's first.
func (q *Queue) LoseData(file proto.InodeID, err error) (first bool) {
	return q.addLoss(file, err, true)
}

// LostData returns the error of LoseData, if it is still kept.
func (q *Queue) LostData(file proto.InodeID) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if l := q.failed[file]; l.data {
		return l.err
	}
	return nil
}

// AllLostData is LostData for all inodes.
func (q *Queue) AllLostData() map[proto.InodeID]error {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := map[proto.InodeID]error{}
	for ino, l := range q.failed {
		if l.data {
			all[ino] = l.err
		}
	}
	return all
}

// TakeLostData is LostData, and forgets the error.
func (q *Queue) TakeLostData(file proto.InodeID) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.failed[file].data {
		return nil
	}
	return q.takeLoss(file)
}

// Failures grows with each loss.
func (q *Queue) Failures() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.failures
}

// HasLosses reports whether any error waits for a sync.
func (q *Queue) HasLosses() bool { return q.losses() > 0 }

// HasRoomForLosses reports whether many more errors could be kept.
func (q *Queue) HasRoomForLosses() bool { return q.losses() < maxFailed/2 }

func (q *Queue) losses() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.failed)
}

// takeLoss needs q.mu.
func (q *Queue) takeLoss(dir proto.InodeID) error {
	l := q.failed[dir]
	delete(q.failed, dir)
	q.journal.failed.Free(l.record)
	return l.err
}

// Reported lets waits end again, after the operations from count calls of Expire have been replayed
// or passed to ReportLost.
func (q *Queue) Reported(count int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.inheritedNothing {
		count, q.inheritedNothing = count-1, false
	}
	if q.unreported -= count; q.unreported == 0 {
		q.journal.freeDropped()
	}
	q.wake()
}

// SyncDir is Sync, but also reports, once, if operations in the directory were lost.
func (q *Queue) SyncDir(ctx context.Context, dir proto.InodeID) error {
	if err := q.Sync(ctx); err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.takeLoss(dir)
}

// SyncAll is SyncDir for all directories. It reports one of the losses and forgets all.
func (q *Queue) SyncAll(ctx context.Context) (lost error) {
	if err := q.Sync(ctx); err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for dir := range q.failed {
		lost = q.takeLoss(dir)
	}
	return lost
}
