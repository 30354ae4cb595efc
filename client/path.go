package client

import (
	"cmp"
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

// WalkFunc is called by [Client.Walk] for every file, and for a directory before its entries. If
// the directory cannot be listed, it is called a second time with that error. Returning [SkipDir]
// skips a directory's entries, or the rest of a file's directory; any other error ends the walk.
type WalkFunc func(path string, attr Attr, err error) error

// SkipDir is returned by a [WalkFunc] to skip entries.
var SkipDir = fs.SkipDir

// Open opens a file for reading.
func (c *Client) Open(ctx context.Context, name string) (*File, error) {
	return c.OpenFile(ctx, name, unix.O_RDONLY, 0)
}

// Create creates or truncates a file and opens it for reading and writing. A new file has mode 0666
// before the umask.
func (c *Client) Create(ctx context.Context, name string) (*File, error) {
	return c.OpenFile(ctx, name, unix.O_RDWR|unix.O_CREAT|unix.O_TRUNC, 0o666)
}

// OpenFile opens a file with the flags of open(2), such as os.O_RDWR. A file that O_CREAT creates
// gets mode, before the umask. Directories cannot be opened: use [Client.List].
func (c *Client) OpenFile(ctx context.Context, name string, flags int, mode uint32) (f *File, err error) {
	how := openMode(flags)
	if c.passed != nil && flags&createNew == createNew { // the master refuses a name that exists
		how |= onlyParent
	}
	err = retryStale(func() error {
		at, err := c.resolve(ctx, name, how)
		if err != nil {
			return pathError("open", name, err)
		}
		if f, err = c.openResolved(ctx, name, at, flags, mode); proto.KindOf(err) == proto.Stale {
			c.passed.forgetAll()
		}
		return err
	})
	return f, err
}

const createNew = unix.O_CREAT | unix.O_EXCL

// openMode says whether open(2) follows a symlink in the last component.
func openMode(flags int) pathMode {
	if flags&createNew == createNew || flags&unix.O_NOFOLLOW != 0 {
		return noFollow
	}
	return followLast
}

func (c *Client) openResolved(ctx context.Context, name string, at resolved, flags int, mode uint32) (f *File, err error) {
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
	if err != nil {
		return nil, pathError("open", name, err)
	}
	f.path = name
	return f, nil
}

// Stat returns the attributes of a file, following symlinks. The empty path is the root.
func (c *Client) Stat(ctx context.Context, name string) (Attr, error) {
	return c.stat(ctx, "stat", name, followLast)
}

// Lstat is Stat, but describes a symlink at the end of the path unless a slash follows it.
func (c *Client) Lstat(ctx context.Context, name string) (Attr, error) {
	return c.stat(ctx, "stat", name, followIfSlash(name))
}

func (c *Client) stat(ctx context.Context, op, name string, mode pathMode) (attr Attr, err error) {
	err = c.withEntry(ctx, name, mode, func(at resolved) error {
		attr = at.attr
		return nil
	})
	return attr, pathError(op, name, err)
}

// List returns all entries of a directory with their attributes, sorted by name.
func (c *Client) List(ctx context.Context, name string) ([]DirEntry, error) {
	var entries []DirEntry
	err := c.withEntry(ctx, name, followLast, func(at resolved) (err error) {
		if !at.attr.IsDir() {
			return proto.NotDir
		}
		entries, err = c.listInode(ctx, at.attr.Inode)
		return err
	})
	return entries, pathError("list", name, err)
}

// listInode returns all entries, sorted by name. Each has its attributes.
func (c *Client) listInode(ctx context.Context, ino proto.InodeID) ([]DirEntry, error) {
	page, err := c.ReadDir(ctx, c.cred, ino, 0, AllAttrs)
	if err != nil {
		return nil, err
	}
	return listFrom(ctx, c, ino, page)
}

// listFrom is listInode for a caller that has the first page.
func listFrom(ctx context.Context, c *Client, ino proto.InodeID, page DirPage) (entries []DirEntry, err error) {
	for {
		if entries, err = c.appendWithAttrs(ctx, entries, ino, page.Entries); err != nil {
			return nil, err
		}
		if page.End || len(page.Entries) == 0 {
			break
		}
		if page, err = c.ReadDir(ctx, c.cred, ino, page.Entries[len(page.Entries)-1].Cookie, AllAttrs); err != nil {
			return nil, err
		}
	}
	slices.SortFunc(entries, func(a, b DirEntry) int { return strings.Compare(a.Name, b.Name) })
	return entries, nil
}

// appendWithAttrs appends entries after fetching their missing attributes. It drops entries that
// were deleted in the meantime.
func (c *Client) appendWithAttrs(ctx context.Context, to []DirEntry, dir proto.InodeID, page []DirEntry) ([]DirEntry, error) {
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

// MkdirAll creates a directory and its missing parents.
func (c *Client) MkdirAll(ctx context.Context, name string, mode uint32) error {
	if name == "" {
		return pathError("mkdir", name, proto.NotFound)
	}
	return retryStale(func() error { return c.mkdirAll(ctx, name, mode) })
}

func (c *Client) mkdirAll(ctx context.Context, name string, mode uint32) error {
	trimmed := strings.TrimRight(name, "/")
	at, err := c.resolve(ctx, trimmed, noFollow)
	if parent, _ := path.Split(trimmed); proto.KindOf(err) == proto.NotFound && parent != "" {
		if err := c.mkdirAll(ctx, parent, mode); err != nil {
			return err
		}
		if at, err = c.resolve(ctx, trimmed, noFollow); proto.KindOf(err) == proto.NotFound {
			err = proto.Stale // another client has removed the parent again
		}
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
			return c.mkdirAll(ctx, name, mode) // lost a race with another creator
		}
		if proto.KindOf(err) == proto.NotFound {
			err = proto.Stale // the parent has been removed, but not freed yet
		}
	}
	return pathError("mkdir", name, err)
}

// Remove removes a file or an empty directory.
func (c *Client) Remove(ctx context.Context, name string) error {
	if name == "" {
		return pathError("remove", name, proto.NotFound)
	}
	err := c.withEntry(ctx, name, noFollow, func(at resolved) error { return c.removeAt(ctx, at) })
	return pathError("remove", name, err)
}

func (c *Client) removeAt(ctx context.Context, at resolved) error {
	switch {
	case at.parent == 0:
		return proto.Busy
	case at.attr.IsDir():
		return c.Rmdir(ctx, c.cred, at.parent, at.name)
	}
	return c.Unlink(ctx, c.cred, at.parent, at.name)
}

// RemoveAll removes a path and everything below it. A missing or empty path is not an error.
// It removes nothing if the path ends in "." or ".." (Invalid) or is the root (Busy).
// Like os.RemoveAll, it continues after an entry that it may not remove, and returns the first error.
func (c *Client) RemoveAll(ctx context.Context, name string) error {
	switch last := path.Base(name); {
	case name == "":
		return nil
	case last == "." || last == "..":
		return proto.E(proto.Invalid, "remove", name, `refusing a path that ends in "." or ".."`)
	case last == "/":
		return proto.E(proto.Busy, "remove", name, "the root cannot be removed; remove its entries instead")
	}
	err := retryStale(func() error {
		at, err := c.find(ctx, name, noFollow)
		if err != nil {
			return pathError("remove", name, err)
		}
		if at.attr.IsDir() && !c.opts.NamesBehind { // each name would cost a round trip and a log sync
			if gone, err := c.removeAtMaster(ctx, name, at, false, nil); gone || wire.Transient(err) {
				return err
			}
		}
		return c.removeTree(ctx, name, at)
	})
	if proto.KindOf(err) == proto.NotFound {
		return nil
	}
	return err
}

// ensureRemoved is removeTree, and also succeeds if another client has removed the entry.
func (c *Client) ensureRemoved(ctx context.Context, name string, at resolved) error {
	err := c.removeTree(ctx, name, at)
	if kind := proto.KindOf(err); kind == proto.NotFound || kind == proto.Stale {
		return nil
	}
	return err
}

func (c *Client) removeTree(ctx context.Context, name string, at resolved) error {
	if ctx.Err() != nil {
		return pathError("remove", name, wire.Interrupted(ctx, "remove"))
	}
	for at.attr.IsDir() {
		entries, err := c.listInode(ctx, at.attr.Inode)
		if proto.KindOf(err) == proto.Access && c.removeAt(ctx, at) == nil {
			return nil // unreadable, but empty
		}
		if err != nil {
			return pathError("remove", name, err)
		}
		var refused error
		for _, entry := range entries {
			below := resolved{parent: at.attr.Inode, name: entry.Name, attr: Attr{Inode: entry.Inode, Mode: entry.Type}, exists: true}
			switch err := c.ensureRemoved(ctx, strings.TrimRight(name, "/")+"/"+entry.Name, below); proto.KindOf(err) {
			case proto.OK:
			case proto.Access, proto.NotPermitted, proto.Busy:
				refused = cmp.Or(refused, err)
			default:
				return err
			}
		}
		if refused != nil {
			return refused
		}
		err = c.removeAt(ctx, at)
		if proto.KindOf(err) == proto.NotEmpty && len(entries) > 0 {
			continue // entries were added concurrently
		}
		return pathError("remove", name, err)
	}
	return pathError("remove", name, c.removeAt(ctx, at))
}

// RenamePath moves a file or directory, replacing the destination, as rename(2) does.
func (c *Client) RenamePath(ctx context.Context, from, to string) error {
	return retryStale(func() error { return c.renamePath(ctx, from, to) })
}

func (c *Client) renamePath(ctx context.Context, from, to string) error {
	mode := noFollow
	if !c.cache.Enabled() && !strings.HasSuffix(to, "/") { // lookups would only repeat the master's checks
		mode = onlyParent
	}
	src, err := c.resolve(ctx, from, mode)
	if err == nil && !src.exists && (mode != onlyParent || src.slash) {
		err = proto.NotFound
	}
	if err != nil {
		return pathError("rename", from, err)
	}
	dst, err := c.resolve(ctx, to, mode)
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
	if mode == onlyParent && proto.KindOf(err) == proto.NotFound {
		return pathError("rename", from, err)
	}
	return pathError("rename", from+" to "+to, err)
}

// Walk visits a file tree in lexical order without following symlinks.
func (c *Client) Walk(ctx context.Context, name string, fn WalkFunc) error {
	attr, err := c.stat(ctx, "walk", name, followIfSlash(name))
	if err != nil {
		return err
	}
	if err := c.walk(ctx, name, attr, fn); !errors.Is(err, SkipDir) {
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
		err := c.walk(ctx, joinPath(name, entry.Name), *entry.Attr, fn)
		if errors.Is(err, SkipDir) && entry.Attr.IsDir() {
			continue
		}
		if err != nil {
			return err
		}
	}
	return nil
}
