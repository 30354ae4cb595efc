package openfile

import (
	"context"
	"math"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/proto"
)

// flushFully is flush, and waits until the master has received the file's queued mutations. For a
// sync it waits until the whole queue is durable, because they depend on earlier ones.
func (i *Inode) flushFully(ctx context.Context, why commit.Reason) error {
	if why == commit.Flush {
		i.announce()
	}
	if err := i.flush(ctx, why); err != nil {
		return err
	}
	i.mu.Lock()
	last, created, saved := i.lastQueued, i.createdAt, i.endsSave()
	i.mu.Unlock()
	if created != (writeback.Mark{}) {
		i.Queue.ClosedNew(last == created)
	}
	if why != commit.Flush || saved {
		return i.Queue.Sync(ctx)
	}
	return i.Queue.AwaitReceived(ctx, i.id, last)
}

// isSaving reports whether the next flush completes a save in place. Its commit must be as durable as
// the truncation, or a crash would leave the file empty. i.mu is held.
func (i *Inode) isSaving() bool { return i.rewriting && !i.emptied }

// endsSave is isSaving for that flush.
func (i *Inode) endsSave() bool {
	saved := i.isSaving()
	i.rewriting = i.rewriting && !saved
	return saved
}

// flush waits until all earlier writes are on their whole chains, syncs the chains unless the reason
// is Flush, and commits. It returns only errors that may pass; the handles report write errors.
func (i *Inode) flush(ctx context.Context, why commit.Reason) (err error) {
	saved := i.table.beginFlush(i.id)
	i.mu.Lock()
	failures := i.failures
	defer func() {
		if saved != nil && err == nil && i.failureSince(failures) == nil {
			saved()
		}
	}()
	needed := i.isDirty() || why != commit.Flush && i.isUnsynced()
	if needed {
		// A file that is synced is better written and synced with one frame.
		i.table.singleWrites.Store(i.writes == 1 && why == commit.Flush)
	}
	if needed && why == commit.Sync {
		i.commitEarly(commit.BeforeSync, i.Queue.Expedite)
	}
	if i.mu.Unlock(); !needed {
		return nil
	}
	return i.writeOut(ctx, why)
}

// isDirty reports whether there is something to write or commit. i.mu is held.
func (i *Inode) isDirty() bool {
	return i.mtimeDirty || i.ackedEnd > 0 || i.growth.Marked || i.anyStream((*stream).isDirty)
}

// isUnsynced reports whether some data may not be on stable storage. i.mu is held.
func (i *Inode) isUnsynced() bool {
	_, unreported := i.table.reports.get(i.id)
	return unreported || i.exposed || !i.durable || i.table.unsynced.Has(i.id) || i.anyStream((*stream).isUnsynced)
}

func (i *Inode) anyStream(is func(*stream) bool) bool {
	for _, st := range i.streams {
		if is(st) {
			return true
		}
	}
	return false
}

func (i *Inode) writeOut(ctx context.Context, why commit.Reason) error {
	sync := why != commit.Flush
	shared := sync && i.hasRangeLease()
	i.mu.Lock()
	failures := i.failures
	i.mu.Unlock()
	if err := i.drain(ctx, sync); err != nil {
		return err
	}
	if err := i.committing.acquire(ctx, "flush"); err != nil {
		return err
	}
	defer i.committing.release()
	if !sync || i.lostSince(failures) {
		return i.commit(ctx, commit.Flush, nil)
	}
	synced, err := i.cover(ctx, i.syncChunks)
	if synced == nil && i.lostSince(failures) {
		why = commit.Flush
	}
	if err == nil {
		err = i.commit(ctx, why, synced)
	}
	if err != nil {
		return err
	}
	if shared { // only the commit's reply tells what other writers have added
		if _, err := i.cover(ctx, i.syncOlder); err != nil {
			return err
		}
	}
	return i.table.reportSyncs(ctx, i.id)
}

// lostSince reports whether a sync that began at this count of failures fails because a power cut may
// have taken uncommitted data. The master must then learn of that data as unsynced.
func (i *Inode) lostSince(failures uint64) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.failures != failures && i.anyStream((*stream).hasLost)
}

// Drain waits until all earlier writes are acknowledged or have failed. It commits nothing.
func (h *Handle) Drain(ctx context.Context) error { return h.ino.drain(ctx, false) }

func (i *Inode) drain(ctx context.Context, sync bool) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.awaitAcknowledged(ctx, i.sealAll(sync, true))
}

// awaitAcknowledged waits for the extents up to a sequence number. i.mu is held, and released meanwhile.
func (i *Inode) awaitAcknowledged(ctx context.Context, last uint64) error {
	return i.wait(ctx, "flush", func() bool {
		return !i.anyStream(func(st *stream) bool { return !st.isPast(last) })
	})
}

