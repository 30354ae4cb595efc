package openfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/unsynced"
	"github.com/distrifs/distrifs/client/internal/window"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

const (
	sendWindow = 8 << 20   // bytes in flight to one chunk
	inlineSend = 128 << 10 // bytes that a caller who waits for them sends itself
)

// assignAhead is how many chunks a sequential writer asks for at once.
var assignAhead = window.Doubling[uint32]{Min: 2, Max: 16}

// stream carries an inode's dirty data to one chunk. Extents are sent in order while the
// application continues, and are kept until the chain has acknowledged them and all earlier ones.
// When the chain fails, the master replaces it and all kept extents are sent again in order,
// including acknowledged ones after a failed one, because the last write must win.
//
// All fields and methods need the inode's mutex.
type stream struct {
	ino   *Inode
	index uint64 // of the chunk in the file

	filling  *extent   // may still grow; nil: none
	held     []*extent // wait for more writes; see hold.go
	queue    []*extent // sealed, in order
	next     int       // queue[:next] has been sent to the current chain
	backlog  backlog   // finds the extents that were never sent
	inflight int       // frames without a reply
	inWindow int64     // their bytes
	working  bool      // a goroutine is sending or recovering

	loc     chunkmap.Location // a hole until the chunk is known
	created bool              // the replicas exist
	stale   bool              // the chunk may have left the file; locate it again before writing

	uncommitted bool   // it has acknowledged data that no commit has named
	ackedEnd    int64  // of that data, in the file
	ackedChange uint64 // the file's change counter when the first of it was acknowledged

	lostAt proto.Version // not 0: a power cut may have taken data of this version that is uncommitted

	// Sequence numbers of extents.
	ackedSeq     uint64 // the last that left the queue
	syncedSeq    uint64 // on stable storage of the current chain up to here
	durableSeq   uint64 // on stable storage of some chain up to here
	discardedSeq uint64 // no longer wanted up to here

	record unsynced.Record // for a successor, while acknowledged data is not durable

	failure  error             // of a frame; its chain must be replaced
	failedAt chunkmap.Location // that chain
	recovery *retry.Budget     // since the last progress; nil: all is well
}

// stream finds or creates the stream of a chunk. i.mu is held.
func (i *Inode) stream(index uint64) *stream {
	st := i.streams[index]
	if st == nil {
		st = &stream{ino: i, index: index}
		i.streams[index] = st
	}
	return st
}

// base returns the offset of the chunk in the file.
func (st *stream) base() int64 { return int64(st.index) * st.ino.chunkSize }

func (st *stream) isBuffering() bool { return st.filling != nil || len(st.held)+len(st.queue) > 0 }
func (st *stream) isDirty() bool     { return st.isBuffering() || st.uncommitted }
func (st *stream) isUnsynced() bool  { return st.syncedSeq < st.ackedSeq }

// seal has the extent that is being filled sent.
func (st *stream) seal() {
	if e := st.filling; e != nil {
		st.filling = nil
		st.submit(e)
	}
}

// submit has an extent sent, after the one that is being filled and the held ones that it overlaps.
func (st *stream) submit(e *extent) {
	st.seal()
	st.sealHeld(e.off, e.end())
	st.enqueue(e)
	st.schedule()
}

func (st *stream) enqueue(e *extent) {
	st.ino.sealed++
	e.seq = st.ino.sealed
	st.noteWaiting(e)
	st.queue = append(st.queue, e)
	st.ino.broadcast()
}

// schedule starts a worker if there is something to do, and removes the stream if it is finished.
func (st *stream) schedule() {
	switch {
	case st.working:
	case len(st.queue) == 0:
		if st.stale && st.inflight == 0 {
			st.forgetChunk()
		}
		st.prune()
	case st.next < len(st.queue) || st.failure != nil || st.stale:
		st.working = true
		st.ino.Go(st.work)
	}
}

// prune removes a stream with nothing left to write or commit. While the file is open, it stays
// until it is synced too.
func (st *stream) prune() {
	i := st.ino
	if !st.isDirty() && !st.working && (!st.isUnsynced() || len(i.handles) == 0) && i.streams[st.index] == st {
		delete(i.streams, st.index)
		st.releaseUnsynced()
	}
}

