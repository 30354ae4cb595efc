package client

import (
	"cmp"
	"context"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// OS offers the file functions of package os for a cluster. Each method has the name, signature and
// Linux behaviour of its counterpart, except where its comment says otherwise.
//
// Paths start at the client's root whether or not they begin with a slash, and so do absolute
// symlink targets. Calls act as [Options.Cred]. Errors are *fs.PathError or *os.LinkError.
//
// An OS is a small value that is safe for concurrent use. Get one from [Client.OS].
type OS struct {
	c   *Client
	ctx context.Context
}

// OS returns the os-style view of the cluster. Calls on it, and on the files that it opens, fail
// once ctx ends; only Close still works.
func (c *Client) OS(ctx context.Context) OS { return OS{c, ctx} }

// usable fails after the context has ended or the client was closed, even if a cache could answer.
func (o OS) usable() error {
	switch {
	case o.ctx.Err() != nil:
		return wire.Interrupted(o.ctx, "")
	case o.c.closed.Load():
		return &proto.Error{Kind: proto.BadHandle, Detail: "the client is closed", Err: fs.ErrClosed}
	}
	return nil
}

// try validates the paths of an operation and runs it.
func (o OS) try(op func() error, paths ...string) error {
	if slices.ContainsFunc(paths, func(name string) bool { return strings.Contains(name, "\x00") }) {
		return proto.Invalid
	}
	for _, name := range paths {
		switch {
		case name == "":
			return proto.NotFound
		case len(name) > proto.MaxSymlink: // PATH_MAX
			return proto.NameTooLong
		}
	}
	return retryStale(func() error {
		if err := o.usable(); err != nil {
			return err
		}
		return op()
	})
}

// withFile runs an operation on the existing file that name leads to.
func (o OS) withFile(op, name string, mode pathMode, fn func(Attr) error) error {
	return osError(op, name, o.try(func() error {
		at, err := o.c.find(o.ctx, name, mode)
		if err != nil {
			return err
		}
		return fn(at.attr)
	}, name))
}

// vacant resolves a path at which something is to be created.
func (o OS) vacant(name string, isDir bool) (resolved, error) {
	at, err := o.c.walkPath(o.ctx, name, noFollow)
	switch {
	case at.exists:
		err = proto.Exists
	case at.slash && !isDir:
		err = proto.NotFound
	}
	return at, err
}

// osCause returns the Err of a PathError or LinkError. os.IsNotExist, os.IsExist and
// os.IsPermission do not use errors.Is, so the errors that they recognize must be bare errnos.
func osCause(err error) error {
	kind := proto.KindOf(err)
	if kind.Is(fs.ErrNotExist) || kind.Is(fs.ErrExist) || kind.Is(fs.ErrPermission) {
		return kind.Errno()
	}
	return pathError("", "", err)
}

func osError(op, name string, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	return &fs.PathError{Op: op, Path: name, Err: osCause(err)}
}

func linkError(op, oldname, newname string, err error) error {
	if err == nil {
		return nil
	}
	return &os.LinkError{Op: op, Old: oldname, New: newname, Err: osCause(err)}
}

// Open opens a file or directory for reading.
func (o OS) Open(name string) (*OSFile, error) { return o.OpenFile(name, os.O_RDONLY, 0) }

// Create creates or truncates a file and opens it for reading and writing.
func (o OS) Create(name string) (*OSFile, error) {
	return o.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o666)
}

// OpenFile opens a regular file or a directory. FIFOs, sockets and devices need a kernel, so they
// fail with errors.ErrUnsupported.
func (o OS) OpenFile(name string, flag int, perm fs.FileMode) (*OSFile, error) {
	f := &OSFile{os: o, name: name, flag: flag}
	if err := o.try(func() error { return f.open(perm) }, name); err != nil {
		return nil, osError("open", name, err)
	}
	return f, nil
}

// ReadFile returns the contents of a file.
func (o OS) ReadFile(name string) ([]byte, error) {
	f, err := o.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close() // nothing was written
	size := uint64(0)
	if f.file != nil {
		size = min(f.file.Attr().Size, 1<<30) // a larger buffer grows as it is filled
	}
	data := make([]byte, 0, size+1) // the extra byte finds the end in the same read
	for {
		n, err := f.ReadAt(data[len(data):cap(data)], int64(len(data)))
		data = data[:len(data)+n]
		if err == io.EOF {
			return data, nil
		}
		if err != nil {
			return data, err
		}
		data = slices.Grow(data, 1)
	}
}

