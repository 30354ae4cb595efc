package coherence

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/proto"
)

// copy_file_range(2), and splice(2) from the page cache, stop at the kernel's size without a request
// (generic_copy_file_checks, filemap_splice_read). So a client that extends a file pushes the size to the
// mounts that have it open.

// raisePatience is well below the minute after which the master would end the session.
const raisePatience = 45 * time.Second

var raiseDelay = backoff.Policy{Min: time.Millisecond, Max: 100 * time.Millisecond}

// pushedSize is a size as of a change counter.
type pushedSize struct{ size, change uint64 }

// RaiseSize implements fstypes.SizeCache. It does not wait for a local truncation, which may be waiting
// for the other client in turn.
func (s *Tracker) RaiseSize(ctx context.Context, ino proto.InodeID, size, change uint64) {
	s.nodes.with(s.Node(ino), func(n *nodeState) { n.pushed = pushedSize{size, change} })
	attr := client.Attr{Inode: ino, Nlink: 1, Size: size, Change: change}
	if !s.raiseTo(ctx, attr, false) {
		go s.raiseTo(context.WithoutCancel(ctx), attr, true)
	}
}

// HasPages implements fstypes.SizeCache.
func (s *Tracker) HasPages(ino proto.InodeID) bool { return s.nodes.hasPages(s.Node(ino)) }

// raiseTo repeats fitSize, which gives way to newer attributes and to local changes, until the kernel has
// the size. It returns false if it would have to wait for a truncation and may not.
func (s *Tracker) raiseTo(ctx context.Context, attr client.Attr, waits bool) bool {
	ctx, cancel := context.WithTimeout(ctx, raisePatience)
	defer cancel()
	for attempt, delays := 0, raiseDelay.Start(); ; attempt++ {
		due, truncating := false, false
		s.nodes.with(s.Node(attr.Inode), func(n *nodeState) {
			truncating = n.truncations > 0
			due = n.isOpen() && (truncating || attr.Size > max(n.size, n.written))
		})
		if !due || truncating && !waits {
			return !due
		}
		var err error
		if attempt > 0 {
			err = delays.Wait(ctx)
		}
		own := Request{Context: ctx, began: s.nodes.clock.Load()}
		if err == nil && (attempt > 0 || waits) {
			attr, err = s.leases.GetAttr(ctx, attr.Inode)
		}
		if err != nil {
			s.log.Warn("cannot tell the kernel that a file has grown; copy_file_range may stop early", "error", err)
			return true
		}
		_ = s.fitSize(&own, &attr) // it is repeated
		own.End()
	}
}

// addPushed corrects the attributes of an open that a push has overtaken.
func (t *nodeTable) addPushed(id uint64, attr *client.Attr) {
	t.with(id, func(n *nodeState) {
		if n.pushed.change >= attr.Change && n.pushed.size > attr.Size {
			attr.Size, attr.Change = n.pushed.size, n.pushed.change
		}
	})
}
