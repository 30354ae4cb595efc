package client

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/parts"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/fileid"
	"github.com/distrifs/distrifs/proto"
)

const defaultParallel = 4

// TransferOptions configure [Client.Upload], [Client.Download] and [Client.Copy].
//
// All three write in place, as cp does. A new file gets the permission bits of the source less the
// umask, and no set-id bits. A copy that fails or is killed leaves a prefix of the source. Copying a
// file onto itself, also through a mount, is Invalid and changes nothing.
type TransferOptions struct {
	Progress func(done, total int64) // bytes; called from one goroutine at a time; may be nil
	Parallel int                     // reads of 1 MiB at once; default 4

	hiddenFiles
}

func (o TransferOptions) report(done, total int64) {
	if o.Progress != nil {
		o.Progress(done, max(done, total))
	}
}

// source opens the file that a transfer reads. done closes it, unless the caller has supplied it.
func (o TransferOptions) source(ctx context.Context, c *Client, name string) (f *File, done func() error, err error) {
	if f = parts.Of(&o.hiddenFiles).From; f != nil {
		return f, func() error { return nil }, nil
	}
	f, err = c.Open(ctx, name)
	return f, f.Close, err
}

// destination is source for the file that a transfer writes; see openDestination.
func (o TransferOptions) destination(ctx context.Context, c *Client, name string, mode uint32, source fileid.ID) (f *File, done func() error, err error) {
	if f = parts.Of(&o.hiddenFiles).To; f != nil {
		return f, func() error { return nil }, nil
	}
	f, err = c.openDestination(ctx, name, mode, source)
	return f, f.Close, err
}

// Upload copies a local regular file to a path, and keeps its holes. It returns when the copy is on
// every replica of its chains.
func (c *Client) Upload(ctx context.Context, local, remote string, opts TransferOptions) (err error) {
	src, info, err := openLocal(local)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, localError("upload", local, src.Close())) }()
	dst, closeDst, err := opts.destination(ctx, c, remote, uint32(info.Mode().Perm()), fileid.Local(local, info))
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, pathError("upload", remote, closeDst())) }()
	return localSource(src, info).copyToFile(ctx, dst, 0, opts)
}

func localSource(src *os.File, info os.FileInfo) copySource {
	if info.Size() == 0 { // a file of /proc, which may not be seekable
		return streamSource(src, src.Name())
	}
	source := copySource{size: info.Size(), readAt: func(_ context.Context, p []byte, off int64) (int, error) {
		n, err := src.ReadAt(p, off)
		if err == io.EOF {
			return n, err
		}
		return n, localError("read", src.Name(), err)
	}}
	if source.sparse = info.Sys().(*syscall.Stat_t).Blocks*512 < info.Size(); source.sparse {
		source.seekData = func(_ context.Context, off int64) int64 {
			next, err := src.Seek(off, unix.SEEK_DATA)
			if errors.Is(err, unix.ENXIO) {
				return info.Size()
			}
			return max(next, off) // after another error, reading decides
		}
	}
	return source
}

// streamSource ignores offsets: a source of size 0 is read one piece at a time, in order.
func streamSource(r io.Reader, name string) copySource {
	return copySource{readAt: func(_ context.Context, p []byte, _ int64) (n int, err error) {
		for n < len(p) && err == nil { // io.ReadFull would hide an io.ErrUnexpectedEOF of r
			var more int
			more, err = r.Read(p[n:])
			n += more
		}
		if err == io.EOF {
			return n, err
		}
		return n, localError("read", name, err)
	}}
}

// UploadStream is Upload for data of unknown size, such as a pipe. A new file gets mode less the
// umask. If the copy ends early, one Read of src may still be in progress when it returns.
func (c *Client) UploadStream(ctx context.Context, src io.Reader, remote string, mode uint32, opts TransferOptions) (err error) {
	name, id := "input", fileid.ID{}
	if f, ok := src.(*os.File); ok {
		info, err := f.Stat()
		if name = f.Name(); err == nil && info.IsDir() {
			err = unix.EISDIR
		}
		if err != nil {
			return localError("read", name, err)
		}
		id = fileid.Local(name, info)
	}
	dst, closeDst, err := opts.destination(ctx, c, remote, mode&0o777, id)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, pathError("upload", remote, closeDst())) }()
	// A Read of src cannot be interrupted, but one of the pipe can.
	r, w := io.Pipe()
	defer r.Close()
	defer context.AfterFunc(ctx, func() { w.CloseWithError(wire.Interrupted(ctx, "upload")) })()
	go func() {
		_, err := io.Copy(w, src)
		w.CloseWithError(err)
	}()
	return streamSource(r, name).copyToFile(ctx, dst, 0, opts)
}

