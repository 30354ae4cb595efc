package openfile

import (
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Once the master has reflinked a chunk, a write to it would change both files. So a reflink holds
// off this client's writers, flushes what is in flight, and afterwards invalidates all locations
// involved. If its outcome is unknown, the next writer first changes the source at the master,
// which makes a request that is still in flight fail.

const (
	maxCopy    = 16 << 20 // bytes that one call reads and writes, so that it can be interrupted
	maxReflink = 1024     // chunks in one request

	maxPinAttempts = 16 // then the bytes are copied

	// reflinkRetry is the pause after a refusal. Its usual cause, another client that has the file
	// open, does not change from one part of a copy to the next.
	reflinkRetry = time.Second
)

// CopyRange copies up to n bytes at off to dstOff of dst, as copy_file_range(2) does. It reflinks
// aligned chunks, and reads and writes the rest.
func (h *Handle) CopyRange(ctx context.Context, dst *Handle, off, dstOff, n int64) (int64, error) {
	n, err := h.checkCopy(ctx, dst, off, dstOff, n)
	if n <= 0 || err != nil {
		return 0, err
	}
	copied, err := h.Reflink(ctx, dst, off, dstOff, n)
	if size := h.ino.chunkSize; copied == 0 && err == nil {
		if at := off % size; at != 0 && at == dstOff%size {
			n = min(n, size-at) // the rest can be reflinked
		}
		copied, err = h.copyBytes(ctx, dst, off, dstOff, min(n, maxCopy))
	}
	if copied == 0 || err != nil && proto.KindOf(err) != proto.Interrupted {
		return copied, err
	}
	if h.accessed(); dst.flags&(syscall.O_SYNC|syscall.O_DSYNC) != 0 {
		return copied, dst.Sync(ctx)
	}
	return copied, nil
}

// checkCopy validates a copy and limits it to the end of the source.
func (h *Handle) checkCopy(ctx context.Context, dst *Handle, off, dstOff, n int64) (int64, error) {
	if err := h.checkReadable("copy from"); err != nil {
		return 0, err
	}
	from, to := h.ino, dst.ino
	switch err := dst.CheckWritable("copy to"); {
	case err != nil:
		return 0, err
	case from.table != to.table:
		return 0, to.name().E(proto.CrossDevice, "copy to", "the file belongs to another client")
	case off < 0 || dstOff < 0 || n < 0:
		return 0, from.name().E(proto.Invalid, "copy from", "negative offset or length")
	}
	size, err := from.freshSize(ctx)
	switch n = min(n, size-off); {
	case err != nil || n <= 0:
		return 0, err
	case dstOff > math.MaxInt64-n:
		return 0, to.name().E(proto.FileTooBig, "copy to", tooBig)
	case to == from && off < dstOff+n && dstOff < off+n:
		return 0, from.name().E(proto.Invalid, "copy within", "the ranges overlap")
	}
	return n, nil
}

// copyBytes reads and writes. A read error after some progress is left to the next call. A write
// error cannot be, because it is reported only once.
func (h *Handle) copyBytes(ctx context.Context, dst *Handle, off, dstOff, n int64) (copied int64, err error) {
	buffer := make([]byte, min(n, pieceSize))
	for copied < n {
		k, err := h.ino.read(ctx, &h.ahead, buffer[:min(n-copied, pieceSize)], off+copied)
		h.ino.Session.Traffic.Read.Add(uint64(k))
		if err != nil && err != io.EOF && copied == 0 {
			return 0, err
		}
		if k == 0 {
			break
		}
		k, err = dst.write(ctx, Write{Data: buffer[:k], Offset: dstOff + copied})
		if copied += int64(k); err != nil {
			return copied, err
		}
	}
	return copied, nil
}

// Reflink shares whole chunks with dst, and the file's last one too if dst then ends with it. It
// returns the bytes covered, or 0 if none can be shared.
func (h *Handle) Reflink(ctx context.Context, dst *Handle, off, dstOff, n int64) (linked int64, err error) {
	err = dst.ino.modify(ctx, dst, false, func(ctx context.Context) error {
		if size := h.ino.chunkSize; off%size == 0 && dstOff%size == 0 {
			if linked, err = h.ino.reflink(ctx, dst, off, dstOff, n, h.ino.sparesReaders(dst.ino)); err == errNeedsLease {
				linked, err = h.ino.reflink(ctx, dst, off, dstOff, n, false)
			}
			return err
		}
		return nil
	})
	return linked, err
}

var errNeedsLease = errors.New("the reflink needs the source's exclusive lease")

// sparesReaders reports whether to try a reflink without the source's exclusive lease, so that its
// caches stay valid. If that lease is here already, only a disk cache has anything to lose.
func (i *Inode) sparesReaders(to *Inode) bool {
	if to == i || i.id.InSnapshot() || i.reflinkInDoubt.Load() {
		return false
	}
	key, _ := i.Offer(i.id)
	return key != nil || !i.Cache.HoldsExclusive(i.id)
}

func (i *Inode) reflink(ctx context.Context, dst *Handle, off, dstOff, n int64, unleased bool) (int64, error) {
	if unleased { // this may wait for another client, so it precedes the pin
		if _, err := i.getAttr(ctx); err != nil {
			return 0, err
		}
	}
	to := dst.ino
	ordered := []*Inode{i, to}
	if to == i {
		ordered = ordered[:1]
	} else if to.id < i.id {
		ordered = []*Inode{to, i}
	}
	leased := slices.DeleteFunc(slices.Clone(ordered), func(ino *Inode) bool { return ino.id.InSnapshot() || ino == i && unleased })
	release, failed, err := pinTogether(ctx, leased)         // all leases before any token
	if failed != to && proto.KindOf(err) == proto.ReadOnly { // its volume is locked, but it can be read
		return 0, nil
	}
	if release == nil {
		return 0, err
	}
	defer release()
	for _, ino := range ordered {
		if err := ino.lockWriting(ctx, "copy"); err != nil {
			return 0, err
		}
		defer ino.writing.release()
	}
	if time.Since(i.reflinkRefusedAt) < reflinkRetry {
		return 0, nil
	}
	for _, ino := range []*Inode{i, to} {
		if ino == i && unleased { // the master checks that it has no writer, and has not changed
			continue
		}
		if err := ino.quiesce(ctx); err != nil {
			return 0, err
		}
	}
	size, _ := i.stat()
	dstSize, _ := to.stat()
	if n = min(n, size-off, maxReflink*i.chunkSize); off+n != size || dstOff+n < dstSize {
		n -= n % i.chunkSize
	}
	if n <= 0 {
		return 0, nil
	}
	if err := to.extendTo(ctx, dstOff); err != nil {
		return 0, err
	}
	if err := to.flush(ctx, commit.Flush); err != nil {
		return 0, err
	}
	return i.sendReflink(ctx, dst, off, dstOff, n, unleased)
}

// pinTogether pins the leases of up to two files. It never waits for one while it holds the other, because a change
// of a whole volume recalls both and grants neither meanwhile. release is nil if they stay contended.
func pinTogether(ctx context.Context, files []*Inode) (release func(), failed *Inode, err error) {
	now, cancel := context.WithCancel(ctx)
	cancel()
	for attempt := 0; len(files) > 0; attempt++ {
		if attempt == maxPinAttempts {
			return nil, nil, nil
		}
		first, held, err := files[0].pin(ctx, false)
		if err != nil || len(files) == 1 {
			return first, files[0], err
		}
		if !held { // it has no lease
			files = files[1:]
			continue
		}
		if second, _, err := files[1].pin(now, false); err == nil {
			return func() { first(); second() }, nil, nil
		}
		first()
		slices.Reverse(files)
	}
	return func() {}, nil, nil
}

// quiesce commits all earlier writes and gets current attributes. The writing token is held.
func (i *Inode) quiesce(ctx context.Context) error {
	failures := i.failureCount()
	if err := i.flushExisting(ctx); err != nil {
		return err
	}
	i.resetGrowth() // the last chunk may become shared
	if err := i.failureSince(failures); err != nil {
		return err
	}
	_, err := i.getAttr(ctx)
	return err
}

// sendReflink needs the writing tokens of both files, which have no dirty data.
func (i *Inode) sendReflink(ctx context.Context, dst *Handle, off, dstOff, n int64, unleased bool) (int64, error) {
	to := dst.ino
	first, dstFirst, count := uint64(off/i.chunkSize), uint64(dstOff/i.chunkSize), i.chunkCount(n)
	i.mu.Lock()
	change := i.attr.Change
	i.mu.Unlock()
	fromAttr, toAttr, err := i.Master.CopyRange(ctx, dst.writer(), &pb.CopyRangeRequest{
		From: uint64(i.id), FromIndex: first, FromChange: change, SourceUnleased: unleased,
		To: uint64(to.id), ToIndex: dstFirst, Count: uint32(count), Size: uint64(dstOff + n),
	})
	if unleased && proto.KindOf(err) == proto.NotSupported {
		return 0, errNeedsLease
	}
	switch proto.KindOf(err) {
	case proto.Busy, proto.NotSupported, proto.Access: // Access: only the open handle allows reading
		i.reflinkRefusedAt = time.Now()
		return 0, nil
	}
	inDoubt := wire.Transient(err)
	i.reflinkInDoubt.Store(inDoubt)
	if err == nil || inDoubt {
		i.reflinked(first, first+count)
		to.reflinked(dstFirst, dstFirst+count)
	}
	if err != nil {
		return 0, err
	}
	if unleased {
		i.table.Merge(fromAttr)
	} else {
		i.resized(fromAttr)
	}
	to.resized(toAttr)
	return n, nil
}

// voidReflink commits nothing, which changes the file at the master. A reflink of its previous state
// has then been applied, or never will be. The writing token is held.
func (i *Inode) voidReflink(ctx context.Context) error {
	attr, err := i.getAttr(ctx)
	if err != nil {
		return err
	}
	i.mu.Lock()
	p := &plan{discards: i.discards}
	p.Request = commit.Request{Mtime: attr.Mtime, Writer: i.writer}
	i.mu.Unlock()
	if _, err := i.sendCommit(ctx, p); err != nil {
		return err
	}
	i.reflinked(0, chunkmap.End)
	i.reflinkInDoubt.Store(false)
	return nil
}

// reflinked forgets the location, content and durability of the chunks at first <= index < end.
func (i *Inode) reflinked(first, end uint64) {
	i.Chunks.Invalidate(i.id, first, end)
	i.mu.Lock()
	defer i.mu.Unlock()
	i.invalidateStreams(first, end)
	i.table.unsynced.MarkShared(i.id)
	i.content++
	i.durable = false
}

// expectReflink forgets the locations before a write that no open for writing has preceded. Only such
// an open is sure to reveal another client's reflink.
func (i *Inode) expectReflink() {
	i.mu.Lock()
	writable := false
	for h := range i.handles {
		writable = writable || h.flags&syscall.O_ACCMODE != syscall.O_RDONLY
	}
	if i.mu.Unlock(); !writable {
		i.table.Relocate(i.id)
	}
}
