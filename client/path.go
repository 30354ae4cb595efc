package client

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

// WalkFunc is called by Walk for every file, a directory before its entries. An
// error of SkipDir leaves the entries of a directory out, or those behind a file
// in its directory; any other ends the walk. err tells that a directory could not
// be listed.
type WalkFunc func(path string, attr Attr, err error) error

// SkipDir is what a WalkFunc answers to leave entries out.
var SkipDir = fs.SkipDir

// Open opens a file for reading.
func (c *Client) Open(ctx context.Context, name string) (*File, error) {
	return c.OpenFile(ctx, name, unix.O_RDONLY, 0)
}

// Create makes or truncates a file and opens it for reading and writing, mode 0666 less the umask.
func (c *Client) Create(ctx context.Context, name string) (*File, error) {
	return c.OpenFile(ctx, name, unix.O_RDWR|unix.O_CREAT|unix.O_TRUNC, 0o666)
}

// OpenFile opens a file with flags of open(2); mode is for O_CREAT.
func (c *Client) OpenFile(ctx context.Context, name string, flags int, mode uint32) (*File, error) {
	at, err := c.resolve(ctx, name, flags&createNew != createNew && flags&unix.O_NOFOLLOW == 0)
	if err != nil {
		return nil, pathError("open", name, err)
	}
	return c.openResolved(ctx, name, at, flags, mode)
}

const createNew = unix.O_CREAT | unix.O_EXCL

func (c *Client) openResolved(ctx context.Context, name string, at place, flags int, mode uint32) (f *File, err error) {
	switch {
	case name == "" || !at.exists && flags&unix.O_CREAT == 0:
		err = proto.NotFound
	case at.slash:
		err = proto.IsDir
	case at.exists && flags&createNew == createNew:
		err = proto.Exists
	case flags&unix.O_DIRECTORY != 0 && !at.attr.IsDir():
		err = proto.NotDir
	case at.exists && at.attr.IsDir():
		err = proto.IsDir
	case at.exists && at.attr.IsSymlink():
		err = proto.Loop
	}
	if err == nil {
		if at.exists {
			f, err = c.OpenInode(ctx, c.cred, at.attr.Inode, uint32(flags))
		} else {
			f, err = c.CreateInode(ctx, c.creator(), at.parent, at.name, mode, uint32(flags))
		}
	}
	return f, pathError("open", name, err)
}

// Stat follows symlinks.
func (c *Client) Stat(ctx context.Context, name string) (Attr, error) {
	at, err := c.find(ctx, "stat", name, true)
	return at.attr, err
}

// Lstat does not follow a symlink at the end of the path, unless a slash follows it.
func (c *Client) Lstat(ctx context.Context, name string) (Attr, error) {
	at, err := c.find(ctx, "stat", name, strings.HasSuffix(name, "/"))
	return at.attr, err
}

// List returns all entries of a directory with their attributes, by name.
func (c *Client) List(ctx context.Context, name string) ([]DirEntry, error) {
	at, err := c.find(ctx, "list", name, true)
	if err != nil {
		return nil, err
	}
	if !at.attr.IsDir() {
		return nil, proto.E(proto.NotDir, "list", name, "")
	}
	entries, err := c.listInode(ctx, at.attr.Inode)
	return entries, pathError("list", name, err)
}

func (c *Client) listInode(ctx context.Context, ino proto.InodeID) ([]DirEntry, error) {
	var entries []DirEntry
	cookie := uint64(0)
	for {
		page, err := c.ReadDir(ctx, c.cred, ino, cookie, AllAttrs)
		if err != nil {
			return nil, err
		}
		if entries, err = c.appendWhole(ctx, entries, ino, page.Entries); err != nil {
			return nil, err
		}
		if page.End || len(page.Entries) == 0 {
			break
		}
		cookie = page.Entries[len(page.Entries)-1].Cookie
	}
	slices.SortFunc(entries, func(a, b DirEntry) int { return strings.Compare(a.Name, b.Name) })
	return entries, nil
}

// appendWhole takes entries over with their attributes, whoever has them; but for those that are gone meanwhile.
func (c *Client) appendWhole(ctx context.Context, to []DirEntry, dir proto.InodeID, page []DirEntry) ([]DirEntry, error) {
	if err := c.AttrsOf(ctx, dir, page); err != nil {
		return nil, err
	}
	for _, e := range page {
		if e.Attr == nil {
			attr, err := c.GetAttr(ctx, e.Inode)
			if proto.KindOf(err) == proto.Stale {
				continue
			}
			if err != nil {
				return nil, err
			}
			e.Attr = &attr
		}
		to = append(to, e)
	}
	return to, nil
}