// Download copies a file to a local path. In a regular file, blocks of zeros become holes.
func (c *Client) Download(ctx context.Context, remote, local string, opts TransferOptions) (err error) {
	src, closeSrc, err := opts.source(ctx, c, remote)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, pathError("download", remote, closeSrc())) }()
	attr := src.Attr()
	there, err := os.Stat(local)
	switch {
	case err != nil && !errors.Is(err, os.ErrNotExist):
		return localError("create", local, err)
	case err == nil && fileid.Same(c.fileID(attr), fileid.Local(local, there)):
		return errSameFile(local)
	case ctx.Err() != nil:
		return wire.Interrupted(ctx, "download")
	}
	regular := err != nil || there.Mode().IsRegular()
	dst, err := os.OpenFile(local, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, os.FileMode(attr.Mode&0o777))
	if err != nil {
		return localError("create", local, err)
	}
	defer func() { err = cmp.Or(err, localError("download", local, dst.Close())) }()
	// This ends a write to a full pipe; other files have no deadline.
	defer context.AfterFunc(ctx, func() { _ = dst.SetWriteDeadline(time.Now()) })()
	source := src.asSource()
	if !regular {
		source.seekData = nil
	}
	end, err := source.copyInOrder(ctx, 0, opts, func(p []byte, off int64) (err error) {
		if regular {
			err = writeData(p, off, localHole, func(p []byte, off int64) error {
				_, err := dst.WriteAt(p, off)
				return err
			})
		} else {
			_, err = dst.Write(p)
		}
		return localError("write", local, err)
	})
	if err != nil || !regular {
		return err
	}
	return localError("truncate", local, dst.Truncate(end))
}

// Copy copies a file to a path of the client target. If that is c, whole chunks are shared, so they
// cost nothing. Holes stay holes.
func (c *Client) Copy(ctx context.Context, from string, target *Client, to string, opts TransferOptions) (err error) {
	src, closeSrc, err := opts.source(ctx, c, from)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, pathError("copy", from, closeSrc())) }()
	attr := src.Attr()
	dst, closeDst, err := opts.destination(ctx, target, to, attr.Mode&0o777, c.fileID(attr))
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, pathError("copy", to, closeDst())) }()
	source, off := src.asSource(), int64(0)
	for target == c && off < source.size {
		n, err := src.h.Reflink(ctx, dst.h, off, off, source.size-off)
		if err != nil {
			return src.namedInCopy(dst, err)
		}
		if n == 0 {
			break
		}
		off += n
		next := source.skipHoles(ctx, off) // one reflink covers a bounded range, however empty
		off = max(off, next-next%c.ChunkSize())
		opts.report(off, source.size)
	}
	return source.copyToFile(ctx, dst, off, opts)
}

func (f *File) asSource() copySource {
	attr := f.Attr()
	source := copySource{size: int64(attr.Size), sparse: true}
	source.readAt = func(ctx context.Context, p []byte, off int64) (int, error) {
		return f.counted(f.h.ReadDirect(ctx, p, off))
	}
	if min(attr.Blocks, fstypes.ChunkBlocks(&attr))*512 < attr.Size { // allocated space may be holes
		source.seekData = func(ctx context.Context, off int64) int64 {
			next, err := f.SeekData(ctx, off)
			if proto.KindOf(err) == proto.NoData {
				return source.size
			}
			return max(next, off) // after another error, reading decides
		}
	}
	return source
}

func (c *Client) fileID(attr Attr) fileid.ID {
	return fileid.Remote(c.Cluster(), attr.Inode, attr.Ctime)
}

func errSameFile(name string) error {
	return proto.E(proto.Invalid, "copy to", name, "source and destination are the same file")
}

// openDestination creates or truncates a file, unless it is the source of the copy.
func (c *Client) openDestination(ctx context.Context, name string, mode uint32, source fileid.ID) (f *File, err error) {
	err = retryStale(func() error {
		at, err := c.resolve(ctx, name, followLast)
		switch {
		case err != nil:
			return pathError("open", name, err)
		case at.exists && fileid.Same(source, c.fileID(at.attr)):
			return errSameFile(name)
		case ctx.Err() != nil:
			return wire.Interrupted(ctx, "copy")
		}
		f, err = c.openResolved(ctx, name, at, unix.O_WRONLY|unix.O_CREAT|unix.O_TRUNC, mode)
		return err
	})
	return f, err
}

func openLocal(local string) (*os.File, os.FileInfo, error) {
	f, err := os.OpenFile(local, os.O_RDONLY|unix.O_NONBLOCK, 0) // a FIFO must not block
	if err != nil {
		return nil, nil, localError("open", local, err)
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = proto.E(proto.Invalid, "open", local, "not a regular file")
	}
	if err != nil {
		return nil, nil, errors.Join(localError("open", local, err), localError("close", local, f.Close()))
	}
	return f, info, nil
}

// localError converts an error of the local filesystem to a *proto.Error.
func localError(op, name string, err error) error {
	if _, ok := errors.AsType[*proto.Error](err); ok || err == nil {
		return err
	}
	if path, ok := errors.AsType[*os.PathError](err); ok {
		err = path.Err
	}
	return &proto.Error{Kind: proto.KindOf(err), Op: op, Subject: name, Err: err}
}