// plan is a commit.Plan with the state that it was made from.
type plan struct {
	commit.Plan
	streams  []*stream // of Plan.Indexes
	content  uint64
	mtimeSeq uint64
	complete bool         // no write was buffered, so readers will see all of Modified with this commit
	first    announcement // what the plan covers, if that is only a new first chunk
	discards uint64       // the plan is void if there are more
}

// plan decides on the next commit. i.mu is held.
func (i *Inode) plan(why commit.Reason) *plan {
	s := i.commitState()
	p := &plan{Plan: commit.Decide(&s, why), content: i.content, mtimeSeq: i.mtimeSeq, discards: i.discards}
	p.Modified, p.complete = i.modified, !i.anyStream((*stream).isBuffering)
	for _, index := range p.Indexes {
		p.streams = append(p.streams, i.streams[index])
	}
	if s.OnlyFirstChunk() && i.streams[0].loc.Version.Age() == 0 { // the master distrusts any other
		p.first = announcement{i.streams[0].loc.Chunk, i.streams[0].loc.Version, i.content}
	}
	if invariant.Enabled() {
		p.checkAcknowledged()
	}
	i.growth.Syncs = p.Syncs
	if i.growth.Marked {
		p.Synced.Size = i.growth.syncedSize
	}
	i.exposed = i.exposed || p.Action == commit.Send && p.Unsynced && p.Adds
	return p
}

// commitState describes the dirty state. i.mu is held.
func (i *Inode) commitState() commit.State {
	s := commit.State{
		ChunkSize: i.chunkSize, End: i.end, AckedEnd: i.ackedEnd, Written: i.written, Growth: i.growth.Growth,
		Writer: i.writer, Mtime: i.mtime, MtimeDirty: i.mtimeDirty, KnownMtime: i.knownMtime(),
	}
	s.Lease.Generation, _ = i.Cache.StableGeneration(i.id)
	s.Lease.Size, s.Lease.Exclusive = i.Cache.ExclusiveSize(i.id)
	for _, st := range i.streams {
		if st.isDirty() {
			s.Chunks = append(s.Chunks, commit.Chunk{
				Index: st.index, ID: st.loc.Chunk, Acked: st.uncommitted, Committed: st.loc.Committed, Stale: st.stale,
				Unsynced: st.unsyncedSince() != 0, WrittenAt: st.unsyncedSince(),
			})
		}
	}
	return s
}

// knownMtime returns the time as committed so far, or as set since. i.mu is held.
func (i *Inode) knownMtime() time.Time {
	if mtime, ok := i.Cache.Mtime(i.id); ok {
		return mtime
	}
	if i.attrAt.IsZero() {
		return time.Now()
	}
	return i.attr.Mtime
}

// commitEarly queues what the master can be told before the caller waits for its data, and calls send
// if there is anything. i.mu is held, and released meanwhile.
func (i *Inode) commitEarly(why commit.Reason, send func()) {
	for _, st := range i.streams {
		if st.isDirty() && !st.working {
			st.takeCachedChunk()
		}
	}
	p := i.plan(why)
	if p.Action != commit.SendEarly || !i.committing.try() {
		return
	}
	defer i.committing.release()
	i.unlocked(func() {
		if attr, mark, ok := i.Cache.Commit(i.id, &p.Request); ok {
			i.applied(p, attr, mark)
			send()
		}
	})
}

// commit tells the master about acknowledged data. It returns only interruptions; failures go to
// the handles. synced is what a sync has just covered, or nil. The committing token is held.
func (i *Inode) commit(ctx context.Context, why commit.Reason, synced *commit.Synced) error {
	// The shortcuts for syncs hold only for the state before the first request.
	for ; ; why = commit.Flush {
		i.mu.Lock()
		p := i.plan(why)
		if synced != nil {
			p.Synced, p.FollowsSync = *synced, true
		}
		switch p.Action {
		case commit.Recoverable:
			for _, st := range p.streams {
				i.growth.recoverable = max(i.growth.recoverable, st.syncedSeq)
			}
		case commit.Clean:
			i.markCommitted(p, nil)
			i.trimEnd()
		}
		if i.mu.Unlock(); p.Action != commit.Send {
			return nil
		}
		if attr, mark, ok := i.Cache.Commit(i.id, &p.Request); ok {
			i.applied(p, attr, mark)
			return nil
		}
		if again, err := i.commitRemotely(ctx, p); !again {
			return err
		}
	}
}

