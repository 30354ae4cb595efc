package openfile

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/budget"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/readahead"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/lazyctx"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
)

// Inode is the state that all handles of one inode share.
type Inode struct {
	*Config
	table     *Table
	id        proto.InodeID
	chunkSize int64
	refs      int // Table.mu

	writing, awaiting, committing token

	// Guarded by the writing token.
	reflinkRefusedAt time.Time // when the master last refused one
	writesLeased     bool      // the current write is under the exclusive lease

	reflinkInDoubt atomic.Bool  // a reflink of its chunks may still be in flight; set under the writing token
	wholeFileOps   atomic.Int32 // operations in progress that rule out range leases

	closing  atomic.Int32   // asynchronous closes in progress
	holes    atomic.Uint64  // holes and replica ends that reads have met
	cuts     atomic.Uint64  // changes that may have freed a tail; see freeTail
	retrying atomic.Int64   // reads that wait to be retried
	account  budget.Account // of Table.dirty

	mu      sync.Mutex
	changed chan struct{} // closed by broadcast; nil: nobody waits
	handles map[*Handle]struct{}

	lastFailure *waits.Cause // see noteFailure

	// What the master knows.
	attr       fstypes.Attr
	attrAt     time.Time      // when attr arrived; zero: never
	lease      fstypes.Lease  // the last one under which attr was current
	lastQueued writeback.Mark // the last mutation of the file in the write-back queue that a close waits for
	createdAt  writeback.Mark // likewise its creation

	// What it does not know yet.
	streams    map[uint64]*stream // chunks with dirty, uncommitted or unsynced data, by index
	sealed     uint64             // sequence number of the last extent
	end        int64              // of dirty and uncommitted data; 0: there is none
	ackedEnd   int64              // of the part that whole chains have acknowledged
	written    blockset.Set       // blocks of such data that may be new to the file
	ownChunks  blockset.Set       // indexes that a total quota has been paid for under this write lease
	modified   commit.Range       // covers the writes since the last commit
	mtime      time.Time          // of the last write
	mtimeSeq   uint64             // counts the writes that have set it
	mtimeDirty bool
	writer     fstypes.Cred // of the last write
	growth     growth
	watch      watch
	wasDirty   bool // at the last periodic check
	durable    bool // all data outside the streams is on stable storage
	recalled   bool // the lease has ended since an unsynced write
	exposed    bool // the master may have data for unsynced that a power cut would discard
	emptied    bool // it was truncated to zero, and not written since
	rewriting  bool // it was truncated to zero, and no close has followed a write since

	// Reading.
	content    uint64          // incremented whenever the data may differ from what was read before
	prefetched *readahead.File // read before the open; nil: nothing
	retention  retention
	askedAt    time.Time // for an offer

	// Write heuristics.
	writes      int
	lastEnd     int64  // of the last write
	nextAssign  uint64 // index after the chunks assigned last
	assignCount uint32 // their number
	timerArmed  bool   // to seal extents that do not fill
	holdArmed   bool   // likewise those that are held

	// Truncation to zero.
	assigning int  // requests for chunks in flight
	emptying  bool // no such request may start

	// Session expiry.
	discards   uint64    // how often one discarded uncommitted data
	refusals   uint64    // how often the master refused a claim
	awaitedSeq uint64    // equals mtimeSeq if all that is dirty is from MergeMapped, so that a refusal loses nothing
	sentMtime  int64     // of the last Commit RPC that carried a write, in Unix nanoseconds
	reclaiming int       // recoveries that have yet to commit; modifications wait
	fenced     []*Handle // that lost a lock
	peers      fstypes.LockPeers

	failure  error  // the last write error
	failures uint64 // their number
	lost     error  // the inode no longer exists at the master
}

type growth struct {
	commit.Growth
	recoverable uint64       // the master can recover the extents up to this sequence number
	syncedSize  uint64       // at the last sync, which may have bypassed the master
	announced   announcement // until the next commit
	tail        zeroTail
}

// newInode needs t.mu, so that no prefetch of the file starts meanwhile.
func newInode(t *Table, id proto.InodeID) *Inode {
	return &Inode{
		Config: &t.cfg, table: t, id: id, chunkSize: t.cfg.Session.ChunkSize(),
		writing: newToken(), awaiting: newToken(), committing: newToken(),
		handles: map[*Handle]struct{}{}, streams: map[uint64]*stream{},
		prefetched: t.prefetched.Take(id, t.cfg.Cache.StableGeneration), retention: t.takeCopy(id),
	}
}

func (i *Inode) name() proto.Ref { return wire.InodeName(i.id) }

// pin is Cache.Pin for this inode.
func (i *Inode) pin(ctx context.Context, duringRecall bool) (release func(), held bool, err error) {
	return i.Cache.Pin(ctx, i.table, i.id, duringRecall)
}

// size includes dirty data. i.mu is held.
func (i *Inode) size() int64 { return max(int64(i.attr.Size), i.end) }

// stat returns the size, and an error if the file no longer exists.
func (i *Inode) stat() (size int64, lost error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.size(), i.lost
}

// freshSize refreshes the attributes and returns stat.
func (i *Inode) freshSize(ctx context.Context) (int64, error) {
	if err := i.refresh(ctx); err != nil {
		return 0, err
	}
	return i.stat()
}

