package coherence

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// The kernel applies a reply when the calling thread runs again, which may be any time later, and
// timeouts start then. A notification must not be undone by a reply from before it:
//
//   - Attributes of GETATTR, STATX, LOOKUP and READDIRPLUS are ignored after a notification that
//     found the inode (attr_version in fuse_change_attributes). One that did not find it is
//     repeated while the lookup count says that the inode is still to come.
//   - Attributes of SETATTR and LINK are applied unconditionally, so they are not cacheable, and other
//     changes of the size wait for them (certain.go).
//   - Entries, and the attributes of a created inode, are applied unconditionally too. They are
//     cacheable only if the calling thread is visible, and a recall waits until it has moved on:
//     its next request shows that or, if it sends none, its scheduler state does.

const (
	maxPendingReplies = 1024 // one per thread; beyond that, entries are not cacheable
	// maxReplyWait ends a wait before the master would end the session for an unanswered recall.
	maxReplyWait = 30 * time.Second
)

var pollBackoff = backoff.Policy{Min: 100 * time.Microsecond, Max: 2 * time.Millisecond}

// reply is one that the kernel may not have applied yet.
type reply struct {
	thread  uint32
	request uint64
	applied atomic.Bool

	unlocked <-chan struct{} // see whenReturned; may be nil. Guarded by nodeTable.mu

	// Its cacheable entries. The handler appends to the lists until the reply is sent.
	dir   proto.InodeID
	at    time.Time
	names []string
	nodes []uint64 // those that are new to the kernel
}

// mayHave tells whether a reply has an entry, or is still being filled. pendingReplies.mu is held.
func (r *reply) mayHave(dir proto.InodeID, name string) bool {
	return r.dir == dir && (len(r.names) == 0 || slices.Contains(r.names, name))
}

// pendingReplies holds each thread's last reply, if that had cacheable entries or a new inode.
type pendingReplies struct {
	sweeping atomic.Bool
	renames  atomic.Int32 // in progress
	// listings is read-locked from when a listing gets its timeouts until its lookups are counted.
	listings sync.RWMutex

	mu       sync.Mutex
	byThread map[uint32]*reply
}

func (p *pendingReplies) list(match func(*reply) bool) (replies []*reply) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.byThread {
		if match(r) {
			replies = append(replies, r)
		}
	}
	return replies
}

// trackEntries is called before the client is asked for entry timeouts. If it returns nil, the
// entries are not cacheable.
func (s *Tracker) trackEntries(ctx *Request, dir proto.InodeID) *reply {
	if !s.expires || !s.threads.Visible(ctx.Thread) {
		return nil
	}
	s.movedOn(ctx.Thread)
	p := &s.pending
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.byThread) >= maxPendingReplies/2 && p.sweeping.CompareAndSwap(false, true) {
		go s.sweepReplies()
	}
	if len(p.byThread) >= maxPendingReplies || s.nodes.hasAlias(dir) { // under p.mu, or uncache could miss r
		return nil
	}
	r := &reply{thread: ctx.Thread, request: ctx.Number, dir: dir, at: s.now()}
	p.byThread[r.thread] = r
	return r
}

// movedOn is called for a request that a thread cannot send while it applies a reply.
func (s *Tracker) movedOn(thread uint32) {
	s.pending.mu.Lock()
	r := s.pending.byThread[thread]
	s.pending.mu.Unlock()
	if r != nil {
		s.retire(r)
	}
}

// retire ends the tracking of a reply that was applied, or has nothing cacheable.
func (s *Tracker) retire(r *reply) {
	s.pending.mu.Lock()
	defer s.pending.mu.Unlock()
	if s.pending.byThread[r.thread] == r {
		delete(s.pending.byThread, r.thread)
		if len(r.names) > 0 && s.now().Sub(r.at) > client.EntrySlack {
			s.leases.EntriesApplied(r.dir, r.names)
		}
	}
	r.applied.Store(true)
}

// addEntry records a cacheable entry of a reply. node is 0 for a negative one.
func (p *pendingReplies) addEntry(r *reply, name string, node uint64, known bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.names = append(r.names, name)
	if node != 0 && !known {
		r.nodes = append(r.nodes, node)
	}
}

// onlyInode records that a reply brings a new inode, but no cacheable entry.
func (p *pendingReplies) onlyInode(r *reply, node uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.dir, r.nodes = 0, append(r.nodes, node)
}

// sweepReplies retires the replies of threads that are idle or gone.
func (s *Tracker) sweepReplies() {
	defer s.pending.sweeping.Store(false)
	for _, r := range s.pending.list(func(*reply) bool { return true }) {
		if !s.kernel.InFlight(r.request) && s.threads.Activity(r.thread).Idle() == procfs.Yes {
			s.retire(r)
		}
	}
}

// awaitReply waits until the kernel has applied a reply, which may be nil.
func (s *Tracker) awaitReply(ctx context.Context, r *reply) {
	if r == nil || r.applied.Load() {
		return
	}
	defer s.retire(r)
	if !s.poll(ctx, func() bool { return r.applied.Load() || !s.kernel.InFlight(r.request) }) || !s.threads.Visible(r.thread) {
		return
	}
	// Sending the reply made the thread runnable. Once it has created the inodes, it does not
	// sleep again before it has applied the rest.
	for _, node := range r.nodes {
		s.poll(ctx, func() bool { return r.applied.Load() || s.tryInvalidateAttrs(node) })
	}
	first := s.threads.Activity(r.thread)
	s.poll(ctx, func() bool {
		return r.applied.Load() || s.threads.Activity(r.thread).ProgressedSince(first) == procfs.Yes
	})
}

// awaitUnapplied waits for the replies that a notification for a node must not overtake.
func (s *Tracker) awaitUnapplied(ctx context.Context, node uint64) {
	var r *reply
	s.nodes.with(node, func(n *nodeState) { r = n.unapplied })
	s.awaitReply(ctx, r)
	s.file(node).awaitCertain(ctx)
}

// invalidateAttrs invalidates a node's attributes, including those of replies in flight.
func (s *Tracker) invalidateAttrs(ctx context.Context, node uint64) {
	s.awaitUnapplied(ctx, node)
	s.poll(ctx, func() bool { return s.tryInvalidateAttrs(node) })
}

// tryInvalidateAttrs fails while a reply that creates the inode, or its FORGET, is in flight.
func (s *Tracker) tryInvalidateAttrs(node uint64) bool {
	if s.notify(node, -1, 0) != fuse.ENOENT {
		return true
	}
	s.pending.listings.Lock()
	defer s.pending.listings.Unlock()
	expected := false
	s.nodes.with(node, func(n *nodeState) { expected = n.cachedEntry })
	return !expected
}

// poll waits for a condition that depends on a calling thread getting the processor.
func (s *Tracker) poll(ctx context.Context, done func() bool) bool {
	waited := time.Duration(0)
	for retry := 0; !done(); retry++ {
		pause := pollBackoff.Delay(retry)
		if waited += pause; waited > maxReplyWait {
			s.log.Warn("a process has not consumed its reply; the kernel may cache stale metadata for a few seconds", "waited", maxReplyWait)
			return false
		}
		if syncx.Sleep(ctx, pause) != nil {
			return false
		}
	}
	return true
}
