package client

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/openfile"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/errpaths"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// File is an open file. It is safe for concurrent use. All files of one inode that are open through
// one Client share their size and buffered writes.
type File struct {
	c           *Client
	h           *openfile.Handle
	path        string // as it was opened; empty: by inode
	unchanged   bool
	writeShared bool
	closed      atomic.Bool

	posMu sync.Mutex
	pos   int64 // of Read, Write and Seek
}

// named puts the file's path into an error. Every error of a method passes through it once.
func (f *File) named(err error) error { return errpaths.Name(f.path, err) }

func (f *File) counted(n int, err error) (int, error) { return n, f.named(err) }

// Inode returns the file's inode number.
func (f *File) Inode() proto.InodeID { return f.h.Inode() }

// Attr returns the attributes as this client last knew them, with its buffered writes. It never asks
// the master.
func (f *File) Attr() Attr { return f.c.atimes.Overlay(f.h.Attr()) }

// KeepCache reports whether data cached at an earlier open through this client is still valid.
func (f *File) KeepCache() bool { return f.unchanged }

// WriteShared reports whether clients shared the file for writing when it was opened, which makes
// caching its data a poor bet. That is so if
//
//   - another client had it open for writing,
//   - this open is for writing, and the master knew that another client had it open, or
//   - in the last 10 seconds, another client changed it while it was open through this one.
//
// It is a hint, and coherence does not depend on it. An open for reading under a lease misses a
// writer that has opened the file since that lease was granted and has not yet written.
func (f *File) WriteShared() bool { return f.writeShared }

// Read implements io.Reader.
func (f *File) Read(p []byte) (int, error) {
	f.posMu.Lock()
	defer f.posMu.Unlock()
	if len(p) == 0 {
		return 0, nil
	}
	n, err := f.ReadAt(p, f.pos)
	if f.pos += int64(n); n > 0 && err == io.EOF {
		err = nil
	}
	return n, err
}

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, off int64) (int, error) {
	return f.ReadAtContext(context.Background(), p, off)
}

// ReadAtContext is ReadAt with a context.
func (f *File) ReadAtContext(ctx context.Context, p []byte, off int64) (int, error) {
	return f.counted(f.h.Read(ctx, p, off))
}

// ReadWithin is ReadAtContext for a caller that reads up to window bytes ahead itself. The client
// adds no read-ahead unless [Options.ReadAhead] is larger.
func (f *File) ReadWithin(ctx context.Context, p []byte, off, window int64) (int, error) {
	return f.counted(f.h.ReadWithin(ctx, p, off, window))
}

// Write implements io.Writer. With O_APPEND it writes at the end of the file, and moves the position
// there.
func (f *File) Write(p []byte) (int, error) {
	f.posMu.Lock()
	defer f.posMu.Unlock()
	start := f.pos
	w := openfile.Write{Data: p, Offset: start, Append: f.appends()}
	if w.Append {
		w.Placed = func(end int64) { start = end }
	}
	n, err := f.h.Write(context.Background(), w)
	if n > 0 {
		f.pos = start + int64(n)
	}
	return n, f.named(err)
}

func (f *File) appends() bool { return f.h.Flags()&syscall.O_APPEND != 0 }

// WriteAt implements io.WriterAt. With O_APPEND, off is ignored.
func (f *File) WriteAt(p []byte, off int64) (int, error) {
	return f.WriteAtContext(context.Background(), p, off)
}

// WriteAtContext is WriteAt with a context. It returns once p is buffered. If the data cannot be
// stored, a later write, Sync, Flush or Close reports that, once per File. With O_SYNC or O_DSYNC it
// also syncs. While the cluster is full it waits for the chunkservers, and so returns NoSpace itself.
func (f *File) WriteAtContext(ctx context.Context, p []byte, off int64) (int, error) {
	return f.counted(f.h.Write(ctx, openfile.Write{Data: p, Offset: off, Append: f.appends()}))
}

// PlaceAt writes at off even if the file was opened with O_APPEND, which fcntl(2) may have cleared.
func (f *File) PlaceAt(ctx context.Context, p []byte, off int64) (int, error) {
	return f.counted(f.h.Write(ctx, openfile.Write{Data: p, Offset: off}))
}

// AppendContext writes at the end of the file, even without O_APPEND. found, unless nil, gets the
// offset before the data becomes visible; it must not block.
func (f *File) AppendContext(ctx context.Context, p []byte, found func(off int64)) (int, error) {
	return f.counted(f.h.Write(ctx, openfile.Write{Data: p, Append: true, Placed: found}))
}

