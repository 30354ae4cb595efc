package metacache

import (
	"slices"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	parallelRecalls  = 64
	maxLoggedRecalls = 1 << 14
	maxReturnedBatch = 1024 // inodes in one message
)

// recall is a recall or an eviction in progress. Reads are served from the cache until it ends, and
// so are writes of the pages that it makes the kernel write back. Other writers wait for it while
// they hold page locks, so the invalidation of the kernel's pages must not wait for them.
type recall struct {
	number         uint64 // the master's; 0 for an eviction, and from a Hello until it is repeated
	keep           pb.LeaseMode
	eviction       bool
	sealed         bool // it has begun to flush, and would miss later writes
	lost           bool // the master no longer knows the lease, so no answer is due
	blockedWriters int
}

// Run processes recalls and evictions, each in its own goroutine, until the cache's context ends.
// The files are an argument rather than part of Config because they are built on top of the cache.
func (c *Cache) Run(files Files) {
	for {
		select {
		case <-c.wake:
		case <-c.ctx.Done():
			return
		}
		c.mu.Lock()
		due := c.due
		c.due = nil
		c.mu.Unlock()
		for _, task := range due {
			c.cfg.Go(func() { task(files) })
		}
	}
}

func (c *Cache) schedule(task func(Files)) {
	c.due = append(c.due, task)
	syncx.Notify(c.wake)
}

// Recalls counts the inodes that recalls have named.
func (c *Cache) Recalls() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.recalled
}

// Recall starts to process a recall from the master.
func (c *Cache) Recall(r *pb.Recall) {
	c.noteChanges(r.Changing)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recalled += uint64(len(r.Inodes))
	c.startRecall(r)
}

func (c *Cache) startRecall(r *pb.Recall) {
	var done, unreserved []proto.InodeID
	var unlinked []*lease
	for _, id := range r.Inodes {
		ino := proto.InodeID(id)
		c.session.recalls.add(ino, r.Number)
		c.searchable.Remove(ino)
		switch l := c.held[ino]; {
		case c.recallRanges(ino, r):
		case l == nil || l.lost() || l.mode <= r.Keep && l.recall == nil:
			c.confirmEviction(ino, r)
			if c.pool.remove(ino) {
				unreserved = append(unreserved, ino)
			}
			if r.Keep == noLease && c.kernel.HasNamesOf(ino) { // under a search lease
				c.releaseAfterNames(r.Number, ino)
			} else {
				done = append(done, ino)
			}
		case l.recall != nil: // repeated, perhaps asking for more
			l.recall.number, l.recall.keep = max(l.recall.number, r.Number), min(l.recall.keep, r.Keep)
		case r.Unnamed:
			l.recall = &recall{number: r.Number, keep: r.Keep}
			unlinked = append(unlinked, l)
		case c.postpone(l.turn, ino, r):
		default:
			if l.exclusive() && l.changes < paysAfter {
				l.handOff = l.handOff || c.hints.contended.Has(ino) && l.attr.IsRegular() // it keeps moving
				c.hints.recalledEarly(ino, l.attr.IsDir() && r.Keep != noLease)
			}
			l.recall = &recall{number: r.Number, keep: r.Keep}
			c.schedule(func(files Files) { c.process(files, l) })
		}
	}
	if len(done) > 0 {
		c.release(r.Number, r.Keep, done...)
	}
	c.unreserve(unreserved)
	if len(unlinked) > 0 {
		c.schedule(func(files Files) { c.processUnlinked(files, unlinked) })
	}
	c.changed.Broadcast()
}

// releaseAfterNames answers a recall once the kernel's entries for an inode have expired.
func (c *Cache) releaseAfterNames(number uint64, ino proto.InodeID) {
	resumes := c.session.resumes
	c.schedule(func(Files) {
		c.kernel.DropNamesOf(ino)
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.session.resumes == resumes { // otherwise the master repeats the recall
			c.release(number, noLease, ino)
		}
	})
}

// process gives up a lease, or downgrades it, and answers its recall. c.mu is not held.
func (c *Cache) process(files Files, l *lease) {
	if c.slots.Acquire(c.ctx, 1) != nil {
		return
	}
	defer c.slots.Release(1)
	resumeKernel := func() {}
	defer func() { resumeKernel() }()
	inUse := files.InUse(l.ino)
	c.mu.Lock()
	defer c.mu.Unlock()
	r := l.recall
	if l.exclusive() && !l.attr.IsRegular() { // the kernel may not have applied the last change yet
		c.unlocked(func() { c.kernel.FenceChange(l.ino, c.kernel.RemainingIn) })
	}
	// After a hand-off the next change would take a second recall. Dirty pages must be written back.
	if l.handOff && !inUse || l.kernel.dirty && inUse || l.spending != unspent {
		r.keep = noLease
	}
	c.Kept.release(l)
	for {
		keep := r.keep
		r.sealed = false
		if keep == noLease {
			resumeKernel = c.revokeKernel(l)
		}
		c.awaitUnpinned(l)
		if l.exclusive() && !r.lost {
			r.sealed = true
			c.unlocked(func() {
				files.WriteBack(l.ino)
				_ = c.cfg.Queue.Drain(c.ctx) // fails only when the client closes
			})
			for !r.lost && c.handOverLocks(c.ctx, l) != nil && c.ctx.Err() == nil {
			}
		}
		if invariant.Enabled() {
			checkReturnable(c, files, l)
		}
		if r.keep == keep || c.ctx.Err() != nil { // otherwise the master has asked for more
			break
		}
	}
	if l.ending() {
		c.unlocked(func() { files.Relocate(l.ino) })
		c.names.keep(l)
		c.remove(l)
	} else {
		l.mode, l.changes, l.turn = r.keep, 0, nil
		l.taken, l.swept, l.watched = false, false, false
		l.downgrades++
		fstypes.SetBlockMap(&l.attr, nil, false) // only a writer needs it
		if l.dir != nil {
			l.dir.pending, l.dir.takenOver = nil, false
		}
	}
	l.recall = nil
	if r.eviction {
		c.evicting--
	}
	if !r.lost {
		c.release(r.number, r.keep, l.ino)
	}
	c.changed.Broadcast()
}

