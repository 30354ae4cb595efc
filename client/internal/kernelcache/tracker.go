package kernelcache

import (
	"context"
	"slices"
	"sync"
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
)

// Tracker is the client's record of the kernel's caches. It is safe for concurrent use.
type Tracker struct {
	ctx context.Context // of calls to the kernel

	mu         sync.Mutex
	kernel     fstypes.KernelCaches
	log        []reply                     // of the last entryLifetime, oldest first
	latest     map[proto.InodeID]time.Time // the newest time in log, by directory
	staleAttrs []proto.InodeID             // queued for invalidation
	running    int                         // background invalidations
	idle       chan struct{}               // closed when running returns to 0
}

// reply is one entry, or one page of entries, that the kernel was allowed to cache.
type reply struct {
	dir  proto.InodeID
	at   time.Time // monotonic, like the kernel's timeouts
	name string
	page []fstypes.DirEntry // nil for a single entry; only the names may be read
}

// New returns a Tracker without a kernel. Its calls to the kernel end with ctx.
func New(ctx context.Context) *Tracker {
	return &Tracker{ctx: ctx, kernel: immediate{none{}}, latest: map[proto.InodeID]time.Time{}}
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

// AddEntry logs an entry whose timeout starts now.
func (t *Tracker) AddEntry(dir proto.InodeID, name string) { t.add(reply{dir: dir, name: name}) }

// AddPage is AddEntry for a page of a listing. It retains the slice.
func (t *Tracker) AddPage(dir proto.InodeID, page []fstypes.DirEntry) {
	t.add(reply{dir: dir, page: page})
}

func (t *Tracker) add(r reply) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r.at = time.Now()
	t.trim(r.at)
	t.log = append(t.log, r)
	t.latest[r.dir] = r.at
}

// Trim frees the records of entries that have timed out.
func (t *Tracker) Trim() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.trim(time.Now())
}

func (t *Tracker) trim(now time.Time) {
	n := 0
	for ; n < len(t.log) && now.Sub(t.log[n].at) >= entryLifetime; n++ {
		if r := &t.log[n]; t.latest[r.dir].Equal(r.at) {
			delete(t.latest, r.dir)
		}
	}
	clear(t.log[:n])
	t.log = t.log[n:]
}

// Remaining returns how much longer the kernel may cache an entry. Any page of the directory is
// assumed to contain it.
func (t *Tracker) Remaining(dir proto.InodeID, name string) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range slices.Backward(t.log) {
		if r.dir == dir && (r.page != nil || r.name == name) {
			return max(time.Until(r.at.Add(entryLifetime)), 0)
		}
	}
	return 0
}

// cachedNames lists the entries of a directory that may be cached, and when the last times out.
func (t *Tracker) cachedNames(dir proto.InodeID) (names []string, timeout time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.trim(time.Now())
	latest, ok := t.latest[dir]
	if !ok {
		return nil, latest
	}
	for _, r := range t.log {
		switch {
		case r.dir != dir:
		case r.page == nil:
			names = append(names, r.name)
		default:
			for i := range r.page {
				names = append(names, r.page[i].Name)
			}
		}
	}
	return names, latest.Add(entryLifetime)
}

// dropEntries returns when the kernel caches no entry of a directory.
func (t *Tracker) dropEntries(kernel fstypes.KernelCaches, dir proto.InodeID) {
	kernel.AwaitEntries(t.ctx, dir)
	names, timeout := t.cachedNames(dir)
	if len(names) == 0 {
		return
	}
	dropped := make(chan struct{})
	go func() {
		defer close(dropped)
		kernel.DropNames(dir, names)
	}()
	select {
	case <-dropped:
	case <-time.After(time.Until(timeout)):
	}
}

// Revoke invalidates everything that the kernel caches of an inode whose lease is being recalled.
// See fstypes.KernelCaches for writesBlocked and resume.
func (t *Tracker) Revoke(ino proto.InodeID, writesBlocked <-chan struct{}) (resume func()) {
	t.mu.Lock()
	kernel := t.kernel
	t.mu.Unlock()
	t.dropEntries(kernel, ino)
	return kernel.Revoke(t.ctx, ino, writesBlocked)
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
	t.mu.Lock()
	running, idle := t.running, t.idle
	t.mu.Unlock()
	if running > 0 {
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
