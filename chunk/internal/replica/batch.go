package replica

import (
	"context"
	"sync"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/proto"
)

// Background commands on small replicas would spend most of the disk's time on flushes. So those
// that arrive together form a batch, and proceed in lockstep: each makes its change, one sync of
// the filesystem follows, and their own syncs then need no I/O.
//
// Members wait for each other with their replicas locked. That is safe because a member locks only
// its own chunk, and a chunk is in at most one batch.
const (
	smallDivisor = 256 // of the chunk size; the master repairs many such chunks at once

	// A batch starts after a gap in the arrivals. It waits for a longer one if it is short of members
	// although commands have been overlapping. Readers of a chunk may wait for two batches.
	shortGap     = 10 * time.Millisecond
	longGap      = 150 * time.Millisecond
	maxGathering = 350 * time.Millisecond
	fullBatch    = 64
	crowd        = 8 // commands in batches at once
	crowdLasts   = time.Second
)

// batches holds a Set's batches. Its mutex is a leaf, and also protects their fields.
type batches struct {
	mu        sync.Mutex
	gathering map[*Volume]*batch
	chunks    map[proto.ChunkID]bool
	crowded   time.Time // when there last was a crowd
}

// batch is a group of commands on one volume. The methods of a nil batch do nothing.
type batch struct {
	volume           *Volume
	members, waiting int
	lastArrival      time.Time
	proceed          chan struct{} // closed at the start and after each sync, and then replaced
}

func (vol *Volume) mayBatch(ctx context.Context, length int64) bool {
	return background.Is(ctx) && length <= int64(vol.set.identity.Layout())/smallDivisor
}

// joinBatch waits for a batch to start, or returns nil if the command is to run alone. The caller
// must hold no lock that others may need, and must leave the batch.
func (vol *Volume) joinBatch(ctx context.Context, id proto.ChunkID, length int64) *batch {
	if !vol.mayBatch(ctx, length) {
		return nil
	}
	all := &vol.set.batches
	all.mu.Lock()
	if all.chunks[id] {
		all.mu.Unlock()
		return nil
	}
	if all.chunks == nil {
		all.gathering, all.chunks = map[*Volume]*batch{}, map[proto.ChunkID]bool{}
	}
	b := all.gathering[vol]
	if b == nil {
		b = &batch{volume: vol, proceed: make(chan struct{})}
		all.gathering[vol] = b
		go b.gather()
	}
	all.chunks[id], b.members, b.lastArrival = true, b.members+1, time.Now()
	if len(all.chunks) >= crowd {
		all.crowded = b.lastArrival
	}
	started := b.proceed
	all.mu.Unlock()
	<-started
	return b
}

func (b *batch) gather() {
	all, limit := &b.volume.set.batches, time.Now().Add(maxGathering)
	all.mu.Lock()
	defer all.mu.Unlock()
	for time.Now().Before(limit) && time.Since(b.lastArrival) < b.gap() {
		all.mu.Unlock()
		time.Sleep(shortGap)
		all.mu.Lock()
	}
	delete(all.gathering, b.volume)
	close(b.proceed)
	b.proceed = make(chan struct{})
}

// gap needs the mutex.
func (b *batch) gap() time.Duration {
	if b.members < fullBatch && time.Since(b.volume.set.batches.crowded) < crowdLasts {
		return longGap
	}
	return shortGap
}

// shareSync waits until all members have called it or left, and their changes have shared a sync if
// that pays. The caller's own sync must follow, with a mark from before.
func (b *batch) shareSync() {
	if b != nil {
		<-b.update(func() { b.waiting++ })
	}
}

func (b *batch) leave(id proto.ChunkID) {
	if b != nil {
		b.update(func() {
			b.members--
			delete(b.volume.set.batches.chunks, id)
		})
	}
}

// update changes the counts, and does the sync if no member is missing any more.
func (b *batch) update(change func()) (synced chan struct{}) {
	all := &b.volume.set.batches
	all.mu.Lock()
	change()
	synced, waiting := b.proceed, b.waiting
	if waiting < b.members {
		all.mu.Unlock()
		return synced
	}
	b.waiting, b.proceed = 0, make(chan struct{})
	all.mu.Unlock()
	if b.volume.WorthSharing(waiting) {
		b.volume.SyncShared()
	}
	close(synced)
	return synced
}

// Prepare does the slow parts of a version change beforehand, because readers wait for the change
// itself. It opens the file, and queues the revocation of its index entry, so that many of those
// share a commit. Errors are left to the change.
func (s *Set) Prepare(ctx context.Context, id proto.ChunkID) {
	r, vol := s.Find(id), s.VolumeOf(id)
	if r == nil || vol == nil {
		return
	}
	_ = vol.Await(func() error {
		release, err := vol.AcquirePrepareSlot(ctx)
		if err != nil {
			return err
		}
		defer release()
		defer vol.Pace(ctx, chunkfile.FooterPageSize, 0)()
		r := r.lock()
		defer r.wunlock()
		if r.exists("open") == nil && r.open() == nil {
			r.reindex()
		}
		return nil
	})
}
