package gc

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The space of deleted data returns lazily: the reaper frees the orphan, the collector sends
// commands, the chunkserver unlinks at a limited rate, and a heartbeat reports the result. Before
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

// reapDelays separate the rounds that a call asks for. A recall and a log sync usually take little.
var reapDelays = backoff.Policy{Min: 250 * time.Microsecond, Max: orphanPoll}

// WithReclaim runs try, and then AfterReclaim if it fails with NoSpace.
func (g *Collector) WithReclaim(ctx context.Context, try func() error) error {
	return g.WithReclaimFor(ctx, new(uint64), try)
}

// WithReclaimFor is WithReclaim for a request that knows how many bytes it lacks. try sets short
// whenever it fails with NoSpace.
func (g *Collector) WithReclaimFor(ctx context.Context, short *uint64, try func() error) error {
	if err := try(); proto.KindOf(err) != proto.NoSpace {
		return err
	}
	return g.afterReclaim(ctx, short, try)
}

// AfterReclaim reclaims space and then runs try. While space is still being freed it returns
// Unavailable instead of NoSpace, so that the client retries.
func (g *Collector) AfterReclaim(ctx context.Context, try func() error) error {
	return g.afterReclaim(ctx, new(uint64), try)
}

func (g *Collector) afterReclaim(ctx context.Context, short *uint64, try func() error) error {
	round := g.yielding.round()
	drained := g.Drain(ctx)
	err := try()
	if proto.KindOf(err) == proto.NoSpace && (!drained || g.yieldTrash(ctx, round, *short)) {
		return proto.E(proto.Unavailable, "", "", "the space of deleted files is still being freed; try again")
	}
	return err
}

// Drain frees all deleted data and has the chunkservers report their space. It returns false if some
// is left.
func (g *Collector) Drain(ctx context.Context) bool {
	drained := g.endRewrites()
	drained = g.awaitOrphans(ctx, g.orphansWithData(), releaseGrace, orphanWait) && drained
	drained = g.awaitSnapshots(ctx, 0) && drained
	f, _ := g.queue.requestFlush(true)
	select {
	case <-f.done:
		drained = drained && f.complete
	case <-ctx.Done():
		drained = false
	case <-g.cfg.Done:
		drained = false
	}
	g.cfg.UpdateCapacity()
	return drained
}

// endRewrites frees the old content of files that are being saved in place. Their truncations have
// promised that space.
func (g *Collector) endRewrites() (freed bool) {
	var files []state.SyncedFile
	g.cfg.Store.Read(func(st *state.State) {
		for _, ino := range state.UnsyncedOf(st).Rewritten() {
			files = append(files, state.SyncedFile{Inode: ino}) // it covers none of the new data
		}
	})
	for batch := range slices.Chunk(files, store.ScanBatch) {
		if _, err := g.cfg.Store.Propose(&state.MarkSynced{Files: batch}); err != nil {
			return false
		}
	}
	return true
}

// awaitSnapshots waits briefly until the deleted snapshots in and around a volume are freed.
func (g *Collector) awaitSnapshots(ctx context.Context, volume uint32) (freed bool) {
	var deleted []proto.SnapshotID
	g.cfg.Store.Read(func(st *state.State) {
		for _, s := range st.Snapshots() {
			if s.Phase >= state.SnapshotDeleted && (st.Encloses(volume, s.Volume) || st.Encloses(s.Volume, volume)) {
				deleted = append(deleted, s.ID)
			}
		}
	})
	for began := time.Now(); len(deleted) > 0 && time.Since(began) < orphanWait && g.wait(ctx, nil, orphanPoll); {
		g.cfg.Store.Read(func(st *state.State) {
			deleted = slices.DeleteFunc(deleted, func(id proto.SnapshotID) bool { _, left := st.SnapshotByID(id); return !left })
		})
	}
	return len(deleted) == 0
}

