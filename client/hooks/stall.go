package hooks

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
)

// StallTime is how long the end of a hard mount waits for servers that save nothing. It outlasts a
// failover, and ends before 'distrifs down' or systemd would kill the process.
const StallTime = 25 * time.Second

// AwaitStall returns true once none of the client's unsaved work has been saved for StallTime, and
// false when ctx ends.
func (l MountLink) AwaitStall(ctx context.Context) bool {
	return awaitStall(ctx, func() []int64 { return append(l.parts.Files.Unsaved(), int64(l.parts.Queue.Len())) })
}

func awaitStall(ctx context.Context, unsaved func() []int64) bool {
	const poll = time.Second
	before := unsaved()
	for stalled := time.Duration(0); stalled < StallTime; {
		if syncx.Sleep(ctx, poll) != nil {
			return false
		}
		stalled += poll
		now := unsaved()
		for k := range now {
			if now[k] < before[k] {
				stalled = 0
			}
		}
		before = now
	}
	return true
}

// Abort makes the client stop waiting for servers, for good. Close then returns, and what is unsaved
// is lost.
func (l MountLink) Abort() { l.parts.Abort() }
