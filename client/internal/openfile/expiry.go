package openfile

import (
	"context"
	"errors"
	"sync"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// modify runs a modification through h, which is nil for a call by path. mapped says that it writes
// back a mapping.
//
// A modification checks its lease, its locks and the file size once, and may then block. If the
// session expires meanwhile, those checks are void. So each attempt is bound to a session and calls
// session.Check before each effect, and starts again rather than take effect in the next session.
// Before data is buffered, the check is made under i.mu, so that Expire sees all accepted data.
func (i *Inode) modify(ctx context.Context, h *Handle, mapped bool, attempt func(context.Context) error) error {
	for {
		s, err := i.admit(ctx, h, mapped)
		if err != nil {
			return err
		}
		if err = attempt(s.Bind(ctx)); !errors.Is(err, session.ErrChanged) {
			return err
		}
	}
}

// admit waits for the recovery of an expired session, and refuses a handle that lost a lock.
func (i *Inode) admit(ctx context.Context, h *Handle, mapped bool) (s *session.Session, err error) {
	// A valid lease proves that the session, and so its locks, still exist.
	confirm := !i.Cache.Enabled() && i.Locks.HasAny(i.id)
	s = i.Session.Peek(confirm)
	i.mu.Lock()
	defer i.mu.Unlock()
	if s == nil || i.reclaiming > 0 {
		budget := retry.Start(ctx, i.IOTimeout)
		defer budget.End()
		if i.unlocked(func() { s, err = i.Session.Await(budget.Context(), confirm) }); err == nil {
			err = i.wait(budget.Context(), "reclaim", func() bool { return i.reclaiming == 0 })
		}
		if err != nil {
			return nil, budget.Exhausted("modify", i.name(), err)
		}
	}
	if h != nil && h.isFenced(mapped) {
		return nil, h.reportLostLock()
	}
	return s, nil
}

// lockWriting takes the writing token, and makes sure that no reflink in flight can share what is
// written next.
func (i *Inode) lockWriting(ctx context.Context, op string) error {
	if err := i.writing.acquire(ctx, op); err != nil {
		return err
	}
	err := session.Check(ctx)
	if err == nil && i.reflinkInDoubt.Load() {
		err = i.voidReflink(ctx)
	}
	if err != nil {
		i.writing.release()
	}
	return err
}

// Recovery is the open files' part in the recovery from an expired session.
type Recovery struct {
	// Claims describes the files with dirty data. They accept no modification until Finish.
	Claims map[proto.InodeID]*pb.ReclaimRequest

	inodes []*Inode // all, held until Finish
}

// Expire drops what was known under a session that has expired, and fences handles that lost locks.
func (t *Table) Expire() *Recovery {
	r := &Recovery{Claims: map[proto.InodeID]*pb.ReclaimRequest{}, inodes: t.acquireAll(func(*Inode) bool { return true })}
	for _, i := range r.inodes {
		if claim := i.expire(); claim != nil {
			r.Claims[i.id] = claim
		}
	}
	return r
}

func (i *Inode) expire() *pb.ReclaimRequest {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.fenceHandles()
	i.ownChunks = nil
	i.Chunks.Invalidate(i.id, 0, chunkmap.End)
	if !i.isDirty() || i.masterRecoversAll() {
		i.discardWrites()
		return nil
	}
	i.reclaiming++
	i.growth.Chunk = 0
	claim := &pb.ReclaimRequest{Change: i.attr.Change, Locked: len(i.fenced) > 0}
	if i.sentMtime != i.attr.Mtime.UnixNano() { // the commit got no reply
		claim.CommitMtime = i.sentMtime
	}
	i.doubtStreams()
	for _, st := range i.streams {
		if st.loc.Chunk != 0 && !st.stale && !st.loc.Shared {
			claim.Chunks = append(claim.Chunks, uint64(st.loc.Chunk))
		}
	}
	return claim
}

// masterRecoversAll reports whether the master would find all written data by itself. i.mu is held.
func (i *Inode) masterRecoversAll() bool {
	return i.growth.Marked && !i.anyStream(func(st *stream) bool {
		return st.isBuffering() || st.uncommitted && st.ackedSeq > i.growth.recoverable
	})
}

// discardWrites drops what is not committed, and voids commits in flight. i.mu is held.
func (i *Inode) discardWrites() {
	i.discards++
	dirty := i.isDirty()
	if i.invalidateStreams(0, chunkmap.End); dirty {
		i.discardDirty()
	}
}

// Refuse discards the dirty data of the files that the master did not grant, and fails their handles.
func (r *Recovery) Refuse(refused map[proto.InodeID]error) {
	for _, i := range r.inodes {
		if err := refused[i.id]; err != nil && r.Claims[i.id] != nil {
			i.mu.Lock()
			i.discardWrites()
			i.forgetChanges()
			if i.refusals++; i.awaitedSeq == 0 || i.awaitedSeq != i.mtimeSeq {
				i.fail(err)
			}
			i.mu.Unlock()
		}
	}
}

// Finish commits the claimed files, calls committed for each, and lets modifications resume. Each
// has its own goroutine, so that a dead chain holds up no other file.
func (r *Recovery) Finish(committed func(proto.InodeID)) {
	var files sync.WaitGroup
	defer files.Wait()
	for _, i := range r.inodes {
		if r.Claims[i.id] == nil {
			i.Release()
			continue
		}
		files.Go(func() {
			defer i.Release()
			i.table.WriteBack(i.id)
			_ = i.Queue.Drain(i.Background) // fails only when the client closes
			i.table.Relocate(i.id)
			committed(i.id)
			i.mu.Lock()
			defer i.mu.Unlock()
			i.reclaiming--
			i.broadcast()
		})
	}
}

// Reopen calls open for each open file, so that a new session keeps it when it is unlinked. A file
// that no longer exists fails from then on.
func (t *Table) Reopen(open func(proto.InodeID) error) {
	for _, i := range t.acquireAll(func(i *Inode) bool { return len(i.handles) > 0 }) {
		err := open(i.id)
		if kind := proto.KindOf(err); kind == proto.Stale || kind == proto.NotFound {
			i.mu.Lock()
			i.lost = i.name().Wrap(proto.Stale, "reopen", "the file was removed while the session was expired", err)
			i.mu.Unlock()
		}
		i.Release()
	}
}

// Fail implements writeback.Files.
func (t *Table) Fail(id proto.InodeID, err error) (open bool) {
	t.cfg.Chunks.SetChange(id, 0)
	t.update(id, func(i *Inode) {
		open = true
		i.forgetChanges()
		i.fail(err)
	})
	return open
}

// forgetChanges lets the master's next attributes win. The cached ones include lost changes, so their
// change counter may equal or exceed the true one. i.mu is held.
func (i *Inode) forgetChanges() {
	i.attr.Change = 0
	i.content++
	i.Chunks.SetChange(i.id, 0)
}
