//go:build linux

package disk

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Pin ties the names under dir to the directory that dir leads to now. A server locks and checks
// its directory once; without the pin, a disk mounted over it later would receive the writes of a
// process that never read it. The result accepts only names under dir, until it is released.
//
// Only OS has mounts, so any other FS is returned unchanged.
func Pin(fsys FS, dir string) (pinned FS, release io.Closer, err error) {
	if fsys != OS {
		return fsys, io.NopCloser(nil), nil
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, nil, err
	}
	file, err := root.Open(".")
	if err != nil {
		return nil, nil, errors.Join(err, root.Close())
	}
	p := &pinnedFS{path: filepath.Clean(dir), root: root, dir: osFile{File: file}}
	return p, p, nil
}

// Displaced reports whether the path given to Pin no longer leads to the pinned directory.
func Displaced(fsys FS) bool {
	p, ok := fsys.(*pinnedFS)
	if !ok {
		return false
	}
	now, err := os.Stat(p.path)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	pinned, err := p.dir.Stat()
	return err == nil && !os.SameFile(now, pinned)
}

// pinnedFS resolves names from a directory descriptor. Frequent calls bypass os.Root, which opens
// every path component separately.
type pinnedFS struct {
	path string
	root *os.Root
	dir  osFile
}

func (p *pinnedFS) Close() error { return errors.Join(p.dir.Close(), p.root.Close()) }

// at runs call with the directory's descriptor and with name made relative to it.
func (p *pinnedFS) at(op, name string, call func(dir int, relative string) error) error {
	relative, err := filepath.Rel(p.path, name)
	if err != nil || !filepath.IsLocal(relative) {
		return pathError(op, name, unix.EXDEV)
	}
	err = p.dir.control(op, func(dir int) error { return call(dir, relative) })
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return pathError(op, name, errno)
	}
	return err
}

func (p *pinnedFS) open(name string, flag int, perm fs.FileMode) (f *os.File, err error) {
	err = p.at("open", name, func(dir int, relative string) error {
		fd, err := openat(dir, relative, flag, perm)
		if err == nil {
			f = os.NewFile(uintptr(fd), name)
		}
		return err
	})
	return f, err
}

func (p *pinnedFS) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	f, err := p.open(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return openedWith(f, flag), nil
}

func (p *pinnedFS) Mkdir(name string, perm fs.FileMode) error {
	return p.at("mkdir", name, func(_ int, relative string) error { return p.root.Mkdir(relative, perm) })
}

func (p *pinnedFS) MkdirAll(name string, perm fs.FileMode) error {
	return p.at("mkdir", name, func(_ int, relative string) error { return p.root.MkdirAll(relative, perm) })
}

func (p *pinnedFS) Remove(name string) error {
	return p.at("remove", name, func(dir int, relative string) error {
		if err := unix.Unlinkat(dir, relative, 0); err != unix.EISDIR {
			return err
		}
		return unix.Unlinkat(dir, relative, unix.AT_REMOVEDIR)
	})
}

func (p *pinnedFS) Rename(from, to string) error {
	return p.at("rename", from, func(_ int, old string) error {
		return p.at("rename", to, func(dir int, relative string) error { return unix.Renameat(dir, old, dir, relative) })
	})
}

func (p *pinnedFS) ReadDir(name string) ([]fs.DirEntry, error) {
	f, err := p.open(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	entries, err := f.ReadDir(-1)
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	return entries, err
}

func (p *pinnedFS) readNames(name string) ([]string, error) {
	f, err := p.open(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Readdirnames(-1)
}

func (p *pinnedFS) Stat(name string) (info fs.FileInfo, err error) {
	err = p.at("stat", name, func(_ int, relative string) (err error) {
		info, err = p.root.Stat(relative)
		return err
	})
	return info, err
}

func (p *pinnedFS) SyncDir(dir string) error { return syncDir(p.open, dir) }

func (p *pinnedFS) Lock(name string) (io.Closer, error) { return lock(p.open, name) }

func (p *pinnedFS) statfs(dir string) (st unix.Statfs_t, err error) {
	err = p.at("statfs", dir, func(fd int, _ string) error { return unix.Fstatfs(fd, &st) })
	return st, err
}

func (p *pinnedFS) Usage(dir string) (total, free uint64, err error) {
	st, err := p.statfs(dir)
	return st.Blocks * uint64(st.Bsize), st.Bavail * uint64(st.Bsize), err
}

// MakePrivate removes the permissions of group and others from a name in a pinned directory. It
// does nothing on a simulated FS, which has no other users.
func MakePrivate(fsys FS, name string) error {
	p, ok := fsys.(*pinnedFS)
	if !ok {
		return nil
	}
	return p.at("chmod", name, func(_ int, relative string) error {
		info, err := p.root.Stat(relative)
		if err != nil || info.Mode()&0o077 == 0 {
			return err
		}
		return p.root.Chmod(relative, info.Mode()&^0o077)
	})
}
