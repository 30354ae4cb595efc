package fusefs

import (
	"context"
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/fusefs/internal/coherence"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/waits"
)

// killPoll is how often an interrupted call checks whether its process is being killed. The kernel
// reports only the first signal.
const killPoll = 100 * time.Millisecond

const unseenPatience = time.Minute

// call is the context of one request. It is cancelled when the calling process is being killed.
//
// The kernel interrupts a request for any signal with a handler, such as git's progress timer or the
// SIGURG that preempts goroutines. EINTR would break programs that never see it on a local
// filesystem, and a repeated mkdir could fail. So, as in NFS, only a fatal signal cancels a call.
// The signals of a caller that /proc does not show are unknown. Its call is cancelled only if it still
// waits for unseenPatience after one.
//
// The context and its goroutine are created on demand: most calls need neither.
type call struct {
	fs         *fileSystem
	req        coherence.Request
	node       uint64
	interrupt  <-chan struct{}
	anySignal  bool   // cancels the call, fatal or not
	writesBack bool   // mapped pages, so it has no caller
	xattrSets  uint64 // noXattrsTable.sets when it began

	// See dirlockwaits.go.
	dirLocks  []*client.File  // that it has awaited
	session   context.Context // its values tie the call to their session; may be nil
	restarted bool

	// Of a WRITE; see appendflags.go.
	doubted *client.Attr // the file as checkDoubtful found it
	sizes   hooks.Sizes  // it takes effect only if the file has one of these
	placed  bool         // chooseOffset has set sizes

	mu     sync.Mutex
	ctx    context.Context // nil until Done
	cancel context.CancelFunc
}

// begin returns the context of a request. The handler defers its end.
func (s *fileSystem) begin(interrupt <-chan struct{}, header *fuse.InHeader) *call {
	s.requests.Arrived(header.Unique)
	c := &call{fs: s, node: header.NodeId, interrupt: interrupt, xattrSets: s.noXattrs.sets.Load()}
	c.req = s.caches.Begin(c, header)
	if s.limits.On() {
		s.limitCall(c, header)
	}
	return c
}

// beginInterruptible is begin for a request that any signal cancels.
func (s *fileSystem) beginInterruptible(interrupt <-chan struct{}, header *fuse.InHeader) *call {
	c := s.begin(interrupt, header)
	c.anySignal = true
	return c
}

// Thread implements authz.ThreadContext.
func (c *call) Thread() uint32 { return c.req.Thread }

// end cancels the context.
func (c *call) end() {
	c.req.End()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cancel != nil {
		c.cancel()
	}
}

func (c *call) context() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx == nil {
		c.ctx, c.cancel = context.WithCancel(context.Background())
		go c.watch(c.ctx, c.cancel)
	}
	return c.ctx
}

// watch cancels the context once the request is interrupted and its result is not wanted.
func (c *call) watch(ctx context.Context, cancel context.CancelFunc) {
	select {
	case <-ctx.Done():
		return
	case <-c.interrupt:
	}
	ticker := time.NewTicker(killPoll)
	defer ticker.Stop()
	for interrupted := time.Now(); c.isWanted(time.Since(interrupted)); {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
	cancel()
}

// isWanted decides about a call that was interrupted so long ago.
func (c *call) isWanted(since time.Duration) bool {
	if c.anySignal || c.fs.requests.Cancelled(c.req.Number) {
		return false
	}
	dying := procfs.Unknown
	if c.Thread() != 0 {
		dying = c.fs.threads.Dying(c.Thread())
	}
	return dying == procfs.No || dying == procfs.Unknown && (since < unseenPatience || c.writesBack)
}

// Deadline implements context.Context.
func (c *call) Deadline() (time.Time, bool) { return time.Time{}, false }

// Done implements context.Context. Its caller is about to block.
func (c *call) Done() <-chan struct{} {
	c.fs.requests.WillBlock(c.req.Number)
	return c.context().Done()
}

// Hint implements late.Hinter: only an interrupted call can be cancelled.
func (c *call) Hint() <-chan struct{} {
	c.fs.requests.WillBlock(c.req.Number)
	return c.interrupt
}

// Err implements context.Context.
func (c *call) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx == nil {
		return nil
	}
	return c.ctx.Err()
}

// Value implements context.Context. Derived contexts find their parent through it, after they have
// called Done.
func (c *call) Value(key any) any {
	if key == (waits.Key{}) {
		return c.fs.requests.Waits(c.req.Number)
	}
	if c.session != nil && c.session.Value(key) != nil {
		return c.session.Value(key)
	}
	if key == (hooks.ExpectedSize{}) && c.placed {
		return &c.sizes
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx == nil {
		return nil
	}
	return c.ctx.Value(key)
}
