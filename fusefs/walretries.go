package fusefs

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// SQLite tries 100 times in 10 s to begin a read, and then fails with "locking protocol", whatever
// its busy timeout. It assumes that an invalid header, or an exclusive lock on a read mark, lasts
// only for a moment. Across hosts either can last longer, so three rules apply:
//
//   - An index is not invalidated for a dead writer while a writer that came later is at work.
//   - While an invalidated index waits for a writer, it counts as being rebuilt. SQLite then uses its
//     busy timeout.
//   - A reader waits for a read mark, so that its attempts outlast the session of a dead holder.
//
// Programs can observe these rules, so they apply only to files with the header of an index.

const (
	// indexChecked is unused by SQLite. A writer locks it too, once its mount has checked the index.
	indexChecked = indexWriter - 1
	// indexRebuild is locked exclusively during a rebuild. A reader locks it to test for one.
	indexRebuild = indexWriter + 2
	// indexMarks is the first read mark that a reader cannot do without.
	indexMarks = indexWriter + 4

	readMarkWait = time.Second
)

var errRebuildPending = proto.E(proto.Conflict, "lock", "an SQLite database in WAL mode", "its index must be rebuilt first")

// isIndex reports whether a file has the header of an index, besides the locks of one.
func (h *fileHandle) isIndex(ctx *call) (bool, error) {
	x := h.index.Load()
	if x == nil || x.confirmed.Load() {
		return x != nil, nil
	}
	header, err := readIndexHeader(ctx, h)
	if hasIndexVersion(header) {
		x.confirmed.Store(true)
	}
	return x.confirmed.Load(), err
}

// markChecked follows checkIndex. Failing is harmless: others then invalidate the index.
func (s *fileSystem) markChecked(ctx *call, h *fileHandle, l client.Lock) {
	if l.Mode != client.LockExclusive || !locksByte(l, indexWriter) {
		return
	}
	if x := h.index.Load(); x != nil && !x.confirmed.Load() { // a new header is only in the mapping so far
		s.requests.WillBlock(ctx.req.Number)
		s.caches.DropPages(s.inode(h.node))
	}
	if ok, _ := h.isIndex(ctx); ok {
		l.Start = indexChecked
		if seen, err := h.file.SetLock(ctx, l, false); err == nil {
			s.caches.Locked(&ctx.req, h.caches, seen)
		}
	}
}

// withCheckedMark extends the release of the writer's lock to what markChecked has added.
func withCheckedMark(ctx *call, h *fileHandle, l client.Lock) client.Lock {
	if l.Mode == client.LockNone && locksByte(l, indexWriter) {
		if ok, err := h.isIndex(ctx); ok || err != nil {
			l.Start = indexChecked
		}
	}
	return l
}

// hasCheckedWriter reports whether a live writer's mount has checked the index. No writer can have
// died since then, because it would have needed the same lock.
func hasCheckedWriter(ctx *call, h *fileHandle, asker uint64) bool {
	probe := client.Lock{Owner: ^asker, Mode: client.LockShared, Start: indexChecked, End: indexChecked}
	held, found, err := h.file.TestLock(ctx, probe)
	return err == nil && found && held.Start == indexChecked && held.End >= indexWriter
}

// checkRebuild refuses a reader's test for a rebuild while the index is invalidated.
func checkRebuild(ctx *call, h *fileHandle, l client.Lock) error {
	if l.Mode != client.LockShared || !locksByte(l, indexRebuild) {
		return nil
	}
	if header, _ := readIndexHeader(ctx, h); hasIndexVersion(header) && !isValidIndex(header) {
		return errRebuildPending
	}
	return nil
}

// awaitReadMark follows the refusal of any lock, which it returns unless it gets a read mark.
func awaitReadMark(ctx *call, h *fileHandle, l client.Lock, refusal error) (seen client.Seen, err error) {
	if l.Mode != client.LockShared || !locksByte(l, l.Start) || l.Start < indexMarks || l.Start >= indexUsers {
		return seen, refusal
	}
	if ok, _ := h.isIndex(ctx); !ok {
		return seen, refusal
	}
	brief, cancel := context.WithTimeout(ctx, readMarkWait)
	defer cancel()
	if seen, err = h.file.SetLock(brief, l, true); err != nil {
		return h.file.SetLock(ctx, l, false)
	}
	return seen, nil
}
