package coherence

import (
	"context"
	"sync"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// No recall announces this mount's own change of a name. The kernel updates the dentry when it
// applies the reply, and until then path walks use the old one without a lock. So before another
// client can see the change, its directories are fenced as in expiry.go, until one of these happens:
//
//   - The caller has run again, or has released the directory's lock. The lock alone would not do,
//     because its next holder may be waiting at the fence.
//   - The old entries have timed out. So no wait at the fence depends on the master.

// inspectAfter is how long a fence waits for cheaper evidence before it inspects the caller.
const inspectAfter = 500 * time.Microsecond

// ownChange is the last change of a directory, until the kernel is known to have applied it.
// nodeTable.mu guards it.
type ownChange struct {
	pending  bool
	request  uint64
	removes  string // a name, since the clock began; see removals.go
	began    uint64
	otherDir uint64 // of a rename between directories
	created  uint64 // a node that the reply brings to the kernel
	maySleep bool   // the caller, before it updates the dentry
	fence    *changeFence
}

type changeFence struct {
	context.Context // ends when the fence is lifted
	lift            context.CancelFunc
	watch           func() // starts to look for a reason to lift it, once
}

func (c *ownChange) isFenced() bool { return c.fence != nil && c.fence.Err() == nil }

func (c *ownChange) applied() {
	if c.fence != nil {
		c.fence.lift()
	}
	*c = ownChange{}
}

// noteRequest ends a change when its caller asks for the directory's attributes again.
func (d *dirState) noteRequest(ctx *Request) {
	if ctx.Thread != 0 && ctx.Thread == d.changer.thread && ctx.Number != d.change.request {
		d.change.applied()
	}
}

// withChange calls fn if a request is the pending change of a directory.
func (t *nodeTable) withChange(dir, request uint64, fn func(*ownChange)) {
	t.with(dir, func(n *nodeState) {
		if d := n.dir; d != nil && d.change.pending && d.change.request == request {
			fn(&d.change)
		}
	})
}

// FenceChange returns when no path walk that begins later can miss the change in progress in a
// directory. remaining tells how much longer the kernel may cache the affected entries of a directory.
func (s *Tracker) FenceChange(ctx context.Context, dir proto.InodeID, remaining func(proto.InodeID) time.Duration) {
	s.nodes.mu.Lock()
	nodes := s.nodesOf(dir)
	s.nodes.mu.Unlock()
	for _, node := range nodes {
		s.fenceChange(ctx, node, remaining)
	}
}

func (s *Tracker) fenceChange(ctx context.Context, dir uint64, remaining func(proto.InodeID) time.Duration) {
	var c ownChange
	var thread uint32
	s.nodes.with(dir, func(n *nodeState) {
		if n.dir != nil {
			c, thread = n.dir.change, n.dir.changer.thread
		}
	})
	if !c.pending {
		return
	}
	for _, node := range []uint64{dir, c.otherDir} {
		left := func() time.Duration { return remaining(s.Inode(node)) }
		if node == 0 || !s.hasLateEntries(s.Inode(node)) && left() <= 0 {
			continue
		}
		s.nodes.withChange(node, c.request, func(change *ownChange) {
			f := &changeFence{}
			f.Context, f.lift = context.WithCancel(context.Background())
			f.watch = sync.OnceFunc(func() { s.watchChange(f, node, thread, c.request, left) })
			if change.fence != nil { // its timeout may be too early, but it may have waiters
				context.AfterFunc(f, change.fence.lift)
			}
			change.fence = f
		})
		s.invalidateAttrs(ctx, node)
	}
}

// hasLateEntries reports whether timeouts in a directory may end later than the client knows.
func (s *Tracker) hasLateEntries(dir proto.InodeID) bool {
	now := s.now()
	return len(s.pending.list(func(r *reply) bool { return r.dir == dir && now.Sub(r.at) > client.EntrySlack })) > 0
}

// awaitChange waits at the fence of a directory's pending change, if it has one.
func (s *Tracker) awaitChange(ctx *Request, dir uint64) {
	var f *changeFence
	s.nodes.with(dir, func(n *nodeState) {
		if n.dir != nil {
			n.dir.noteRequest(ctx)
			f = n.dir.change.fence
		}
	})
	if f != nil && f.Err() == nil {
		s.kernel.WillBlock(ctx.Number)
		f.watch()
		<-f.Done()
	}
}

// watchChange lifts a fence in the background. Most fences have no waiter, and never need it.
func (s *Tracker) watchChange(f *changeFence, dir uint64, thread uint32, request uint64, left func() time.Duration) {
	go func() {
		defer f.lift()
		if syncx.Sleep(f, stuckTime) == nil {
			s.AwaitEntries(context.Background(), s.Inode(dir)) // if cancelled, it would count them as applied
			_ = syncx.Sleep(f, left())                         // fails if the fence is gone
		}
	}()
	go func() {
		if s.awaitLock(dir, "") {
			f.lift()
		}
	}()
	go func() {
		if s.awaitCaller(f, dir, &reply{thread: thread, request: request}) {
			f.lift()
		}
	}()
}

// awaitCaller waits until a change's caller has applied the reply. It fails if /proc cannot show that.
func (s *Tracker) awaitCaller(ctx context.Context, dir uint64, r *reply) (applied bool) {
	answered := func() bool { return !s.kernel.InFlight(r.request) }
	if !s.threads.Visible(r.thread) || !s.poll(ctx, answered) || syncx.Sleep(ctx, inspectAfter) != nil {
		return false
	}
	var c ownChange
	s.nodes.withChange(dir, r.request, func(now *ownChange) { c = *now })
	if c.maySleep {
		return false
	}
	if c.created != 0 {
		r.nodes = []uint64{c.created}
	}
	s.awaitReply(ctx, r)
	return true
}