// PrepareWrite acquires the lease for a write of n bytes at off, or with appends at the end, if the
// file has no lease. A caller that must read attributes first then finds them cached. If unprivileged
// is true, the file has neither set-ID bits nor capabilities, and the caller should not ask.
func (f *File) PrepareWrite(ctx context.Context, off int64, n int, appends bool) (unprivileged bool, err error) {
	unprivileged, err = f.h.PrepareWrite(ctx, off, n, appends)
	return unprivileged, f.named(err)
}

// PinLease acquires the file's exclusive lease and delays its recall until release is called, once.
// It lets a mount keep the parts of one append together. Other clients wait meanwhile, and so may
// any write but AppendPinned, so the caller must bound the time.
func (f *File) PinLease(ctx context.Context) (release func(), err error) {
	release, err = f.h.PinLease(ctx)
	return release, f.named(err)
}

// AppendPinned is AppendContext for a caller of PinLease. It does not wait for a pending recall.
func (f *File) AppendPinned(ctx context.Context, p []byte, found func(off int64)) (int, error) {
	return f.counted(f.h.Write(ctx, openfile.Write{Data: p, Append: true, Pinned: true, Placed: found}))
}

// WriteMappedAt is PlaceAt for pages that were changed through a mapping. It does not wait for a
// recall, which may be what makes the kernel write them back.
func (f *File) WriteMappedAt(ctx context.Context, p []byte, off int64) (int, error) {
	return f.counted(f.h.Write(ctx, openfile.Write{Data: p, Offset: off, Mapped: true}))
}

// MergeMappedAt is WriteMappedAt for data that depends on the file's contents. merge returns it; it
// runs under the exclusive lease, may read the file, and runs again if that lease is lost. It returns
// when the data would survive the loss of this client.
func (f *File) MergeMappedAt(ctx context.Context, off int64, merge func(LeaseGeneration) ([]byte, error)) error {
	return f.named(f.h.MergeMapped(ctx, off, merge))
}

// PieceSize is the size of the aligned ranges in which data travels to the chunkservers.
const PieceSize = pipeline.MaxPayload

// Piece is a buffer for HandOver. A caller that does not hand it over must release it.
type Piece = pipeline.Buffer

// NewPiece returns a buffer of PieceSize bytes with undefined content.
func NewPiece() *Piece { return pipeline.GetBuffer(PieceSize) }

// FillsPiece reports whether n bytes at off are a whole piece, or lack less than a block at its end.
func FillsPiece(off int64, n int) bool { return openfile.FillsPiece(off, n) }

// HandOver is PlaceAt for the bytes of a piece, and takes ownership of it. If FillsPiece holds, they
// are not copied. A write that finds another size than it expects leaves them valid, so that it can be repeated.
func (f *File) HandOver(ctx context.Context, piece *Piece, off int64) (int, error) {
	if !FillsPiece(off, len(piece.Bytes)) {
		defer piece.Release()
		return f.PlaceAt(ctx, piece.Bytes, off)
	}
	n, err := f.h.Write(ctx, openfile.Write{Data: piece.Bytes, Offset: off, Piece: piece})
	if n == 0 && !errors.Is(err, fstypes.ErrResized) {
		piece.Release()
	}
	return n, f.named(err)
}

// Seek implements io.Seeker.
func (f *File) Seek(offset int64, whence int) (base int64, err error) {
	f.posMu.Lock()
	defer f.posMu.Unlock()
	if err := f.h.CheckOpen("seek"); err != nil {
		return 0, f.named(err)
	}
	switch whence {
	case io.SeekStart:
	case io.SeekCurrent:
		base = f.pos
	case io.SeekEnd:
		if base, err = f.h.Size(context.Background()); err != nil {
			return 0, f.named(err)
		}
	default:
		return 0, f.named(wire.InodeName(f.Inode()).E(proto.Invalid, "seek", "invalid whence"))
	}
	if base+offset < 0 {
		return 0, f.named(wire.InodeName(f.Inode()).E(proto.Invalid, "seek", "before the start of the file"))
	}
	f.pos = base + offset
	return f.pos, nil
}

// SeekData returns the first offset from off on that may hold something other than zeros, as
// lseek(2) does with SEEK_DATA. Holes are whole blocks, and buffered writes count as data. It fails
// with NoData if there is none before the end of the file. It does not move the position.
func (f *File) SeekData(ctx context.Context, off int64) (int64, error) {
	next, err := f.h.Seek(ctx, off, true)
	return next, f.named(err)
}

// SeekHole returns the first offset from off on that lies in a hole, or else the size. It fails with
// NoData if off is not before the end of the file. It does not move the position.
func (f *File) SeekHole(ctx context.Context, off int64) (int64, error) {
	next, err := f.h.Seek(ctx, off, false)
	return next, f.named(err)
}