// releaseUnsynced passes the duty to sync on, before the stream forgets its chunk.
func (st *stream) releaseUnsynced() {
	if i := st.ino; st.isUnsynced() {
		i.durable = false
		if st.loc.Committed && st.durableSeq < st.ackedSeq {
			i.table.unsynced.Add(st.unsyncedChunk())
			if i.recalled || !i.Cache.Enabled() {
				i.table.unsynced.MarkRecalled(i.id)
			}
		}
	}
	st.ino.table.unsynced.Erase(&st.record)
}

func (st *stream) unsyncedChunk() unsynced.Chunk {
	return unsynced.Chunk{Inode: st.ino.id, Index: st.index, Location: st.loc}
}

// sendInline sends small extents from the goroutine that will wait for them, which saves a wake-up.
// It releases the mutex while it sends.
func (st *stream) sendInline() {
	if st.working || st.inflight > 0 {
		return
	}
	st.working = true
	st.takeCachedChunk()
	for st.failure == nil && !st.stale && st.loc.Chunk != 0 && !st.loc.Shared &&
		st.next < len(st.queue) && st.inWindow+st.queue[st.next].n <= inlineSend {
		st.send()
	}
	st.working = false
}

// work sends extents until the queue is empty.
func (st *stream) work() {
	i := st.ino
	i.mu.Lock()
	defer i.mu.Unlock()
	for len(st.queue) > 0 {
		switch {
		case (st.failure != nil || st.stale) && st.inflight > 0:
			_ = i.sleep(context.Background()) // every frame gets a reply or an error
		case st.stale:
			st.forgetChunk()
		case st.failure != nil:
			st.recover()
		case st.next == len(st.queue) || st.inWindow >= sendWindow:
			_ = i.sleep(context.Background())
		case st.loc.Chunk == 0 || st.loc.Shared:
			st.assignChunk()
		default:
			st.send()
		}
	}
	st.working = false
	st.schedule()
	i.broadcast()
}

// send passes the next extent to the chain. It releases the mutex meanwhile.
func (st *stream) send() {
	i, e, loc := st.ino, st.queue[st.next], st.loc
	if invariant.Enabled() {
		st.checkSendable()
	}
	if err := loc.Writable("write"); err != nil {
		st.failure, st.failedAt = err, loc
		return
	}
	e.sync = e.sync || !i.table.unsynced.CanRecord(&st.record)
	w := &pipeline.WriteRequest{
		Chunk: i.Session.ChunkUUID(loc.Chunk), Version: loc.Version, Chain: loc.Chain, Offset: uint64(e.off),
		Create: st.next == 0 && !st.created && !loc.Committed, Sync: e.sync, Token: loc.ChainToken, Fence: loc.Fence,
	}
	if e.buf != nil {
		w.Data, w.Sums = e.buf[:e.n], e.sums
	} else {
		w.Zero = uint64(e.n)
	}
	st.backlog.remove(e)
	st.next++
	st.inflight++
	st.inWindow += e.n
	i.unlocked(func() { i.Chains.StartWrite(w, func(err error) { st.replied(e, loc, err) }) })
}

// replied handles the outcome of a frame that was sent to loc. It takes the mutex.
func (st *stream) replied(e *extent, loc chunkmap.Location, err error) {
	i := st.ino
	i.mu.Lock()
	defer i.mu.Unlock()
	st.inflight--
	st.inWindow -= e.n
	if err == nil {
		e.acked, st.created = true, true
		st.retire()
	} else {
		i.Replicas.Forget(i.id) // a local replica may have bytes that will never be acknowledged
		// Any other failure outranks a refused token, because it rules out the same version.
		if st.failure == nil || st.failedAt.Version < loc.Version || proto.KindOf(st.failure) == proto.TokenRefused {
			st.failure, st.failedAt = err, loc
			i.noteFailure(err, loc.Chain)
		}
	}
	st.schedule()
	i.broadcast()
}