// processUnlinked is process for many inodes that have no name at the master. Unless such an inode
// is open, it has no dirty data and nobody can reach it in the kernel, so only the queue must be
// drained. A reserved inode may have been given a name locally by now. c.mu is not held.
func (c *Cache) processUnlinked(files Files, leases []*lease) {
	leases = slices.DeleteFunc(leases, func(l *lease) bool {
		inUse := files.InUse(l.ino)
		c.mu.Lock()
		defer c.mu.Unlock()
		if inUse = inUse || l.locks != locksAtMaster && len(c.cfg.Locks.Of(l.ino)) > 0 || l.hasAttr && l.attr.Nlink > 0; inUse {
			c.schedule(func(files Files) { c.process(files, l) })
		}
		return inUse
	})
	_ = c.cfg.Queue.Drain(c.ctx) // fails only when the client closes
	c.mu.Lock()
	defer c.mu.Unlock()
	byRecall := map[uint64][]proto.InodeID{}
	for _, l := range leases {
		c.awaitUnpinned(l)
		if l.hasAttr && l.attr.Nlink == 0 {
			files.Deleted(l.ino)
		}
		if c.remove(l); l.spending == spent && l.recall.number == 0 {
			c.mutatedUnleased.add(l.ino, c.tick()) // no recall voids the grants in flight
		} else if !l.recall.lost {
			byRecall[l.recall.number] = append(byRecall[l.recall.number], l.ino)
		}
		l.recall = nil
	}
	for number, inodes := range byRecall {
		c.release(number, noLease, inodes...)
	}
	c.changed.Broadcast()
}

// ReturnIdle gives back the shared leases that nothing relies on.
func (c *Cache) ReturnIdle() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for ino, l := range c.held {
		if l.recall == nil && l.pins == 0 && !l.exclusive() && !l.kernel.any {
			c.remove(l)
			c.release(0, noLease, ino)
		}
	}
}

func (c *Cache) awaitUnpinned(l *lease) {
	for l.pins > 0 {
		c.changed.Wait()
	}
}

// release queues the answer to a recall. Number 0 is an eviction: the master did not ask, so a
// grant that it sent before this message may still arrive, and must be ignored.
func (c *Cache) release(number uint64, keep pb.LeaseMode, inodes ...proto.InodeID) {
	var r *pb.Returned
	if n := len(c.returned); n > 0 {
		r = c.returned[n-1]
	}
	if r == nil || r.Number != number || r.Keep != keep || len(r.Inodes) >= maxReturnedBatch {
		r = &pb.Returned{Number: number, Keep: keep}
		c.returned = append(c.returned, r)
	}
	for _, ino := range inodes {
		r.Inodes = append(r.Inodes, uint64(ino))
		if number == 0 {
			c.noteEviction(ino)
		}
	}
	c.cfg.Master.SendReturned()
}

// TakeReturned removes and returns the messages that give leases back.
func (c *Cache) TakeReturned() []*pb.Returned {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := c.returned
	c.returned = nil
	return list
}

// recallLog remembers recent recalls or mutations, so that a grant which one has overtaken is ignored.
type recallLog struct {
	last  map[proto.InodeID]uint64
	queue []loggedRecall // oldest first
	floor uint64         // the highest number that was forgotten
}

type loggedRecall struct {
	ino    proto.InodeID
	number uint64
}

func (r *recallLog) add(ino proto.InodeID, number uint64) {
	if r.last == nil {
		r.last = map[proto.InodeID]uint64{}
	}
	r.last[ino] = max(r.last[ino], number)
	if r.queue = append(r.queue, loggedRecall{ino, number}); len(r.queue) > maxLoggedRecalls {
		oldest := r.queue[0]
		r.queue, r.floor = r.queue[1:], max(r.floor, oldest.number)
		if r.last[oldest.ino] == oldest.number {
			delete(r.last, oldest.ino)
		}
	}
}

// has reports whether the log still remembers an inode.
func (r *recallLog) has(ino proto.InodeID) bool { return r.last[ino] != 0 }

// voids reports whether an inode may have been recalled after the master had sent so many recalls.
func (r *recallLog) voids(ino proto.InodeID, recalls uint64) bool {
	return recalls < r.floor || recalls < r.last[ino]
}