// Hashes returns the SHA-256 of each block in n bytes at off, which must be a multiple of
// [proto.BlockSize]. Zeros pad the last block. The chunkservers compute the hashes where they can, so
// little crosses the network. It is for a file that no other client changes meanwhile.
func (f *File) Hashes(ctx context.Context, off, n int64) ([][sha256.Size]byte, error) {
	hashes, err := f.h.Hashes(ctx, off, n)
	return hashes, f.named(err)
}

// Truncate changes the size of the file.
func (f *File) Truncate(ctx context.Context, size int64) error {
	if err := f.h.CheckWritable("truncate"); err != nil {
		return f.named(err)
	}
	if size < 0 {
		return f.named(wire.InodeName(f.Inode()).E(proto.Invalid, "truncate", "negative size"))
	}
	_, err := f.h.Truncate(ctx, f.h.Cred(), SetAttr{Size: new(uint64(size))})
	return f.named(err)
}

// SetAttr is Client.SetAttr through an open file. A change of the size fails after a lock was lost.
func (f *File) SetAttr(ctx context.Context, cred Cred, set SetAttr) (Attr, error) {
	if set.Size == nil {
		attr, err := f.c.SetAttr(ctx, cred, f.Inode(), set)
		return attr, f.named(err)
	}
	attr, err := f.h.Truncate(ctx, f.c.effective(cred), set)
	return attr, f.named(err)
}

// Allocate reserves space for n bytes at off as fallocate(2) does, or fails with NoSpace. It extends
// the file to off+n unless keepSize is set. The range counts in Attr.Blocks.
func (f *File) Allocate(ctx context.Context, off, n int64, keepSize bool) error {
	return f.named(f.h.Allocate(ctx, off, n, keepSize))
}

// PunchHole makes n bytes at off read as zeros, and frees the whole blocks among them. The size does
// not change.
func (f *File) PunchHole(ctx context.Context, off, n int64) error {
	return f.named(f.h.Zero(ctx, off, n, true, false))
}

// ZeroRange is PunchHole, but the range is allocated afterwards as by Allocate, and the file is
// extended to off+n unless keepSize is set.
func (f *File) ZeroRange(ctx context.Context, off, n int64, keepSize bool) error {
	return f.named(f.h.Zero(ctx, off, n, keepSize, true))
}

// CopyRange copies up to n bytes at off to dstOff of dst, as copy_file_range(2) does: it may copy
// fewer, and returns 0 only at the end of f. It sees the same data as a read. Aligned chunks are
// reflinked rather than copied.
//
// Errors: BadHandle if f is not open for reading or dst not for writing, Invalid if the ranges
// overlap, CrossDevice if dst belongs to another Client.
func (f *File) CopyRange(ctx context.Context, dst *File, off, dstOff, n int64) (int64, error) {
	n, err := f.h.CopyRange(ctx, dst.h, off, dstOff, n)
	return n, f.namedInCopy(dst, err)
}

// namedInCopy is named for a call on two files. The errors of the source have its inode.
func (f *File) namedInCopy(dst *File, err error) error {
	if e, ok := err.(*proto.Error); ok && e.Ref.Inode == f.Inode() {
		return f.named(err)
	}
	return dst.named(err)
}

// FlushData waits until every earlier write is on every replica, and so survives a crash of this
// client. Unlike Flush, it contacts the master only if the file has grown or gained a chunk, or
// has other writers.
func (f *File) FlushData(ctx context.Context) error { return f.named(f.h.FlushData(ctx)) }

// Flush does what close(2) waits for: every earlier write is on every replica, and the master has
// the file's size and chunks.
func (f *File) Flush(ctx context.Context) error { return f.named(f.h.Flush(ctx)) }

// FlushFor is Flush for a close(2) by one of several processes that share the File. An error is also
// reported to the other processes and by the next Sync, so that a forked child that closes its
// descriptor does not take the error away from the writer.
func (f *File) FlushFor(ctx context.Context, process uint64) error {
	return f.named(f.h.FlushFor(ctx, process))
}

// Sync is fsync(2): Flush, and the file is on stable storage on every replica.
func (f *File) Sync(ctx context.Context) error { return f.named(f.h.Sync(ctx)) }

// SyncData is fdatasync(2): Sync, except for the modification time.
func (f *File) SyncData(ctx context.Context) error { return f.named(f.h.SyncData(ctx)) }

// SyncAs syncs as O_SYNC or O_DSYNC in flags require after a write.
func (f *File) SyncAs(ctx context.Context, flags uint32) error {
	return f.named(f.h.SyncAs(ctx, flags))
}

// Close flushes the file and closes it, even if the flush fails.
func (f *File) Close() error {
	if !f.closed.Swap(true) {
		defer f.c.removeWriter(f.Inode(), f.h.Flags())
	}
	return f.named(f.h.Close())
}
