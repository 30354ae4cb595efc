package client

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"strings"
	"time"

	"github.com/distrifs/distrifs/internal/posix"
)

// FS returns the client's tree as an io/fs file system. It is c.OS(ctx).DirFS("/").
func (c *Client) FS(ctx context.Context) fs.FS { return c.OS(ctx).DirFS("/") }

// DirFS returns the tree at dir as a file system that implements fs.StatFS, fs.ReadDirFS,
// fs.ReadFileFS, fs.ReadLinkFS and fs.SubFS. Its files are *[OSFile] values, so they can seek, as
// http.FileServerFS requires.
//
// As with os.DirFS, a symlink may lead out of dir. [Options.Subfolder] confines symlinks too.
func (o OS) DirFS(dir string) fs.FS { return dirFS{o, dir} }

type dirFS struct {
	os  OS
	dir string
}

var _ interface {
	fs.StatFS
	fs.ReadDirFS
	fs.ReadFileFS
	fs.ReadLinkFS
	fs.SubFS
} = dirFS{}

// inDirFS calls fn with the full path of name, and reports an error under the name as given.
func inDirFS[T any](d dirFS, op, name string, fn func(string) (T, error)) (result T, err error) {
	if d.dir == "" || !fs.ValidPath(name) {
		return result, &fs.PathError{Op: op, Path: name, Err: fs.ErrInvalid}
	}
	result, err = fn(strings.TrimSuffix(d.dir, "/") + "/" + name)
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		e.Path = name
	}
	return result, err
}

func (d dirFS) Open(name string) (fs.File, error) {
	f, err := inDirFS(d, "open", name, d.os.Open)
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (d dirFS) Stat(name string) (fs.FileInfo, error)  { return inDirFS(d, "stat", name, d.os.Stat) }
func (d dirFS) Lstat(name string) (fs.FileInfo, error) { return inDirFS(d, "lstat", name, d.os.Lstat) }

func (d dirFS) ReadDir(name string) ([]fs.DirEntry, error) {
	return inDirFS(d, "readdir", name, d.os.ReadDir)
}

func (d dirFS) ReadFile(name string) ([]byte, error) {
	return inDirFS(d, "readfile", name, d.os.ReadFile)
}

func (d dirFS) ReadLink(name string) (string, error) {
	return inDirFS(d, "readlink", name, d.os.Readlink)
}

func (d dirFS) Sub(name string) (fs.FS, error) {
	return inDirFS(d, "sub", name, func(dir string) (fs.FS, error) { return d.os.DirFS(dir), nil })
}

type fileInfo struct {
	name string
	attr Attr
}

func newFileInfo(name string, attr Attr) fs.FileInfo { return &fileInfo{path.Base(name), attr} }

func (i *fileInfo) Name() string       { return i.name }
func (i *fileInfo) Size() int64        { return int64(i.attr.Size) }
func (i *fileInfo) Mode() fs.FileMode  { return fileMode(i.attr.Mode) }
func (i *fileInfo) ModTime() time.Time { return i.attr.Mtime }
func (i *fileInfo) IsDir() bool        { return i.attr.IsDir() }
func (i *fileInfo) Sys() any           { return &i.attr }
func (i *fileInfo) String() string     { return fs.FormatFileInfo(i) }

type fsDirEntry struct {
	os    OS
	dir   string
	entry DirEntry
}

func (e *fsDirEntry) Name() string      { return e.entry.Name }
func (e *fsDirEntry) IsDir() bool       { return e.Type().IsDir() }
func (e *fsDirEntry) Type() fs.FileMode { return fileMode(e.entry.Type) }
func (e *fsDirEntry) String() string    { return fs.FormatDirEntry(e) }

// Info returns the attributes from the listing. They are missing if another client holds an
// exclusive lease on the file, and only then does Info have to recall it.
func (e *fsDirEntry) Info() (fs.FileInfo, error) {
	if e.entry.Attr != nil {
		return newFileInfo(e.entry.Name, *e.entry.Attr), nil
	}
	return e.os.Lstat(e.dir + "/" + e.entry.Name)
}

// specialFile covers the types that only a kernel can open.
const specialFile = fs.ModeNamedPipe | fs.ModeSocket | fs.ModeDevice

var (
	fileTypes = map[uint32]fs.FileMode{
		posix.TypeDir:     fs.ModeDir,
		posix.TypeSymlink: fs.ModeSymlink,
		posix.TypeFIFO:    fs.ModeNamedPipe,
		posix.TypeSocket:  fs.ModeSocket,
		posix.TypeBlock:   fs.ModeDevice,
		posix.TypeChar:    fs.ModeDevice | fs.ModeCharDevice,
	}
	specialBits = [...]struct {
		posix uint32
		mode  fs.FileMode
	}{{posix.SetUID, fs.ModeSetuid}, {posix.SetGID, fs.ModeSetgid}, {posix.Sticky, fs.ModeSticky}}
)

// fileMode converts an st_mode.
func fileMode(bits uint32) fs.FileMode {
	mode := fileTypes[bits&posix.TypeMask] | fs.FileMode(bits).Perm()
	for _, b := range specialBits {
		if bits&b.posix != 0 {
			mode |= b.mode
		}
	}
	return mode
}

// posixPerm returns the permission, set-id and sticky bits of mode as in st_mode.
func posixPerm(mode fs.FileMode) uint32 {
	bits := uint32(mode.Perm())
	for _, b := range specialBits {
		if mode&b.mode != 0 {
			bits |= b.posix
		}
	}
	return bits
}
