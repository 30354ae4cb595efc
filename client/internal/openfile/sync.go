package openfile

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/unsynced"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

const (
	syncParallel = 8       // chains of one file
	syncLookup   = 1024    // chunks that are located at once
	maxUnsynced  = 1 << 16 // chunks of closed files; beyond that, a close syncs the oldest

	// closingSyncWait bounds the sync of one chunk while the client closes, so that it can end when
	// its cluster is down. The data is on the chunkservers, and waiting would not make it safer.
	closingSyncWait = 15 * time.Second
)

// beforeSync finds out whether other clients have changed a file that has no lease. A dirty file has
// an exclusive lease, or learns that from its commit. Only errors that may pass are returned.
func (i *Inode) beforeSync(ctx context.Context) error {
	i.mu.Lock()
	known := i.isDirty() || i.lost != nil
	i.mu.Unlock()
	if known || !i.Cache.Enabled() {
		return nil
	}
	if err := i.refresh(ctx); wire.Transient(err) {
		return err
	}
	return nil
}

// syncChunks puts all acknowledged data of the file on stable storage. It returns errors that may
// pass; others go to the handles. The committing token is held.
func (i *Inode) syncChunks(ctx context.Context) error {
	if err := i.syncOlder(ctx); err != nil {
		return err
	}
	var streams []*stream
	i.mu.Lock()
	for _, st := range i.streams {
		if st.isUnsynced() && st.loc.Chunk != 0 {
			streams = append(streams, st)
		}
	}
	i.mu.Unlock()
	if err := syncStreams(ctx, streams); err != nil {
		return err
	}
	// Last, because a recall may have moved chunks from the streams to the table meanwhile.
	err := i.table.unsynced.SyncFile(ctx, i.id)
	if err == nil || wire.Transient(err) {
		return err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.fail(err)
	return nil
}

// syncOlder syncs all committed chunks unless they are known to be durable. fsync covers the whole
// file, including what any client wrote and closed earlier. A clean replica replies at once.
func (i *Inode) syncOlder(ctx context.Context) error {
	i.mu.Lock()
	durable, attr := i.durable, i.attr
	i.mu.Unlock()
	if durable || i.id.InSnapshot() { // a snapshot was synced when it was taken
		return nil
	}
	// Even an empty file may have an unsynced reservation in its first chunk.
	left := int64(max(fstypes.ChunkBlocks(&attr), attr.Blocks) * 512) // bytes in chunks that were not found yet
	end := max(1, i.chunkCount(int64(attr.Size)))
	for first := uint64(0); left > 0 && first < end; {
		chunks, err := i.Chunks.Scan(ctx, i.id, first, syncLookup)
		if err != nil {
			return err
		}
		var streams []*stream // stand-ins with one unsynced extent each
		for _, chunk := range chunks {
			if chunk.Committed {
				streams = append(streams, &stream{ino: i, index: chunk.Index, loc: chunk.Location, ackedSeq: 1})
				left -= i.chunkSize
			}
		}
		if err := syncStreams(ctx, streams); err != nil {
			return err
		}
		if len(chunks) < syncLookup {
			break
		}
		first = chunks[len(chunks)-1].Index + 1
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.durable = true // or a failure has been recorded, to be reported once
	i.exposed = true // even an empty file may be in the middle of a rewrite
	return nil
}

// chunkCount returns the number of chunk indexes in a file of this size.
func (i *Inode) chunkCount(size int64) uint64 {
	return (uint64(size) + uint64(i.chunkSize) - 1) / uint64(i.chunkSize)
}

func syncStreams(ctx context.Context, streams []*stream) error {
	var group errgroup.Group
	group.SetLimit(syncParallel)
	for _, st := range streams {
		group.Go(func() error { return st.sync(ctx) })
	}
	return group.Wait()
}

// sync puts the stream's chunk on stable storage, and takes the mutex to do so. A chain that fails
// is replaced rather than asked again, because a second fsync can succeed although the data is
// gone. A chunk that has left the file needs no sync. Only interruptions are returned.
func (st *stream) sync(ctx context.Context) error {
	i := st.ino
	budget := retry.Start(ctx, i.IOTimeout)
	defer budget.End()
	i.mu.Lock()
	defer i.mu.Unlock()
	for st.isUnsynced() && st.loc.Chunk != 0 {
		loc, target := st.loc, st.ackedSeq
		i.mu.Unlock()
		synced, next, err := i.table.syncOrReplace(ctx, budget, i.id, st.index, loc)
		i.mu.Lock()
		switch {
		case synced:
			if st.loc.Chunk == loc.Chunk && st.loc.Version == loc.Version {
				st.markSynced(target)
			}
		case ctx.Err() != nil:
			return wire.Interrupted(ctx, "sync")
		case err != nil:
			st.syncedSeq = max(st.syncedSeq, target) // report it once
			i.fail(writeError(err, st.subject()))
			return nil
		case next.Chunk != loc.Chunk:
			st.leave(next)
			st.checkAge(next)
			st.markSynced(target)
		default:
			st.moveTo(next)
		}
	}
	return nil
}

// syncReleased syncs a chunk that has no stream, following it through changes of its chain.
func (t *Table) syncReleased(ctx context.Context, c unsynced.Chunk) error {
	ctx, cancel := t.limitWhileClosing(ctx)
	defer cancel()
	budget := retry.Start(ctx, t.cfg.IOTimeout)
	defer budget.End()
	for loc, inherited := c.Location, !c.Committed; ; inherited = false {
		var synced bool
		var next chunkmap.Location
		var err error
		if !inherited {
			synced, next, err = t.syncOrReplace(ctx, budget, c.Inode, c.Index, loc)
		} else { // an inherited chunk has no chain yet
			next, err = t.locateCommitted(ctx, c.Inode, c.Index)
		}
		switch kind := proto.KindOf(err); {
		case synced:
			t.reports.add(c.Inode, commit.Synced{Size: (c.Index + 1) * uint64(t.cfg.Session.ChunkSize())})
			return nil
		case kind == proto.Stale || kind == proto.NotFound:
			return nil // it was freed
		case err != nil:
			return writeError(err, wire.InodeName(c.Inode))
		case next.Version.Age() > c.Version.Age():
			return wire.InodeName(c.Inode).E(proto.IO, "sync", powerLoss)
		case next.Chunk != c.Chunk: // it was freed, or replaced by a durable copy
			return t.checkFreed(ctx, c.Inode, c.Chunk)
		}
		loc = next
	}
}

func (t *Table) limitWhileClosing(ctx context.Context) (context.Context, context.CancelFunc) {
	if t.closing.Load() {
		return context.WithTimeout(ctx, closingSyncWait)
	}
	return ctx, func() {}
}

// locateCommitted asks the master for a chunk of a file. A hole is the zero Location.
func (t *Table) locateCommitted(ctx context.Context, ino proto.InodeID, index uint64) (chunkmap.Location, error) {
	found, err := t.cfg.Chunks.Scan(ctx, ino, index, 1)
	if err != nil || len(found) == 0 || found[0].Index != index || !found[0].Committed {
		return chunkmap.Location{}, err
	}
	return found[0].Location, nil
}

// syncOrReplace syncs a chain once. If that fails, it returns the location that replaces it.
func (t *Table) syncOrReplace(ctx context.Context, budget *retry.Budget, ino proto.InodeID, index uint64, loc chunkmap.Location) (synced bool, next chunkmap.Location, err error) {
	if loc.Coding != nil { // shards are synced before they replace the replicas
		return true, loc, nil
	}
	if err = loc.Writable("sync"); err == nil {
		wait := chunkmap.BeginWait(ctx, loc.Chain...)
		err = t.cfg.Chains.Sync(budget.Context(), t.cfg.Session.ChunkUUID(loc.Chunk), loc.Version, loc.Chain, loc.ChainToken, loc.Fence)
		if err != nil {
			wait.EndAs(chunkmap.WaitCause(err, loc.Chain...))
		} else {
			wait.End()
		}
	}
	if err == nil {
		return true, loc, nil
	}
	if ctx.Err() != nil { // not the chain's fault
		return false, loc, wire.Interrupted(ctx, "sync")
	}
	next, err = t.cfg.Chunks.Replace(budget, chunkmap.Failure{Inode: ino, Index: index, Location: loc, Cause: err})
	return false, next, err
}
