package meta

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The space of deleted data returns lazily: the reaper frees the orphan, the delete loop sends
// commands, the chunkserver unlinks at a gentle pace, and a heartbeat reports the result. Before
// the master answers NoSpace it therefore drains all these stages and tries again. With nothing to
// drain, that takes one round trip to the chunkservers.

const (
	// releaseGrace is the time allowed for the release of a file that was just closed and unlinked.
	releaseGrace = 200 * time.Millisecond
	// orphanWait bounds the wait for the reaper, which an unresponsive lease holder can stall.
	orphanWait = 5 * reapEvery
	orphanPoll = 20 * time.Millisecond
	// flushFor is when a flush starts no further round: writers can use what is free by then.
	flushFor = time.Second
)

// withReclaim runs try, and once more after reclaiming space if it fails with NoSpace. While space
// is still being freed it returns Unavailable instead of NoSpace, so that the client retries.
func (m *Master) withReclaim(ctx context.Context, try func() error) error {
	if err := try(); proto.KindOf(err) != proto.NoSpace {
		return err
	}
	return m.afterReclaim(ctx, try)
}

// afterReclaim is the second half of withReclaim.
func (m *Master) afterReclaim(ctx context.Context, try func() error) error {
	reaped := m.awaitOrphans(ctx)
	flushed := m.requestFlush(ctx)
	m.fullness.update(m.capacity)
	err := try()
	if proto.KindOf(err) == proto.NoSpace && !(reaped && flushed) {
		return proto.E(proto.Unavailable, "", "", "the space of deleted files is still being freed; try again")
	}
	return err
}

// awaitOrphans waits for the reaper to free the files that have been unlinked and closed. It
// returns false if the reaper has work and is not running yet after a restart.
func (m *Master) awaitOrphans(ctx context.Context) bool {
	orphans := m.orphansWithData()
	for began := time.Now(); len(orphans) > 0 && time.Since(began) < orphanWait; {
		if !m.sessions.GraceOver() {
			return false
		}
		select {
		case <-time.After(orphanPoll):
		case <-ctx.Done():
			return false
		}
		released := time.Since(began) >= releaseGrace
		m.store.Read(func(st *state.State) {
			orphans = slices.DeleteFunc(orphans, func(ino proto.InodeID) bool {
				attr, kind := st.Attr(ino)
				return kind != proto.OK || attr.Nlink > 0 || released && m.sessions.IsOpen(ino)
			})
		})
	}
	return true
}

// orphansWithData lists up to store.ScanBatch orphans that occupy space on chunkservers.
func (m *Master) orphansWithData() (orphans []proto.InodeID) {
	m.store.Read(func(st *state.State) {
		st.EachOrphan(func(ino proto.InodeID) bool {
			if st.Reserved(ino) {
				return true
			}
			st.FileChunks(ino, 0, int(m.cluster.LastChunk()), func(c state.Chunk) bool {
				written := c.Committed || c.Version != firstVersion || m.nodes.Good(c) > 0
				if written {
					orphans = append(orphans, ino)
				}
				return !written
			})
			return len(orphans) < store.ScanBatch
		})
	})
	return orphans
}

// flush is one run of flushDeletes, shared by all who asked for it before it began.
type flush struct {
	done     chan struct{}
	complete bool // valid after done
}

// requestFlush has the delete loop run flushDeletes, and returns its result.
func (m *Master) requestFlush(ctx context.Context) (complete bool) {
	f := m.deletes.nextFlush()
	select {
	case <-f.done:
		return f.complete
	case <-ctx.Done():
	case <-m.stopping.Done():
	}
	return false
}

func (d *deletes) nextFlush() *flush {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.flush == nil {
		d.flush = &flush{done: make(chan struct{})}
	}
	select {
	case d.wake <- struct{}{}:
	default:
	}
	return d.flush
}

func (d *deletes) takeFlush() (f *flush) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f, d.flush = d.flush, nil
	return f
}

// flushDeletes empties the queues of the connected chunkservers and has them report their free
// space. It returns false if work remains.
func (m *Master) flushDeletes(ctx context.Context) (complete bool) {
	for began := time.Now(); ; {
		m.deleteRound(ctx)
		var unlinking atomic.Bool
		var group sync.WaitGroup
		for _, node := range m.nodes.Reclaimers() {
			group.Go(func() {
				command := &pb.NodeCommand{Command: &pb.NodeCommand_DeleteFreed{DeleteFreed: &pb.DeleteFreed{Reclaim: true}}}
				if proto.KindOf(m.order(ctx, m.cfg.OrderTimeout, node, 0, command)) == proto.Busy {
					unlinking.Store(true)
				}
			})
		}
		group.Wait()
		// The replies may have named further replicas of freed chunks.
		queued := slices.ContainsFunc(m.deletes.nodes(), m.nodes.Connected)
		if !queued || m.inSafeMode() || ctx.Err() != nil || time.Since(began) >= flushFor {
			return !queued && !unlinking.Load()
		}
	}
}