// WriteFile creates or truncates a file and writes data to it. When it returns, every replica has
// the data, but not necessarily on stable storage: see [OSFile.Sync].
func (o OS) WriteFile(name string, data []byte, perm fs.FileMode) error {
	f, err := o.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, perm)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return cmp.Or(err, f.Close())
}

// Stat describes a file, following symlinks. The result's Sys method returns an *[Attr].
func (o OS) Stat(name string) (fs.FileInfo, error) { return o.stat("stat", name, followLast) }

// Lstat is Stat, but describes a symlink itself.
func (o OS) Lstat(name string) (fs.FileInfo, error) {
	return o.stat("lstat", name, followIfSlash(name))
}

func (o OS) stat(op, name string, mode pathMode) (info fs.FileInfo, err error) {
	err = o.withFile(op, name, mode, func(attr Attr) error {
		info = newFileInfo(name, attr)
		return nil
	})
	return info, err
}

// ReadDir returns the entries of a directory, sorted by name.
func (o OS) ReadDir(name string) (entries []fs.DirEntry, err error) {
	err = o.withFile("open", name, followLast, func(attr Attr) (err error) {
		if !attr.IsDir() {
			return proto.NotDir
		}
		entries, err = new(dirCursor).read(o, name, attr.Inode, -1)
		return err
	})
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	return entries, err
}

// Readlink returns the target of a symlink.
func (o OS) Readlink(name string) (target string, err error) {
	err = o.withFile("readlink", name, followIfSlash(name), func(attr Attr) (err error) {
		if !attr.IsSymlink() {
			return proto.Invalid
		}
		target, err = o.c.ReadLink(o.ctx, attr.Inode)
		return err
	})
	return target, err
}

func (o OS) setAttr(op, name string, mode pathMode, set SetAttr) error {
	return o.withFile(op, name, mode, func(attr Attr) error {
		_, err := o.c.SetAttr(o.ctx, o.c.cred, attr.Inode, set)
		return err
	})
}

// Chmod sets the permission, set-id and sticky bits of a file, following symlinks.
func (o OS) Chmod(name string, mode fs.FileMode) error {
	return o.setAttr("chmod", name, followLast, SetAttr{Mode: new(posixPerm(mode))})
}

// Chown sets the owner and group of a file, following symlinks. An id of -1 stays as it is. If both
// are -1 nothing changes, whereas Linux would clear the set-id bits.
func (o OS) Chown(name string, uid, gid int) error {
	return o.setAttr("chown", name, followLast, setOwner(uid, gid))
}

// Lchown is Chown, but changes a symlink itself.
func (o OS) Lchown(name string, uid, gid int) error {
	return o.setAttr("lchown", name, followIfSlash(name), setOwner(uid, gid))
}

func setOwner(uid, gid int) SetAttr {
	id := func(id int) *uint32 {
		if uint32(id) == math.MaxUint32 {
			return nil
		}
		return new(uint32(id))
	}
	return SetAttr{UID: id(uid), GID: id(gid)}
}

// Chtimes sets the access and modification times of a file, following symlinks. A zero time stays
// as it is. The file must exist even if both are zero.
func (o OS) Chtimes(name string, atime, mtime time.Time) error {
	var set SetAttr
	if !atime.IsZero() {
		set.Atime = &TimeSet{Time: atime}
	}
	if !mtime.IsZero() {
		set.Mtime = &TimeSet{Time: mtime}
	}
	return o.setAttr("chtimes", name, followLast, set)
}

// Truncate sets the size of a file, following symlinks.
func (o OS) Truncate(name string, size int64) error {
	if size < 0 {
		return osError("truncate", name, proto.Invalid)
	}
	return o.withFile("truncate", name, followLast, func(attr Attr) error {
		// The master lets a session truncate whatever it has open for writing, or has only just closed.
		if attr.IsRegular() && !metacache.Permits(o.c.cred, &attr, posix.Write) {
			f, err := o.c.OpenInode(o.ctx, o.c.cred, attr.Inode, uint32(os.O_WRONLY))
			if err != nil {
				return err
			}
			defer f.Close()
		}
		_, err := o.c.SetAttr(o.ctx, o.c.cred, attr.Inode, SetAttr{Size: new(uint64(size))})
		return err
	})
}