// refresh updates the attributes unless a lease covers them or, without leases, they are recent.
func (i *Inode) refresh(ctx context.Context) error {
	leased, lease := i.Cache.Enabled(), i.Cache.Lease(i.id)
	i.mu.Lock()
	covered := lease != nil && lease == i.lease // a new lease is cached before its attributes are here
	fresh := !i.attrAt.IsZero() && (covered || !leased && time.Since(i.attrAt) < i.AttrTTL)
	i.mu.Unlock()
	if fresh {
		return nil
	}
	_, err := i.getAttr(ctx)
	return err
}

// getAttr returns attributes that are current: cached under a lease, or from the master.
func (i *Inode) getAttr(ctx context.Context) (fstypes.Attr, error) {
	if attr, ok := i.Cache.Attr(i.id); ok {
		return i.table.MergeCached(attr), nil
	}
	attr, err := i.Master.GetAttr(ctx, i.id)
	if err != nil {
		return attr, err
	}
	return i.table.Merge(attr), nil
}

// absorb stores attributes unless newer ones are known. Unless own says that this client made the
// change, a new change counter invalidates what is known of the data. i.mu is held.
func (i *Inode) absorb(attr fstypes.Attr, own bool) {
	if lease := fstypes.LeaseOf(&attr); lease != nil && lease != i.lease {
		if i.lease != nil { // a writer that died in between left no trace in the change counter
			i.content++
		}
		i.lease = lease
	}
	known := !i.attrAt.IsZero()
	if known && attr.Change < i.attr.Change {
		return
	}
	fstypes.InheritBlockMap(&attr, &i.attr)
	foreign := known && !own && attr.Change != i.attr.Change
	i.attr, i.attrAt = attr, time.Now()
	if i.watch.pushed = min(i.watch.pushed, i.size()); !foreign {
		return
	}
	i.growth, i.durable = growth{}, false
	i.retention.changedByOthers()
	i.cuts.Add(1)
	if !i.Chunks.Observe(i.id, attr.Change, i.Chunks.Stamp()) {
		i.content++
	}
	i.doubtStreams()
}

// absorbOwn is absorb for the result of this client's own mutation. i.mu is held.
func (i *Inode) absorbOwn(attr fstypes.Attr, mark writeback.Mark) {
	if mark != (writeback.Mark{}) {
		i.lastQueued = mark
	}
	i.Chunks.ObserveOwn(i.id, attr.Change)
	i.absorb(attr, true)
}

// overlay adds what the master does not know yet to attributes. i.mu is held.
func (i *Inode) overlay(attr fstypes.Attr) fstypes.Attr {
	attr.Blocks = i.blocksAfterCommit(&attr)
	attr.Size = max(attr.Size, uint64(i.end))
	if i.mtimeDirty {
		if attr.Mtime = i.mtime; i.mtime.After(attr.Ctime) {
			attr.Ctime = i.mtime
		}
	}
	return attr
}

// fail records a write error, which every open handle reports once. i.mu is held.
func (i *Inode) fail(err error) {
	i.growth.Chunk, i.growth.tail = 0, zeroTail{}
	i.failure = err
	i.failures++
	i.table.failures.Add(1)
	i.Logger.Error("write failed", "inode", uint64(i.id), "error", err)
	if i.closing.Load() > 0 {
		i.table.FailClosed(i.id, err)
	}
	i.broadcast()
}

func (i *Inode) failureCount() uint64 {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.failures
}

// failureSince returns the last write error if there was one after failureCount returned count.
func (i *Inode) failureSince(count uint64) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.failures == count {
		return nil
	}
	return i.failure
}

// broadcast wakes all callers of wait. i.mu is held.
func (i *Inode) broadcast() {
	if i.changed != nil {
		close(i.changed)
		i.changed = nil
	}
}

// wait blocks until ready returns true. i.mu is held, and released while waiting.
func (i *Inode) wait(ctx context.Context, op string, ready func() bool) error {
	for !ready() {
		if i.sleepForStreams(ctx) != nil {
			return wire.Interrupted(ctx, op)
		}
	}
	return nil
}

// sleep releases i.mu until the next broadcast.
func (i *Inode) sleep(ctx context.Context) error {
	if i.changed == nil {
		i.changed = make(chan struct{})
	}
	changed := i.changed
	i.mu.Unlock()
	defer i.mu.Lock()
	return lazyctx.Wait(ctx, changed)
}

// unlocked runs fn, which may block, with i.mu released.
func (i *Inode) unlocked(fn func()) {
	i.mu.Unlock()
	defer i.mu.Lock()
	fn()
}

// token is a lock that is held across RPCs, so waiting for it can be interrupted.
type token struct{ sem *semaphore.Weighted }

func newToken() token { return token{semaphore.NewWeighted(1)} }

func (t token) try() bool { return t.sem.TryAcquire(1) }
func (t token) release()  { t.sem.Release(1) }

func (t token) acquire(ctx context.Context, op string) error {
	if t.try() {
		return nil
	}
	defer waits.Begin(ctx, waits.AnotherCall).End()
	if !syncx.Acquire(ctx, t.sem) {
		return wire.Interrupted(ctx, op)
	}
	return nil
}
