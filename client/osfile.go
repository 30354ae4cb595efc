package client

import (
	"io"
	"io/fs"
	"math"
	"os"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/proto"
)

// OSFile is a file or directory opened through [OS], with the methods of os.File. It uses the
// context of that OS, and is safe for concurrent use.
//
// Writes are buffered, so a failure may be reported by a later Write, Sync or Close.
type OSFile struct {
	os     OS
	name   string
	flag   int
	inode  proto.InodeID
	file   *File // nil for a directory
	closed atomic.Bool

	position sync.Mutex // held for the whole of a call that uses offset or dir
	offset   int64
	dir      dirCursor
}

func (f *OSFile) writable() bool { return f.flag&unix.O_ACCMODE != os.O_RDONLY }

func (f *OSFile) open(perm fs.FileMode) error {
	c, ctx := f.os.c, f.os.ctx
	mode := openMode(f.flag) | followIfSlash(f.name)
	if f.flag&os.O_CREATE != 0 {
		if f.flag&unix.O_DIRECTORY != 0 {
			return proto.Invalid
		}
		mode |= refuseSlash
	}
	at, err := c.resolve(ctx, f.name, mode)
	switch {
	case err != nil:
		return err
	case at.attr.IsDir() && !f.writable() && f.flag&(os.O_CREATE|os.O_TRUNC) == 0:
		f.inode = at.attr.Inode
		return f.openDir()
	case at.exists && f.flag&createNew != createNew && fileMode(at.attr.Mode)&specialFile != 0:
		return proto.NotSupported
	}
	if f.file, err = c.openResolved(ctx, f.name, at, f.flag, posixPerm(perm)); err == nil {
		f.inode = f.file.Inode()
	}
	return err
}

func (f *OSFile) openDir() error {
	c, ctx := f.os.c, f.os.ctx
	if c.cred.UID != 0 { // OpenDir checks no permission, so list the empty tail of the directory
		if _, err := c.ReadDir(ctx, c.cred, f.inode, math.MaxInt64, NoAttrs); err != nil {
			return err
		}
	}
	return c.OpenDir(ctx, f.inode)
}

// do runs an operation if the file and its OS are still usable.
func (f *OSFile) do(op string, fn func() error) error {
	if f.closed.Load() {
		return &fs.PathError{Op: op, Path: f.name, Err: fs.ErrClosed}
	}
	err := f.os.usable()
	if err == nil {
		err = fn()
	}
	return osError(op, f.name, err)
}

// Name returns the name that the file was opened with.
func (f *OSFile) Name() string { return f.name }

// File returns the underlying file, for locks, holes and range copies. It is nil for a directory.
// It has its own position, and is closed together with f.
func (f *OSFile) File() *File { return f.file }

// Stat describes the file.
func (f *OSFile) Stat() (info fs.FileInfo, err error) {
	err = f.do("stat", func() error {
		attr, err := f.os.c.GetAttr(f.os.ctx, f.inode)
		if err == nil {
			info = newFileInfo(f.name, attr)
		}
		return err
	})
	return info, err
}

// Read implements io.Reader.
func (f *OSFile) Read(p []byte) (int, error) {
	f.position.Lock()
	defer f.position.Unlock()
	n, err := f.ReadAt(p, f.offset)
	f.offset += int64(n)
	if n > 0 && err == io.EOF {
		err = nil
	}
	return n, err
}

// ReadAt implements io.ReaderAt.
func (f *OSFile) ReadAt(p []byte, off int64) (n int, err error) {
	err = f.do("read", func() (err error) {
		switch {
		case off < 0:
			return proto.Invalid
		case len(p) == 0:
			return nil
		case f.file == nil:
			return proto.IsDir
		}
		n, err = f.file.ReadAtContext(f.os.ctx, p, off)
		return err
	})
	return n, err
}

// Write implements io.Writer. With O_APPEND it writes at the end of the file.
func (f *OSFile) Write(p []byte) (n int, err error) {
	f.position.Lock()
	defer f.position.Unlock()
	start := f.offset
	err = f.do("write", func() (err error) {
		switch {
		case f.file == nil:
			err = proto.BadHandle
		case f.flag&os.O_APPEND != 0:
			n, err = f.file.AppendContext(f.os.ctx, p, func(end int64) { start = end })
		default:
			n, err = f.file.PlaceAt(f.os.ctx, p, start)
		}
		return err
	})
	if n > 0 {
		f.offset = start + int64(n)
	}
	return n, err
}

// WriteString implements io.StringWriter.
func (f *OSFile) WriteString(s string) (int, error) { return f.Write([]byte(s)) }