// commitRemotely sends a plan by RPC, and reports whether another must follow.
func (i *Inode) commitRemotely(ctx context.Context, p *plan) (again bool, interrupted error) {
	p.Growing = false // the RPC cannot carry it
	i.mu.Lock()
	if !p.Mtime.Equal(i.attr.Mtime) {
		i.sentMtime = p.Mtime.UnixNano()
	}
	i.mu.Unlock()
	attr, err := i.sendCommit(ctx, p)
	switch kind := proto.KindOf(err); {
	case kind == proto.SessionExpired: // a commit may be repeated if recovery keeps its data
		return true, nil
	case i.checkPlan(p) != nil: // the error is already pending on the handles
		return false, nil
	case err == nil:
		i.applied(p, attr, writeback.Mark{})
		return !p.Final, nil
	case kind == proto.NotFound && i.dropFreedChunks(ctx, p):
		return true, nil
	case ctx.Err() != nil:
		return false, wire.Interrupted(ctx, "commit")
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.fail(err); !wire.Transient(err) { // what the master refused for good is not sent again
		i.markCommitted(p, err)
	}
	return false, nil
}

func (i *Inode) sendCommit(ctx context.Context, p *plan) (fstypes.Attr, error) {
	return i.Master.Commit(ctx, i.id, &p.Request, func() error { return i.checkPlan(p) })
}

// checkPlan fails if the plan's data was discarded after its session expired.
func (i *Inode) checkPlan(p *plan) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if p.discards != i.discards {
		return i.name().E(proto.IO, "commit", "the session ended before the data was committed")
	}
	return nil
}

// applied takes in the result of a successful commit.
func (i *Inode) applied(p *plan, attr fstypes.Attr, mark writeback.Mark) {
	if p.FollowsSync {
		i.table.reports.remove(i.id, p.Synced)
	}
	i.mu.Lock()
	if p.Action == commit.SendEarly {
		i.markBlocksCommitted(p)
		i.markTimeCommitted(p, p.Growing)
		i.growth.announced = p.first
	} else {
		if p.first.chunk != 0 && p.first == i.growth.announced {
			mark = writeback.Mark{} // the master could do without it, so no close waits for it
		}
		i.growth.announced = announcement{}
		i.markCommitted(p, nil)
	}
	if attr.Change > i.attr.Change+1 && i.hasRangeLease() { // other writers have committed too
		i.absorb(attr, false)
	} else {
		i.absorbOwn(attr, mark)
	}
	i.trimEnd()
	i.noteWatch()
	i.mu.Unlock()
	i.Cache.InvalidateKernelAttrs(i.id)
}

// markCommitted records that a plan's data needs no further commit: the master has it, or has
// refused it with err. i.mu is held.
func (i *Inode) markCommitted(p *plan, err error) {
	for _, st := range p.streams {
		if st.uncommitted = false; err == nil {
			st.loc.Committed = true
			i.Chunks.Put(i.id, st.index, st.loc)
		}
		st.prune()
	}
	if !p.Final {
		return
	}
	i.markBlocksCommitted(p)
	i.markTimeCommitted(p, p.Growing && err == nil)
	if i.ackedEnd == int64(p.Size) {
		i.ackedEnd = 0
	}
	if err != nil {
		i.recountEnd()
	}
}

// markTimeCommitted needs i.mu.
func (i *Inode) markTimeCommitted(p *plan, growing bool) {
	i.growth.Marked = growing
	i.mtimeDirty = i.mtimeDirty && i.mtimeSeq != p.mtimeSeq
	if i.content == p.content && p.complete {
		i.modified = commit.Range{}
	}
}

// trimEnd forgets the local end of the file once the master's size covers it. i.mu is held.
func (i *Inode) trimEnd() {
	if i.end <= int64(i.attr.Size) {
		i.end = 0
	}
}

// dropFreedChunks handles a commit that named a chunk which the file no longer has, and reports
// whether it found one, so that the rest can be committed. If the file has changed and now ends
// before the chunk, another client truncated it after the write, which is no error. Otherwise the
// data is lost.
func (i *Inode) dropFreedChunks(ctx context.Context, p *plan) (found bool) {
	attr := fstypes.Attr{Size: math.MaxInt64} // nobody truncates under a range lease
	if !i.hasRangeLease() {                   // which the request would recall
		var err error
		if attr, err = i.Master.GetAttr(ctx, i.id); err != nil {
			return false
		}
	}
	i.Chunks.Invalidate(i.id, 0, chunkmap.End)
	for k, st := range p.streams {
		loc, err := i.Chunks.Locate(ctx, i.id, st.index)
		if err != nil {
			return false
		}
		if uint64(loc.Chunk) == p.Chunks[k] {
			continue
		}
		found = true
		i.mu.Lock()
		st.invalidate()
		if int64(attr.Size) > st.base() || attr.Change == st.ackedChange {
			i.fail(st.subject().E(proto.IO, "commit", "the chunk was removed from the file after it was written"))
		}
		i.mu.Unlock()
	}
	if !found {
		return false
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.ackedEnd = 0
	for _, st := range i.streams {
		if st.uncommitted {
			i.ackedEnd = max(i.ackedEnd, st.ackedEnd)
		}
	}
	i.recountEnd()
	return true
}
