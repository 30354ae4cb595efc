package kernelcache

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

const (
	// EntryTTL is the longest timeout that the kernel gets for a directory entry.
	EntryTTL = 250 * time.Millisecond
	// EntrySlack is how long the kernel may take to apply a reply without that being reported.
	EntrySlack = 25 * time.Millisecond

	tickRounding  = 25 * time.Millisecond // the kernel counts timeouts in ticks of up to 10 ms
	entryLifetime = EntryTTL + EntrySlack + tickRounding

	parallelDiscards = 64
	minRecords       = 16 // that the log has room for
)

// Tracker is the client's record of the kernel's caches. It is safe for concurrent use.
type Tracker struct {
	ctx                         context.Context // of calls to the kernel
	timerWaits, naturalExpiries atomic.Uint64

	mu         sync.Mutex
	kernel     fstypes.KernelCaches
	log        []reply                  // of the last entryLifetime, oldest first
	memory     []reply                  // the array of log, from its start
	latest     map[proto.InodeID]stamp  // the newest in log, by directory
	named      map[proto.InodeID]uint64 // the number of the newest in log, by the inode that it names
	replies    uint64                   // logged so far
	staleAttrs []proto.InodeID          // queued for invalidation
	running    int                      // background invalidations
	idle       chan struct{}            // closed when running returns to 0
}

// reply is one entry, or one page of entries, that the kernel was allowed to cache.
type reply struct {
	stamp
	dir   proto.InodeID // 0 once it has been expired
	name  string
	ino   proto.InodeID
	late  bool               // it only prolongs an earlier reply
	moved bool               // it comes from a rename that may have failed
	page  []fstypes.DirEntry // nil for a single entry; only the names and inodes may be read
}

type stamp struct {
	at     time.Time // monotonic, like the kernel's timeouts
	number uint64
}

// New returns a Tracker without a kernel. Its calls to the kernel end with ctx.
func New(ctx context.Context) *Tracker {
	idle := make(chan struct{})
	close(idle)
	return &Tracker{ctx: ctx, kernel: immediate{none{}}, latest: map[proto.InodeID]stamp{}, named: map[proto.InodeID]uint64{}, idle: idle}
}

// Attach sets the caches to invalidate.
func (t *Tracker) Attach(caches fstypes.Caches) {
	kernel, ok := caches.(fstypes.KernelCaches)
	if !ok {
		kernel = immediate{caches}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.kernel = kernel
}

// AddEntry logs an entry whose timeout starts now. ino is 0 if it is negative.
func (t *Tracker) AddEntry(dir proto.InodeID, name string, ino proto.InodeID) {
	t.add(reply{dir: dir, name: name, ino: ino})
}

// AddMoved is AddEntry for the name that a rename in progress may give ino.
func (t *Tracker) AddMoved(dir proto.InodeID, name string, ino proto.InodeID) {
	t.add(reply{dir: dir, name: name, ino: ino, moved: true})
}

// Prolong logs that the timeout of an entry may have started as late as now.
func (t *Tracker) Prolong(dir proto.InodeID, name string, ino proto.InodeID) {
	t.add(reply{dir: dir, name: name, ino: ino, late: true})
}

// AddPage is AddEntry for a page of a listing. It retains the slice.
func (t *Tracker) AddPage(dir proto.InodeID, page []fstypes.DirEntry) {
	t.add(reply{dir: dir, page: page})
}

func (t *Tracker) add(r reply) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.replies++
	r.stamp = stamp{time.Now(), t.replies}
	t.trim(r.at)
	if len(t.log) == cap(t.log) {
		t.makeRoom()
	}
	t.log = append(t.log, r)
	t.latest[r.dir] = r.stamp
	for _, ino := range r.entries {
		t.named[ino] = r.number
	}
}

// makeRoom reuses the space of trimmed records. Otherwise the log would be a tenth of a busy mount's
// garbage.
func (t *Tracker) makeRoom() {
	n := len(t.log)
	if size := len(t.memory); size < 2*n || size > 8*n+minRecords || size == 0 {
		t.memory = make([]reply, 3*n+minRecords)
	}
	copy(t.memory, t.log)
	clear(t.log) // it does not overlap the copy
	t.log = t.memory[:n]
}

// Trim frees the records of entries that have timed out.
func (t *Tracker) Trim() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.trim(time.Now()); len(t.log) == 0 {
		t.log, t.memory = nil, nil
	}
}

func (t *Tracker) trim(now time.Time) {
	n := 0
	for ; n < len(t.log) && now.Sub(t.log[n].at) >= entryLifetime; n++ {
		r := &t.log[n]
		if t.latest[r.dir].number == r.number {
			delete(t.latest, r.dir)
		}
		t.unname(r)
	}
	clear(t.log[:n])
	t.log = t.log[n:]
}

