package writeback

import (
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/durability"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A rename or link must not be logged before the file's data is on stable storage. It is held back
// with all later operations of its session, which count as received meanwhile. The files of all held
// operations are synced together.

const (
	// gatherDelay lets operations gather for one sync, unless somebody waits for them.
	gatherDelay = 100 * time.Millisecond
	// lastChance is how long held operations may still take once their stream is replaced or their
	// session has expired. They are dropped then, and a client that is alive sends them again.
	lastChance = 3 * time.Second
	// stallAfter is how long a sync must take to excuse a late answer to a recall.
	stallAfter = time.Second
	maxHeld    = 1 << 14 // twice a client's queue
)

// Syncer is durability.Service.
type Syncer interface {
	Sync(ctx context.Context, files []durability.File) (done int, err error)
}

// operation is one that was received and checked.
type operation struct {
	stream   *stream
	sequence uint64
	change   *pb.ChangeBehind
	command  state.Command
	names    *durability.File // the file that must be synced first, or nil
}

// enqueue submits an operation, or holds it back. The queue counts it as pending.
func (w *Service) enqueue(o operation) error {
	q, ino := o.stream.queue, proto.InodeID(o.change.Inode)
	var written []durability.Written
	names := o.change.Kind == pb.ChangeBehind_RENAME || o.change.Kind == pb.ChangeBehind_LINK
	q.mu.Lock()
	unapplied := q.unapplied[ino].written // first, because applying a commit moves it to the state
	q.mu.Unlock()
	if commit, ok := o.command.(*state.Commit); names || ok && commit.Sync.Unsynced {
		w.store.Read(func(st *state.State) {
			if _, logged := state.UnsyncedOf(st).File(ino); names && (logged || len(unapplied) > 0) {
				o.names = &durability.File{Inode: ino, Written: unapplied}
			}
			for _, id := range o.change.Chunks {
				c, _ := st.Chunk(proto.ChunkID(id))
				written = append(written, durability.Written{Chunk: c.ID, Version: c.Version})
			}
		})
	}
	q.mu.Lock()
	if len(q.held) >= maxHeld {
		q.mu.Unlock()
		return proto.E(proto.Unavailable, op, "", "too many operations are waiting for a sync")
	}
	if len(written) > 0 {
		q.unapplied[ino] = commits{slices.Concat(q.unapplied[ino].written, written), o.sequence}
	}
	hold := len(q.held) > 0 || o.names != nil
	if hold {
		if q.held = append(q.held, o); len(q.held) == 1 {
			ctx, cancel := context.WithCancel(context.Background())
			q.stopSync = cancel
			go w.release(ctx, cancel, q)
		}
	}
	if q.mu.Unlock(); hold {
		return nil
	}
	return w.submit(o)
}

// release syncs and submits the held operations until none is left. They stay in the queue until
// they are submitted, so that no later one overtakes them.
func (w *Service) release(ctx context.Context, cancel context.CancelFunc, q *queue) {
	defer cancel()
	go func() {
		select {
		case <-w.stopping:
			cancel()
		case <-ctx.Done():
		}
	}()
	for more := true; more; {
		gather := time.NewTimer(gatherDelay)
		select {
		case <-gather.C:
		case <-q.hurry:
		case <-ctx.Done():
		}
		gather.Stop()
		q.mu.Lock()
		batch := q.held
		q.syncBegan = time.Now()
		q.mu.Unlock()
		count, err := w.submitSynced(ctx, batch)
		w.store.Hurry()

		q.mu.Lock()
		if q.isStalled() {
			q.stallEnded = time.Now()
		}
		q.syncBegan = time.Time{}
		dropped := 0
		if q.held = q.held[count:]; err != nil {
			w.leases.ForgetChanges()
			batch[count].stream.refuse(batch[count].sequence, proto.KindOf(err), err.Error())
			dropped, q.held = len(q.held), nil
			clear(q.unapplied) // all that follows fails for the gap
		} else if count < len(batch) {
			syncx.Notify(q.hurry)
		}
		more = len(q.held) > 0
		q.mu.Unlock()
		q.done(dropped)
	}
}

// isStalled needs q.mu.
func (q *queue) isStalled() bool {
	return !q.syncBegan.IsZero() && time.Since(q.syncBegan) >= stallAfter
}

// StalledWithin reports whether a session's operations have been waiting for chunkservers during the
// last period. Its client cannot answer a recall before they are durable.
func (w *Service) StalledWithin(id proto.SessionID, period time.Duration) bool {
	w.mu.Lock()
	q := w.queues[id]
	w.mu.Unlock()
	if q == nil {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.isStalled() || time.Since(q.stallEnded) < period
}

// submitSynced submits as many operations as it can sync the files of. An error is about the next.
func (w *Service) submitSynced(ctx context.Context, batch []operation) (count int, err error) {
	var files []durability.File
	for _, o := range batch {
		if o.names != nil {
			files = append(files, *o.names)
		}
	}
	synced, syncErr := w.syncer.Sync(ctx, files)
	for i, o := range batch {
		if o.names != nil {
			if synced--; synced < 0 {
				return i, syncErr
			}
			// From here on, a power cut must not shorten the file.
			mark := &state.MarkSynced{Files: []state.SyncedFile{state.WhollySynced(o.names.Inode)}}
			if err := w.store.Submit(mark, func(state.Result, error) {}); err != nil {
				return i, err
			}
		}
		if err := w.submit(o); err != nil {
			return i, err
		}
	}
	return len(batch), nil
}

// commits describes the unsynced commits of a file that were received and are not applied yet.
type commits struct {
	written []durability.Written
	last    uint64 // sequence
}

// committed follows the application of a commit.
func (q *queue) committed(ino proto.InodeID, sequence uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.unapplied[ino].last == sequence {
		delete(q.unapplied, ino)
	}
}