// AwaitDeletions waits briefly until the unlinked and closed inodes of a volume count no more, nor
// its deleted snapshots.
func (g *Collector) AwaitDeletions(ctx context.Context, volume uint32) {
	g.awaitSnapshots(ctx, volume)
	var orphans []proto.InodeID
	g.cfg.Store.Read(func(st *state.State) {
		state.TransientsOf(st).EachUsedOrphan(func(ino proto.InodeID) bool {
			if payer, used, _ := st.Charge(ino); used != (state.Usage{}) && st.Encloses(volume, payer.Volume) {
				orphans = append(orphans, ino)
			}
			return len(orphans) < store.ScanBatch
		})
	})
	g.awaitOrphans(ctx, orphans, releaseGrace, orphanWait)
}

// awaitOrphans waits up to limit for the reaper to free the files that have been unlinked, and are
// closed within grace. It returns false if some of them are kept for an absent session.
func (g *Collector) awaitOrphans(ctx context.Context, orphans []proto.InodeID, grace, limit time.Duration) bool {
	drained, delays := true, reapDelays.Start()
	for began := time.Now(); len(orphans) > 0 && time.Since(began) < limit; {
		released := time.Since(began) >= grace
		var written []proto.InodeID // an empty orphan may be one whose creation has yet to open it
		g.cfg.Store.Read(func(st *state.State) {
			orphans = slices.DeleteFunc(orphans, func(ino proto.InodeID) bool {
				attr, kind := st.Attr(ino)
				if kind != proto.OK || attr.Nlink > 0 || state.TrashOf(st).AwaitsData(ino) {
					return true
				}
				kept := keptForAbsent(g.cfg.Sessions, st, ino)
				if drained = drained && !kept; attr.Size > 0 || attr.Blocks > 0 {
					written = append(written, ino)
				}
				return kept || released && g.cfg.Sessions.IsOpen(ino)
			})
		})
		if len(orphans) == 0 {
			break
		}
		select {
		case g.reapNow <- written:
		default:
		}
		if !g.wait(ctx, nil, delays.Next()) {
			return false
		}
	}
	return drained
}

// orphansWithData lists up to store.ScanBatch orphans that occupy space on chunkservers.
func (g *Collector) orphansWithData() (orphans []proto.InodeID) {
	g.cfg.Store.Read(func(st *state.State) {
		maxChunks := int(st.Config().LastChunk())
		state.TransientsOf(st).EachUsedOrphan(func(ino proto.InodeID) bool {
			if st.Reserved(ino) {
				return true
			}
			st.FileChunks(ino, 0, maxChunks, func(c state.Chunk) bool {
				written := c.Committed || c.Version != health.FirstVersion || g.cfg.Nodes.Exists(c)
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

// flush empties the queues of the connected chunkservers and has them report their free space. It
// returns false if work remains. With unlink, that includes the chunkservers' deferred unlinks.
func (g *Collector) flush(ctx context.Context, unlink bool) (complete bool) {
	for began := time.Now(); ; {
		g.deleteRound(ctx)
		unlinking := g.report(ctx, unlink)
		if !unlink {
			g.remeasure(ctx)
		}
		// The replies may have named further replicas of freed chunks.
		queued := slices.ContainsFunc(g.queue.nodes(), g.cfg.Nodes.Connected)
		if !queued || g.cfg.InSafeMode() || ctx.Err() != nil || time.Since(began) >= flushFor {
			return !queued && !unlinking
		}
	}
}

// report has the chunkservers measure their disks. With unlink they first perform their deferred
// unlinks, and it reports whether some remain.
func (g *Collector) report(ctx context.Context, unlink bool) bool {
	var unlinking atomic.Bool
	var group sync.WaitGroup
	for _, node := range g.cfg.Nodes.Reclaimers() {
		group.Go(func() {
			if proto.KindOf(g.cfg.Commands.DeleteFreed(ctx, node, &pb.DeleteFreed{Reclaim: unlink, Measure: !unlink})) == proto.Busy {
				unlinking.Store(true)
			}
		})
	}
	group.Wait()
	return unlinking.Load()
}