// WriteAt implements io.WriterAt. It fails if the file was opened with O_APPEND.
func (f *OSFile) WriteAt(p []byte, off int64) (n int, err error) {
	err = f.do("write", func() (err error) {
		switch {
		case f.flag&os.O_APPEND != 0:
			return proto.E(proto.Invalid, "", "", "WriteAt on a file opened with O_APPEND")
		case off < 0:
			return proto.Invalid
		case f.file == nil:
			return proto.BadHandle
		}
		n, err = f.file.PlaceAt(f.os.ctx, p, off)
		return err
	})
	return n, err
}

// Seek implements io.Seeker. A directory can only be rewound, with Seek(0, io.SeekStart).
func (f *OSFile) Seek(offset int64, whence int) (int64, error) {
	f.position.Lock()
	defer f.position.Unlock()
	err := f.do("seek", func() error {
		switch {
		case f.file == nil && offset == 0 && whence == io.SeekStart:
			f.dir = dirCursor{}
		case f.file == nil:
			return proto.IsDir
		case whence == io.SeekCurrent:
			offset += f.offset
		case whence == io.SeekEnd:
			size, err := f.file.Seek(0, io.SeekEnd) // sees what other clients have appended
			if err != nil {
				return err
			}
			offset += size
		case whence != io.SeekStart:
			return proto.Invalid
		}
		if offset < 0 {
			return proto.Invalid
		}
		f.offset = offset
		return nil
	})
	if err != nil {
		return 0, err
	}
	return offset, nil
}

// ReadDir returns the next n entries of a directory, in no particular order, or io.EOF at its end.
// If n <= 0, it returns all remaining entries and no io.EOF.
func (f *OSFile) ReadDir(n int) (entries []fs.DirEntry, err error) {
	f.position.Lock()
	defer f.position.Unlock()
	err = f.do("readdir", func() (err error) {
		if f.file != nil {
			return proto.NotDir
		}
		entries, err = f.dir.read(f.os, f.name, f.inode, n)
		return err
	})
	return entries, err
}

// Truncate sets the size of the file, which must be open for writing.
func (f *OSFile) Truncate(size int64) error {
	return f.do("truncate", func() error {
		if !f.writable() {
			return proto.Invalid
		}
		return f.file.Truncate(f.os.ctx, size)
	})
}

// Chmod is [OS.Chmod] for the open file.
func (f *OSFile) Chmod(mode fs.FileMode) error {
	return f.setAttr("chmod", SetAttr{Mode: new(posixPerm(mode))})
}

// Chown is [OS.Chown] for the open file.
func (f *OSFile) Chown(uid, gid int) error { return f.setAttr("chown", setOwner(uid, gid)) }

func (f *OSFile) setAttr(op string, set SetAttr) error {
	return f.do(op, func() error {
		_, err := f.os.c.SetAttr(f.os.ctx, f.os.c.cred, f.inode, set)
		return err
	})
}

// Sync returns when the file's data is on stable storage on every replica, or when the changes to
// a directory's entries are in the master's synced log.
func (f *OSFile) Sync() error {
	return f.do("sync", func() error {
		if f.file == nil {
			return f.os.c.SyncDir(f.os.ctx, f.inode)
		}
		return f.file.Sync(f.os.ctx)
	})
}

// Close waits until every replica has the written data, even after the context has ended, and
// releases the file. The file is closed whether or not Close reports an error.
func (f *OSFile) Close() error {
	switch {
	case f.closed.Swap(true):
		return &fs.PathError{Op: "close", Path: f.name, Err: fs.ErrClosed}
	case f.file == nil:
		f.os.c.CloseDir(f.inode)
		return nil
	}
	return osError("close", f.name, f.file.Close())
}

// dirCursor is a position in a directory. The zero value is the start.
type dirCursor struct {
	page   []DirEntry // fetched and not yet returned
	cookie uint64     // of the last entry fetched
	end    bool
}

// read implements fs.ReadDirFile.
func (d *dirCursor) read(o OS, name string, dir proto.InodeID, n int) ([]fs.DirEntry, error) {
	entries := []fs.DirEntry{}
	for n <= 0 || len(entries) < n {
		if len(d.page) > 0 {
			entries = append(entries, &fsDirEntry{o, name, d.page[0]})
			d.page = d.page[1:]
			continue
		}
		if d.end {
			break
		}
		page, err := o.c.ReadDir(o.ctx, o.c.cred, dir, d.cookie, KnownAttrs)
		if err != nil {
			return entries, err
		}
		if d.page, d.end = page.Entries, page.End || len(page.Entries) == 0; !d.end {
			d.cookie = d.page[len(d.page)-1].Cookie
		}
	}
	if n > 0 && len(entries) == 0 {
		return entries, io.EOF
	}
	return entries, nil
}