// Mkdir creates a directory.
func (o OS) Mkdir(name string, perm fs.FileMode) error {
	return osError("mkdir", name, o.try(func() error {
		at, err := o.vacant(name, true)
		if err == nil {
			_, err = o.c.Mkdir(o.ctx, o.c.creator(), at.parent, at.name, posixPerm(perm))
		}
		return err
	}, name))
}

// MkdirAll creates a directory and its missing parents. An existing directory is not an error.
func (o OS) MkdirAll(name string, perm fs.FileMode) error {
	return osError("mkdir", name, o.try(func() error { return o.c.MkdirAll(o.ctx, name, posixPerm(perm)) }, name))
}

// Symlink creates newname as a symlink to oldname.
func (o OS) Symlink(oldname, newname string) error {
	return linkError("symlink", oldname, newname, o.try(func() error {
		at, err := o.vacant(newname, false)
		if err == nil {
			_, err = o.c.Symlink(o.ctx, o.c.cred, at.parent, at.name, oldname)
		}
		return err
	}, oldname, newname))
}

// Link creates newname as a hard link to oldname, which is not followed if it is a symlink.
func (o OS) Link(oldname, newname string) error {
	return linkError("link", oldname, newname, o.try(func() error {
		from, err := o.c.find(o.ctx, oldname, followIfSlash(oldname))
		if err != nil {
			return err
		}
		to, err := o.vacant(newname, false)
		if err == nil {
			_, err = o.c.Link(o.ctx, o.c.cred, from.attr.Inode, to.parent, to.name)
		}
		return err
	}, oldname, newname))
}

// Rename moves a file or directory atomically, and replaces newpath unless that is a directory.
func (o OS) Rename(oldpath, newpath string) error {
	return linkError("rename", oldpath, newpath, o.try(func() error { return o.rename(oldpath, newpath) }, oldpath, newpath))
}

// rename makes its checks in the order of os.Rename and then of rename(2).
func (o OS) rename(oldpath, newpath string) error {
	if to, err := o.c.find(o.ctx, newpath, followIfSlash(newpath)); err == nil && to.attr.IsDir() {
		from, err := o.c.find(o.ctx, oldpath, followIfSlash(oldpath))
		if err != nil {
			return err
		}
		if oldpath == newpath || from.attr.Inode != to.attr.Inode {
			return proto.Exists
		}
	}
	from, err := o.c.walkPath(o.ctx, oldpath, noFollow)
	if err != nil {
		return err
	}
	to, err := o.c.walkPath(o.ctx, newpath, noFollow)
	switch {
	case err != nil:
		return err
	case from.parent == 0 || to.parent == 0:
		return proto.Busy
	case !from.exists:
		return proto.NotFound
	case !from.attr.IsDir() && (from.slash || to.slash):
		return proto.NotDir
	}
	_, err = o.c.Rename(o.ctx, o.c.cred, from.parent, from.name, to.parent, to.name, 0)
	return err
}

// Remove removes a file or an empty directory.
func (o OS) Remove(name string) error {
	return osError("remove", name, o.try(func() error {
		at, err := o.c.find(o.ctx, name, noFollow)
		switch {
		case err != nil:
			return err
		case at.name == ".":
			return proto.Invalid
		case at.name == "..":
			return proto.NotEmpty
		}
		return o.c.removeAt(o.ctx, at)
	}, name))
}

// RemoveAll removes a path and everything below it. A missing or empty path is not an error.
//
// It is more careful than os.RemoveAll: it stops at the first error, and it removes nothing if the
// path is the root, ends in "..", or has a slash after a file or symlink.
func (o OS) RemoveAll(name string) error {
	err := o.try(func() error { return o.c.RemoveAll(o.ctx, name) }, name)
	if name == "" {
		return nil
	}
	return osError("RemoveAll", name, err)
}