// MkdirAll makes a directory and its missing parents.
func (c *Client) MkdirAll(ctx context.Context, name string, mode uint32) error {
	if name == "" {
		return pathError("mkdir", name, proto.NotFound)
	}
	trimmed := strings.TrimRight(name, "/")
	at, err := c.resolve(ctx, trimmed, false)
	if parent, _ := path.Split(trimmed); proto.KindOf(err) == proto.NotFound && parent != "" {
		if err := c.MkdirAll(ctx, parent, mode); err != nil {
			return err
		}
		at, err = c.resolve(ctx, trimmed, false)
	}
	switch {
	case err != nil || at.attr.IsDir():
	case at.exists: // a symlink to a directory will do, but nothing is made through a dangling one
		if _, err = c.Stat(ctx, trimmed+"/"); proto.KindOf(err) == proto.NotFound {
			err = proto.Exists
		}
	default:
		_, err = c.Mkdir(ctx, c.creator(), at.parent, at.name, mode)
		if proto.KindOf(err) == proto.Exists {
			return c.MkdirAll(ctx, name, mode) // somebody else was faster
		}
	}
	return pathError("mkdir", name, err)
}

// Remove removes a file or an empty directory.
func (c *Client) Remove(ctx context.Context, name string) error {
	if name == "" {
		return pathError("remove", name, proto.NotFound)
	}
	at, err := c.find(ctx, "remove", name, false)
	if err != nil {
		return err
	}
	return pathError("remove", name, c.removeAt(ctx, at))
}

func (c *Client) removeAt(ctx context.Context, at place) error {
	switch {
	case at.parent == 0:
		return proto.Busy
	case at.attr.IsDir():
		return c.Rmdir(ctx, c.cred, at.parent, at.name)
	}
	return c.Unlink(ctx, c.cred, at.parent, at.name)
}

// RemoveAll removes a path and all below it; what is not there is no error, nor is the empty path.
// It removes nothing if the path ends in "." or ".." (Invalid) or is the root (Busy).
func (c *Client) RemoveAll(ctx context.Context, name string) error {
	switch last := path.Base(name); {
	case name == "":
		return nil
	case last == "." || last == "..":
		return proto.E(proto.Invalid, "remove", name, `refusing a path that ends in "." or ".."`)
	case last == "/":
		return proto.E(proto.Busy, "remove", name, "the root cannot be removed: name what is in it")
	}
	at, err := c.resolve(ctx, name, false)
	if proto.KindOf(err) == proto.NotFound || err == nil && !at.exists {
		return nil
	}
	if err == nil {
		err = c.removeTree(ctx, at)
	}
	return pathError("remove", name, err)
}

func (c *Client) removeTree(ctx context.Context, at place) error {
	if ctx.Err() != nil {
		return wire.Interrupted(ctx, "remove")
	}
	for at.attr.IsDir() {
		entries, err := c.listInode(ctx, at.attr.Inode)
		if proto.KindOf(err) == proto.Access && c.removeAt(ctx, at) == nil {
			return nil // unreadable, but empty
		}
		if err != nil {
			return err
		}
		for _, entry := range entries {
			below := place{parent: at.attr.Inode, name: entry.Name, attr: Attr{Inode: entry.Inode, Mode: entry.Type}, exists: true}
			if err := c.removeTree(ctx, below); err != nil && proto.KindOf(err) != proto.NotFound {
				return err
			}
		}
		err = c.removeAt(ctx, at)
		if proto.KindOf(err) == proto.NotEmpty && len(entries) > 0 {
			continue // somebody else made more
		}
		return err
	}
	return c.removeAt(ctx, at)
}

// RenamePath moves a file or directory, replacing what has the new name.
func (c *Client) RenamePath(ctx context.Context, from, to string) error {
	src, err := c.find(ctx, "rename", from, false)
	if err != nil {
		return err
	}
	dst, err := c.resolve(ctx, to, false)
	switch {
	case err != nil:
	case from == "" || to == "":
		err = proto.NotFound
	case src.parent == 0 || dst.parent == 0:
		err = proto.Busy
	case dst.slash && !src.attr.IsDir():
		err = proto.NotDir
	}
	if err != nil {
		return pathError("rename", to, err)
	}
	_, err = c.Rename(ctx, c.cred, src.parent, src.name, dst.parent, dst.name, 0)
	return pathError("rename", from+" to "+to, err)
}

// Walk visits a file tree in order of names without following symlinks.
func (c *Client) Walk(ctx context.Context, name string, fn WalkFunc) error {
	at, err := c.find(ctx, "walk", name, strings.HasSuffix(name, "/"))
	if err != nil {
		return err
	}
	if err := c.walk(ctx, name, at.attr, fn); !errors.Is(err, SkipDir) {
		return err
	}
	return nil
}

func (c *Client) walk(ctx context.Context, name string, attr Attr, fn WalkFunc) error {
	if err := fn(name, attr, nil); err != nil || !attr.IsDir() {
		return err
	}
	entries, err := c.listInode(ctx, attr.Inode)
	if err != nil {
		return fn(name, attr, pathError("list", name, err))
	}
	for _, entry := range entries {
		below := Attr{Inode: entry.Inode, Mode: entry.Type}
		if entry.Attr != nil {
			below = *entry.Attr
		}
		err := c.walk(ctx, joinPath(name, entry.Name), below, fn)
		if errors.Is(err, SkipDir) && below.IsDir() {
			continue
		}
		if err != nil {
			return err
		}
	}
	return nil
}