// Remaining returns how much longer the kernel may cache an entry. Any page of the directory is
// assumed to contain it.
func (t *Tracker) Remaining(dir proto.InodeID, name string) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, any := t.latest[dir]; !any {
		return 0
	}
	for _, r := range slices.Backward(t.log) {
		if r.dir == dir && (r.page != nil || r.name == name) {
			return max(time.Until(r.at.Add(entryLifetime)), 0)
		}
	}
	return 0
}

// RemainingIn is Remaining for any entry of a directory.
func (t *Tracker) RemainingIn(dir proto.InodeID) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return max(time.Until(t.latest[dir].at.Add(entryLifetime)), 0)
}

// Revoke invalidates everything that the kernel caches of an inode whose lease is being recalled.
// See fstypes.KernelCaches for ctx, writesBlocked and resume.
func (t *Tracker) Revoke(ctx context.Context, ino proto.InodeID, writesBlocked <-chan struct{}) (resume func()) {
	t.mu.Lock()
	kernel := t.kernel
	t.mu.Unlock()
	t.DropEntries(ino)
	return kernel.Revoke(ctx, ino, writesBlocked)
}

// DropEntries returns when the kernel uses none of the cached entries in or for an inode.
func (t *Tracker) DropEntries(ino proto.InodeID) {
	t.mu.Lock()
	kernel := t.kernel
	t.mu.Unlock()
	t.dropEntries(kernel, ino)
	t.DropNamesOf(ino)
}

// Discard starts to invalidate everything that the kernel caches of inodes whose leases are lost or
// in doubt.
func (t *Tracker) Discard(inodes []proto.InodeID) {
	if len(inodes) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.start(func(kernel fstypes.KernelCaches) {
		syncx.Each(inodes, parallelDiscards, func(_ int, ino proto.InodeID) {
			kernel.Discard(t.ctx, ino)
			t.dropEntries(kernel, ino)
			t.DropNamesOf(ino)
		})
	})
}

// DiscardFile is Discard for one file, and waits. It does not wait for requests in progress.
func (t *Tracker) DiscardFile(ino proto.InodeID) {
	t.mu.Lock()
	kernel := t.kernel
	t.mu.Unlock()
	kernel.Discard(t.ctx, ino)
}

// DropAttrs starts to invalidate the attributes of an inode. It does not wait, because the kernel
// may be evicting the inode and waiting for its reads.
func (t *Tracker) DropAttrs(ino proto.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.staleAttrs = append(t.staleAttrs, ino); len(t.staleAttrs) == 1 {
		t.start(t.drainStaleAttrs)
	}
}

// drainStaleAttrs leaves a batch in the queue until it is done, so that only one drain runs.
func (t *Tracker) drainStaleAttrs(kernel fstypes.KernelCaches) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.staleAttrs) > 0 {
		batch := t.staleAttrs
		t.mu.Unlock()
		for _, ino := range batch {
			kernel.DropAttrs(ino)
		}
		t.mu.Lock()
		t.staleAttrs = t.staleAttrs[len(batch):]
	}
	t.staleAttrs = nil
}

// DiscardInherited starts invalidate, which empties the caches that a predecessor left. After a crash
// the kernel's entries are unknown, so their timeout is waited out too.
func (t *Tracker) DiscardInherited(invalidate func(context.Context), crashed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	timedOut := time.Now().Add(entryLifetime)
	t.start(func(fstypes.KernelCaches) {
		if invalidate(t.ctx); crashed {
			time.Sleep(time.Until(timedOut))
		}
	})
}

// Idle returns a channel that is closed when no background invalidation is running.
func (t *Tracker) Idle() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.idle
}

// start runs an invalidation in the background. t.mu is held.
func (t *Tracker) start(invalidate func(fstypes.KernelCaches)) {
	if t.running++; t.running == 1 {
		t.idle = make(chan struct{})
	}
	kernel := t.kernel
	go func() {
		invalidate(kernel)
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.running--; t.running == 0 {
			close(t.idle)
		}
	}()
}

// Wait returns when no background invalidation is running, or after the timeout.
func (t *Tracker) Wait(timeout time.Duration) {
	if idle := t.Idle(); !syncx.IsClosed(idle) {
		select {
		case <-idle:
		case <-time.After(timeout):
		}
	}
}

// none stands in for the kernel of a client that is not mounted.
type none struct{}

func (none) DropAttrs(proto.InodeID) bool      { return true }
func (none) DropPages(proto.InodeID)           {}
func (none) DropNames(proto.InodeID, []string) {}

// immediate adapts Caches that apply a reply as soon as they have it.
type immediate struct{ fstypes.Caches }

func (immediate) AwaitEntries(context.Context, proto.InodeID) {}

func (c immediate) Revoke(_ context.Context, ino proto.InodeID, writesBlocked <-chan struct{}) func() {
	c.DropAttrs(ino)
	dropped := make(chan struct{})
	go func() {
		defer close(dropped)
		c.DropPages(ino)
	}()
	select {
	case <-dropped:
	case <-writesBlocked:
	}
	return func() {}
}

func (c immediate) Discard(_ context.Context, ino proto.InodeID) {
	c.DropAttrs(ino)
	go c.DropPages(ino)
}