// retire frees the acknowledged extents at the head of the queue.
func (st *stream) retire() {
	i := st.ino
	for len(st.queue) > 0 && st.queue[0].acked {
		e := st.queue[0]
		st.queue, st.next, st.ackedSeq = st.queue[1:], st.next-1, e.seq
		if e.buf != nil {
			i.table.recent.add(e.n + extentOverhead)
			i.table.fitWriteBuffer(e.n)
		}
		st.endRecovery()
		if e.seq > st.discardedSeq {
			i.table.unsynced.Record(&st.record, st.unsyncedChunk())
			if !st.uncommitted {
				st.uncommitted, st.ackedEnd, st.ackedChange, st.lostAt = true, 0, i.attr.Change, 0
			}
			if e.buf != nil {
				st.ackedEnd = max(st.ackedEnd, st.base()+e.end())
				i.ackedEnd = max(i.ackedEnd, st.ackedEnd)
			}
		}
		if e.sync {
			st.markSynced(e.seq)
		}
		i.free(e)
	}
}

func (st *stream) markSynced(seq uint64) {
	st.syncedSeq = max(st.syncedSeq, seq)
	st.markDurable(seq)
}

func (st *stream) markDurable(seq uint64) {
	if st.durableSeq = max(st.durableSeq, seq); st.durableSeq >= st.ackedSeq {
		st.ino.table.unsynced.Erase(&st.record)
	}
}

// takeCachedChunk gets the stream a chunk if that needs no RPC.
func (st *stream) takeCachedChunk() {
	if i := st.ino; st.loc.Chunk == 0 {
		if loc, ok := i.Chunks.Take(i.id, st.index); ok {
			i.chunksToAssign(st.index)
			st.useChunk(loc)
		}
	}
}

// assignChunk gets the stream a chunk. It releases the mutex meanwhile.
func (st *stream) assignChunk() {
	i := st.ino
	count, recovery := i.chunksToAssign(st.index), st.beginRecovery()
	ctx := recovery.Context()
	err := i.wait(ctx, "write", func() bool { return !i.emptying })
	var loc chunkmap.Location
	if err == nil {
		i.assigning++
		i.unlocked(func() {
			var ok bool
			if loc, ok = i.Chunks.Take(i.id, st.index); !ok {
				loc, err = i.Chunks.Assign(ctx, i.id, st.index, count)
			}
		})
		i.assigning--
		i.broadcast()
	}
	again := false
	if wire.Transient(err) {
		i.unlocked(func() { again = recovery.Pause() == nil })
	}
	if err == nil {
		st.useChunk(loc)
	} else if !again {
		st.giveUp(err)
	}
}

// chunksToAssign returns how many chunks to ask for from index on. The number grows while a writer
// continues where the last assignment ended, unless the next chunks may be another client's. i.mu is
// held.
func (i *Inode) chunksToAssign(index uint64) uint32 {
	if index == i.nextAssign && (index == 0 || i.streams[index-1] != nil) && !i.hasRangeLease() {
		i.assignCount = assignAhead.Next(i.assignCount)
	} else {
		i.assignCount = 1
	}
	i.nextAssign = index + uint64(i.assignCount)
	return i.assignCount
}

func (st *stream) useChunk(loc chunkmap.Location) {
	if loc.Fresh {
		st.ino.growsIn(st.index)
		loc.Fresh = false
	}
	st.loc, st.created = loc, loc.Committed
}

// growsIn notes that the replicas of a chunk are empty, so that they will end where the file does.
// i.mu is held.
func (i *Inode) growsIn(index uint64) {
	i.growth.Chunk = index + 1
	i.growth.Generation, _ = i.Cache.StableGeneration(i.id)
	i.growth.tail = zeroTail{index, int64(index+1) * i.chunkSize, i.growth.Generation}
}

// invalidate makes the stream locate its chunk again before it writes more. What it has written
// is not committed, which must hold at once: a worker that is still winding down forgets it later.
func (st *stream) invalidate() {
	st.stale, st.uncommitted = true, false
	st.schedule()
}

