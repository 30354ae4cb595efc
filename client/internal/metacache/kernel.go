package metacache

import (
	"context"
	"math"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/kernelcache"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

const (
	// UnleasedTTL is how long the kernel may cache attributes and entries when leases are off.
	UnleasedTTL = succession.MaxEntryTTL
	// MaxAttrTTL is the longest timeout that the kernel gets for attributes.
	MaxAttrTTL = 10 * time.Second

	unleasedGeneration fstypes.LeaseGeneration = math.MaxUint64

	expiryPoll = 50 * time.Millisecond // see boottime.NewAlarm
)

// kernelState is what the kernel may cache under a lease.
type kernelState struct {
	any     bool // attributes, entries or pages
	attrs   bool
	dirty   bool // its pages may be dirty, and have no other protection than this lease
	written bool // it has written to the file since, and so distrusts size and times by itself

	suspended bool // Suspend has begun to invalidate it all, and nothing was added since
}

// expose records that the kernel may cache something more.
func (k *kernelState) expose() { k.any, k.suspended = true, false }

// AttachKernel sets the caches to invalidate before a lease ends.
func (c *Cache) AttachKernel(caches fstypes.Caches) {
	c.kernel.Attach(caches)
	c.watch.Do(func() { go c.watchExpiry() })
}

// watchExpiry empties the kernel's caches when the leases run out. Timeouts cannot do that: pages
// have none, and those of attributes and entries start late and stop during a suspend.
func (c *Cache) watchExpiry() {
	var handled time.Time
	alarm := boottime.NewAlarm(expiryPoll)
	defer alarm.Close()
	for {
		c.mu.Lock()
		if until := c.session.validUntil; until.After(boottime.Now()) {
			alarm.Set(until)
		} else if !until.Equal(handled) {
			handled = until
			c.discardKernel(everyLease)
			c.discardRangePages()
		}
		c.mu.Unlock()
		select {
		case <-alarm.C:
		case <-c.validity:
		case <-c.ctx.Done():
			return
		}
	}
}

// discardKernel starts to invalidate what the kernel caches under the selected leases.
func (c *Cache) discardKernel(selected func(*lease) bool) {
	var inodes []proto.InodeID
	for ino, l := range c.held {
		if l.kernel.any && selected(l) {
			inodes = append(inodes, ino)
		}
	}
	c.kernel.Discard(inodes)
}

// revokeKernel invalidates what the kernel caches under a recalled lease, releasing c.mu meanwhile.
// The caller calls resume once the lease is gone.
func (c *Cache) revokeKernel(l *lease) (resume func()) {
	if l.dir != nil {
		c.hints.volatile.Add(l.ino)
	}
	l.kernel.attrs = false
	writesBlocked := make(chan struct{})
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	wait := func() {
		if l.lost() { // lose has discarded the caches, and reads that Revoke waits for may wait for the removal
			cancel()
		}
		c.changed.Wait()
	}
	go func() {
		revoked := c.kernel.Revoke(ctx, l.ino, writesBlocked)
		c.mu.Lock()
		defer c.mu.Unlock()
		resume = revoked
		c.changed.Broadcast()
	}()
	for resume == nil && l.recall.blockedWriters == 0 && c.acquiring[l.ino] == nil {
		wait()
	}
	close(writesBlocked)
	for resume == nil {
		wait()
	}
	return resume
}

// kernelTime returns how long the kernel may cache anything; 0 or less if it may not.
func (c *Cache) kernelTime() time.Duration {
	if c.session.resuming || c.session.leaving {
		return 0
	}
	return min(c.session.validUntil.Sub(boottime.Now()), MaxAttrTTL)
}

// AttrTTL returns how long the kernel may cache attributes that the client returned, and records
// that it does. It is 0 if they are outdated or their lease has ended.
func (c *Cache) AttrTTL(attr *fstypes.Attr) time.Duration {
	if !c.Enabled() {
		return UnleasedTTL
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if ttl := c.kernelTime(); ttl > 0 && exposeAttr(attr) {
		return ttl
	}
	return 0
}

// exposeAttr records that the kernel caches attributes, if it may. The cache's mutex is held.
func exposeAttr(attr *fstypes.Attr) bool {
	l := leaseOf(attr)
	if l == nil || l.ending() || l.hasAttr && l.attr.Change > attr.Change {
		return false
	}
	l.kernel.expose()
	l.kernel.attrs, l.kernel.written = true, false
	return true
}

// exposeDir returns the lease under which the kernel may cache entries of a directory, or nil. In a
// volatile one, only a subdirectory's entry pays for its invalidation, which is quick unless this
// client changes the directory too.
func (c *Cache) exposeDir(dir proto.InodeID, subdir bool) (l *lease, ttl time.Duration) {
	l, ttl = c.held[dir], c.kernelTime()
	if l == nil || ttl <= 0 || l.ending() || c.hints.volatile.Has(dir) && (!subdir || l.since > l.generation) {
		return nil, 0
	}
	l.kernel.expose()
	return l, ttl
}

// EntryTTL is AttrTTL for a directory entry. Inode 0 is a negative entry. Any other needs a
// lease too, because the kernel relies on its owner for as long as it has the entry.
func (c *Cache) EntryTTL(key Key, ino proto.InodeID) time.Duration {
	if !c.Enabled() {
		return UnleasedTTL
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	child, searchable := c.held[ino], c.searchable.Contains(ino)
	leased := child != nil && !child.ending()
	l, ttl := c.exposeDir(key.Dir, leased && child.attr.IsDir() || searchable)
	covered := l != nil && c.resolvesTo(l, key.Name, ino)
	if leased && c.names.exposes(key, child) {
		ttl, covered = c.kernelTime(), true
	}
	if !covered || ttl <= 0 || ino != 0 && !leased && !searchable {
		return 0
	}
	if leased {
		child.kernel.expose()
	}
	c.kernel.AddEntry(key.Dir, key.Name, ino)
	return min(ttl, kernelcache.EntryTTL)
}

// PageTTL is EntryTTL and AttrTTL, in one step, for entries that were listed at a version of the
// directory. The timeouts apply to the entries for which it sets Kept.
func (c *Cache) PageTTL(dir proto.InodeID, version fstypes.DirVersion, entries []fstypes.DirEntry) (entryTTL, attrTTL time.Duration) {
	if !c.Enabled() {
		for i := range entries {
			entries[i].Kept = entries[i].Attr != nil
		}
		return UnleasedTTL, UnleasedTTL
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	l, ttl := c.exposeDir(dir, false)
	unchanged := l != nil && version != fstypes.DirVersion{} && version == l.version()
	for i := range entries {
		e := &entries[i]
		e.Kept = l != nil && e.Attr != nil && (unchanged || c.resolvesTo(l, e.Name, e.Inode)) && exposeAttr(e.Attr)
	}
	if l != nil {
		c.kernel.AddPage(dir, entries)
	}
	return min(ttl, kernelcache.EntryTTL), ttl
}

// DropEntries is that of kernelcache.Tracker.
func (c *Cache) DropEntries(dir proto.InodeID) { c.kernel.DropEntries(dir) }

// EntriesApplied records that the kernel's timeouts of entries may have started as late as now.
func (c *Cache) EntriesApplied(dir proto.InodeID, names []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range names {
		c.kernel.Prolong(dir, name, c.lastInode(Key{dir, name}))
	}
}

// lastInode returns the inode that a name was last known to refer to, or 0.
func (c *Cache) lastInode(key Key) proto.InodeID {
	if l := c.names.leases[key]; l != nil {
		return l.ino
	}
	if l := c.held[key.Dir]; l != nil && l.dir != nil {
		return l.dir.entries[key.Name].ino
	}
	return 0
}

// MovingEntry precedes a rename at the master, and moved its successful reply. A kernel that fences
// directories is prepared first, because other clients can change the new name before the reply.
func (c *Cache) MovingEntry(from, to Key, exchange bool) (moved func()) {
	carry := func() {
		if c.carryEntry(from, to); exchange {
			c.carryEntry(to, from)
		}
	}
	if !c.kernel.Fences() {
		return carry
	}
	carry()
	return func() {}
}

// carryEntry accounts for the kernel caching a new name for as long as it would have cached the old
// one. If no recall would end that, the entry is invalidated, and the next ones in its directory get
// no timeout to carry along.
func (c *Cache) carryEntry(from, to Key) {
	c.mu.Lock()
	left := c.kernel.Remaining(from.Dir, from.Name)
	dir := c.held[to.Dir]
	covered := !c.hints.volatile.Has(to.Dir) && dir != nil && !dir.ending() && c.valid(dir, boottime.Now())
	if covered && left > 0 {
		dir.kernel.expose()
		c.kernel.AddMoved(to.Dir, to.Name, c.lastInode(from))
	} else if !covered && (left > 0 || c.hints.volatile.Has(from.Dir)) {
		c.hints.volatile.Add(from.Dir)
	}
	c.mu.Unlock()
	if !covered && left > 0 {
		c.kernel.DropMoved(to.Dir, to.Name, left)
	}
}

// TimerWaits counts the waits for a timer: because of the kernel's entries, for their natural
// expiry, and for turns.
func (c *Cache) TimerWaits() (entries, expiries, turns uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.kernel.TimerWaits(), c.kernel.NaturalExpiries(), c.turns
}

// PageGeneration returns the lease under which the kernel may cache pages of a file now.
func (c *Cache) PageGeneration(ino proto.InodeID) fstypes.LeaseGeneration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pageGeneration(ino)
}

func (c *Cache) pageGeneration(ino proto.InodeID) fstypes.LeaseGeneration {
	if !c.Enabled() {
		return unleasedGeneration
	}
	l := c.usable(ino)
	if l == nil {
		return 0
	}
	l.kernel.expose()
	return fstypes.LeaseGeneration(l.generation)
}

// OwnsPages reports whether a lease is valid and exclusive, and then keeps it from being downgraded.
func (c *Cache) OwnsPages(ino proto.InodeID, generation fstypes.LeaseGeneration) bool {
	if !c.Enabled() {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.usable(ino)
	if l == nil || !l.exclusive() || l.blocksWriter(true) || fstypes.LeaseGeneration(l.generation) != generation {
		return false
	}
	if l.kernel.dirty = true; l.recall != nil {
		l.recall.keep = noLease
		c.changed.Broadcast() // for AwaitDirtyRecall
	}
	return true
}

// KernelCaches reports whether a recall of an inode's lease must invalidate anything in a kernel.
func (c *Cache) KernelCaches(ino proto.InodeID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.held[ino]
	return l != nil && l.kernel.any
}

// Private reports whether a file is leased exclusively and no other client has it open. None can
// open it without a recall.
func (c *Cache) Private(ino proto.InodeID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.usable(ino)
	return l != nil && l.exclusive() && l.private
}

// KeepsPages reports whether the kernel may keep pages of a file that it has just written.
func (c *Cache) KeepsPages(ino proto.InodeID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.rangeLeases[ino]; l != nil {
		// The first write has all pages dropped, in case one from an earlier lease was in progress.
		keeps := l.pages && l.recall == nil && c.validRanges(ino) == l
		l.pages = true
		return keeps
	}
	generation := c.pageGeneration(ino)
	return generation == unleasedGeneration || generation != 0 && !c.held[ino].ending()
}

// InvalidateKernelAttrs follows a change of size or times that the kernel did not ask for.
func (c *Cache) InvalidateKernelAttrs(ino proto.InodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.held[ino]; l != nil && l.kernel.attrs && !l.kernel.written {
		l.kernel.attrs = false
		c.kernel.DropAttrs(ino)
	}
}

// KernelWrote precedes the reply to a write. Linux then distrusts the file's size and times until
// it asks again (fuse_write_update_attr), so a commit need not invalidate them.
func (c *Cache) KernelWrote(ino proto.InodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.held[ino]; l != nil {
		l.kernel.written = true
	}
}
