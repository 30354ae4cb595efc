package gc

import (
	"context"
	"sync"
	"time"
)

// Free space reaches the master late: see reclaim.go. A program that deletes files until statfs
// shows room would delete too many, so statfs first hurries the reaper, sends the queued deletions
// and has the chunkservers measure their disks. They count the files that they have yet to unlink
// as free, so the unlinks keep their pace.

const (
	// settleFor bounds the wait of one statfs.
	settleFor = 5 * time.Second
	// stalledAfter is when a flush is taken to wait for a chunkserver that hangs.
	stalledAfter = 2 * flushFor
	// measurePause, times the number of chunkservers, separates measurements. That bounds the
	// heartbeats that they cause in a cluster of any size.
	measurePause = time.Millisecond
	// maxRemeasures ends the attempts while a large deletion goes on. Each misses little of that.
	maxRemeasures = 3
)

// measurement is the last flush that Settle has asked for. Its mutex is a leaf.
type measurement struct {
	mu    sync.Mutex
	began time.Time
	index uint64 // of the log; the free space that the master knows reflects all records up to it
}

// Settle brings the chunkservers' free space up to date with all that the log has, and with the
// files that are unlinked and closed. It costs nothing if the log has not moved since the last call,
// and gives up if a chunkserver or a client is slow to answer.
func (g *Collector) Settle(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, settleFor)
	defer cancel()
	g.awaitOrphans(ctx, g.orphansWithData(), 0, stalledAfter)
	index, m := g.cfg.Store.Applied(), &g.measured
	for {
		pause := time.Duration(len(g.cfg.Nodes.Reclaimers())) * measurePause
		m.mu.Lock()
		current, due := m.index >= index, m.began.Add(pause)
		m.mu.Unlock()
		if current || !g.wait(ctx, nil, time.Until(due)) {
			return
		}
		f, running := g.queue.requestFlush(false)
		if g.wait(ctx, f.done, stalledAfter-running); !f.isDone() {
			return
		}
		m.mu.Lock()
		if m.began = f.began; f.complete {
			m.index = max(m.index, index)
		}
		m.mu.Unlock()
		if g.cfg.InSafeMode() || !g.cfg.Confirmed() { // nothing more will be deleted
			return
		}
	}
}

// remeasure follows a measurement. If directories share a filesystem, one that has measured it before
// another's unlink counts that file as used, and the other no longer counts it as queued. So they measure
// until nothing was unlinked in between.
func (g *Collector) remeasure(ctx context.Context) {
	before, shared := g.cfg.Nodes.SharedUnlinking()
	for n := 0; shared && n < maxRemeasures; n++ {
		g.report(ctx, false)
		now, _ := g.cfg.Nodes.SharedUnlinking()
		if now == before {
			return
		}
		before = now
	}
}

// wait ends when done, which may be nil, is closed or after d. It returns false if ctx or the term
// has ended.
func (g *Collector) wait(ctx context.Context, done <-chan struct{}, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	case <-ctx.Done():
		return false
	case <-g.cfg.Done:
		return false
	}
	return true
}