// doubtStreams invalidates the streams because another client may have removed their chunks from
// the file. Streams with data to commit are left alone: the commit finds out. i.mu is held.
func (i *Inode) doubtStreams() {
	for _, st := range i.streams {
		if !st.working && !st.uncommitted && st.inflight == 0 {
			i.durable = false // so that a sync finds what was written here
			st.invalidate()
		}
	}
}

// forgetChunk directs the queue to whichever chunk the file has now. No frame is in flight.
func (st *stream) forgetChunk() {
	st.dropDiscarded()
	st.releaseUnsynced()
	st.loc, st.created, st.stale, st.uncommitted = chunkmap.Location{}, false, false, false
	st.syncedSeq, st.durableSeq = st.ackedSeq, st.ackedSeq
	st.resend()
}

// resend clears the failure and has the whole queue sent again.
func (st *stream) resend() {
	st.next, st.failure = 0, nil
	for _, e := range st.queue {
		e.acked = false
	}
}

func (st *stream) beginRecovery() *retry.Budget {
	if st.recovery == nil {
		st.recovery = retry.Start(st.ino.Background, st.ino.IOTimeout)
	}
	return st.recovery
}

// endRecovery is called on any progress, so the I/O timeout limits only the time without any.
func (st *stream) endRecovery() {
	if st.recovery != nil {
		st.recovery.End()
		st.recovery = nil
	}
}

// recover replaces a failed chain. It releases the mutex meanwhile. No frame is in flight.
func (st *stream) recover() {
	st.dropDiscarded()
	replaced := st.failedAt.Chunk != st.loc.Chunk || st.failedAt.Version < st.loc.Version // by a sync
	if i := st.ino; len(st.queue) > 0 && !replaced {
		recovery := st.beginRecovery()
		failure := chunkmap.Failure{Inode: i.id, Index: st.index, Location: st.loc, Unwritten: !st.created, Cause: st.failure}
		var loc chunkmap.Location
		var err error
		i.unlocked(func() {
			loc, err = i.Chunks.Replace(recovery, failure)
			if head, ok := failure.BrokenHead(); ok {
				i.Cache.AvoidHead(head)
			}
			if loc.Fence > failure.Fence {
				i.Cache.DropFenced(loc.Fence)
			}
		})
		if err == nil && loc.ReadOnly() && !loc.Shared {
			err = st.subject().E(proto.Access, "write", "the master does not let this client write to the file")
		}
		if err != nil {
			st.giveUp(err)
			return
		}
		st.moveTo(loc)
	}
	st.resend()
}

// moveTo switches to a new location, where the data must be synced again.
func (st *stream) moveTo(loc chunkmap.Location) {
	switch {
	case loc.Chunk != st.loc.Chunk:
		st.leave(loc)
		st.created = loc.Committed
	case loc.Version < st.loc.Version:
		return
	}
	st.checkAge(loc)
	st.loc, st.syncedSeq = loc, 0
}

// leave precedes the change to another chunk. Unless that is surely a copy, the next sync asks why the old
// one has left the file with this client's unsynced data.
func (st *stream) leave(next chunkmap.Location) {
	// A file whose rewrite was reverted has shared chunks. Without a lease, a write may come first.
	copied := next.Committed && !next.Shared && st.ino.Cache.Enabled()
	if st.ino.streams[st.index] == st && !copied && st.loc.Committed && st.durableSeq < st.ackedSeq {
		st.ino.table.unsynced.Add(st.unsyncedChunk())
	}
}

// checkAge fails the handles if the version has aged: the whole chain lost power, and acknowledged
// data that was never synced may be gone for good. The copy of a shared chunk inherits its age.
func (st *stream) checkAge(next chunkmap.Location) {
	if next.Version.Age() > st.loc.Version.Age() && st.ackedSeq > max(st.durableSeq, st.discardedSeq) {
		st.markDurable(st.ackedSeq) // report it once
		st.lostAt = cmp.Or(st.lostAt, st.loc.Version)
		st.ino.content++
		st.ino.fail(st.subject().E(proto.IO, "write", powerLoss))
	}
}

