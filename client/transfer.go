package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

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
}

func (o TransferOptions) report(done, total int64) {
	if o.Progress != nil {
		o.Progress(done, max(done, total))
	}
}

// Upload copies a local regular file to a path. It returns when the copy is on every replica of
// its chains.
func (c *Client) Upload(ctx context.Context, local, remote string, opts TransferOptions) (err error) {
	src, info, err := openLocal(local)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, localError("upload", local, src.Close())) }()
	dst, err := c.openDestination(ctx, remote, uint32(info.Mode().Perm()), fileid.Local(local, info))
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, pathError("upload", remote, dst.Close())) }()
	source := copySource{info.Size(), func(_ context.Context, p []byte, off int64) (int, error) {
		n, err := src.ReadAt(p, off)
		if err == io.EOF {
			return n, err
		}
		return n, localError("read", local, err)
	}}
	return source.copyToFile(ctx, dst, 0, opts)
}

// Download copies a file to a local path. In a regular file, blocks of zeros become holes.
func (c *Client) Download(ctx context.Context, remote, local string, opts TransferOptions) (err error) {
	src, err := c.Open(ctx, remote)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, pathError("download", remote, src.Close())) }()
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
	end, err := src.asSource().copyInOrder(ctx, 0, opts, func(p []byte, off int64) (err error) {
		if !regular {
			_, err = dst.Write(p)
		} else if !bytes.Equal(p, zeroPiece[:len(p)]) {
			_, err = dst.WriteAt(p, off)
		}
		return localError("write", local, err)
	})
	if err != nil || !regular {
		return err
	}
	return localError("truncate", local, dst.Truncate(end))
}

var zeroPiece [PieceSize]byte

// Copy copies a file to a path of the client target. If that is c, whole chunks are shared, so they
// cost nothing and holes stay holes.
func (c *Client) Copy(ctx context.Context, from string, target *Client, to string, opts TransferOptions) (err error) {
	src, err := c.Open(ctx, from)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, pathError("copy", from, src.Close())) }()
	attr := src.Attr()
	dst, err := target.openDestination(ctx, to, attr.Mode&0o777, c.fileID(attr))
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, pathError("copy", to, dst.Close())) }()
	source, off := src.asSource(), int64(0)
	for target == c && off < source.size {
		n, err := src.h.Reflink(ctx, dst.h, off, off, source.size-off)
		if err != nil {
			return err
		}
		if n == 0 {
			break
		}
		off += n
		opts.report(off, source.size)
	}
	return source.copyToFile(ctx, dst, off, opts)
}

func (f *File) asSource() copySource {
	return copySource{int64(f.Attr().Size), f.h.ReadDirect}
}

func (c *Client) fileID(attr Attr) fileid.ID {
	return fileid.Remote(c.Cluster(), attr.Inode, attr.Ctime)
}

func errSameFile(name string) error {
	return proto.E(proto.Invalid, "copy to", name, "source and destination are the same file")
}

// openDestination creates or truncates a file, unless it is the source of the copy.
func (c *Client) openDestination(ctx context.Context, name string, mode uint32, source fileid.ID) (*File, error) {
	at, err := c.resolve(ctx, name, followLast)
	switch {
	case err != nil:
		return nil, pathError("open", name, err)
	case at.exists && fileid.Same(source, c.fileID(at.attr)):
		return nil, errSameFile(name)
	case ctx.Err() != nil:
		return nil, wire.Interrupted(ctx, "copy")
	}
	return c.openResolved(ctx, name, at, unix.O_WRONLY|unix.O_CREAT|unix.O_TRUNC, mode)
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