// unsyncedSince returns the version that the next commit states for the stream's unsynced data, or 0
// if there is none. If the chunk has aged since, the master cuts off the appends that have gaps.
func (st *stream) unsyncedSince() proto.Version {
	switch {
	case st.hasLost():
		return st.lostAt
	case st.durableSeq < st.ackedSeq:
		return st.loc.Version
	}
	return 0
}

func (st *stream) hasLost() bool { return st.uncommitted && st.lostAt != 0 }

const powerLoss = "all chunkservers of the chunk went down before it was synced: some data may be lost"

// giveUp drops the queue and fails the inode's handles. No frame is in flight.
func (st *stream) giveUp(err error) {
	i := st.ino
	st.dropDiscarded()
	st.forgetBlocks(st.queue)
	lostData := false
	for _, e := range st.queue {
		lostData = lostData || !e.optional
		i.free(e)
	}
	st.queue, st.next, st.failure = nil, 0, nil
	st.endRecovery()
	if lostData {
		i.recountEnd()
		i.content++
		i.fail(writeError(err, st.subject()))
	}
}

// discard drops all dirty data. What is in flight is neither sent again nor committed.
func (st *stream) discard() {
	i := st.ino
	if st.filling != nil {
		i.free(st.filling)
		st.filling = nil
	}
	for _, e := range slices.Concat(st.held, st.queue[st.next:]) {
		i.free(e)
	}
	st.held, st.queue = nil, st.queue[:st.next]
	st.schedule()
	st.discardedSeq, st.uncommitted = i.sealed, false
	st.prune()
	i.broadcast()
}

// dropDiscarded frees the discarded extents that were in flight.
func (st *stream) dropDiscarded() {
	for len(st.queue) > 0 && st.queue[0].seq <= st.discardedSeq {
		st.ino.free(st.queue[0])
		st.queue, st.next = st.queue[1:], max(st.next-1, 0)
	}
}

// discardDirty drops everything that is not committed. i.mu is held.
func (i *Inode) discardDirty() {
	for _, st := range i.streams {
		st.discard()
	}
	i.end, i.ackedEnd, i.written, i.mtimeDirty, i.growth = 0, 0, nil, false, growth{}
	i.content++
}

// recountEnd recomputes the end of the dirty data after some was dropped. i.mu is held.
func (i *Inode) recountEnd() {
	i.end = i.ackedEnd
	for _, st := range i.streams {
		for _, e := range st.queue {
			if e.buf != nil && e.seq > st.discardedSeq {
				i.end = max(i.end, st.base()+e.end())
			}
		}
		if st.filling != nil {
			i.end = max(i.end, st.base()+st.filling.end())
		}
		if n := len(st.held); n > 0 {
			i.end = max(i.end, st.base()+st.held[n-1].end())
		}
	}
	i.written = i.written.Without(blockset.Beyond(uint64(i.end)))
}

// free releases an extent's memory. i.mu is held.
func (i *Inode) free(e *extent) {
	if e.mem != nil {
		size := int64(len(e.buf))
		e.mem.Release()
		e.mem, e.buf, e.older = nil, nil, nil
		i.table.dirty.Release(&i.account, size)
	}
}

func (st *stream) subject() proto.Ref {
	if st.loc.Chunk == 0 {
		return proto.Ref{Inode: st.ino.id, Text: fmt.Sprint("chunk index ", st.index)}
	}
	return proto.Ref{Inode: st.ino.id, Chunk: st.loc.Chunk, Text: fmt.Sprint("version ", st.loc.Version)}
}

// writeError gives an error an operation and a subject unless it has them, and names the file.
func writeError(err error, subject proto.Ref) error {
	if e, ok := errors.AsType[*proto.Error](err); ok && e.Op != "" {
		if e.Ref.Inode != 0 {
			return e
		}
		return proto.Ref{Inode: subject.Inode, Text: e.Subject}.Wrap(e.Kind, e.Op, e.Detail, e.Err)
	}
	return subject.Wrap(proto.KindOf(err), "write", "", err)
}
