package client

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/proto"
)

// maxSymlinks is the number of symlinks that one path may pass through, as in Linux.
const maxSymlinks = 40

func clean(name string) string { return path.Clean("/" + name) }

// components splits a path into its non-empty components.
func components(name string) []string {
	return slices.DeleteFunc(strings.Split(name, "/"), func(s string) bool { return s == "" })
}

// joinPath is path.Join, except that it keeps "..", which may follow a symlink.
func joinPath(dir, name string) string {
	if slices.Contains(components(dir), "..") {
		return strings.TrimRight(dir, "/") + "/" + name
	}
	return path.Join(dir, name)
}

// resolved is the directory entry that a path leads to.
type resolved struct {
	parent proto.InodeID // 0 if the path ends in "." or "..", or is the root
	name   string        // the last component; empty for the root
	attr   Attr          // valid if exists
	exists bool
	slash  bool   // the path ends in a slash, so it can only name a directory
	path   string // below the client's root, without symlinks or dots; only with withPath
}

// entered is a directory on the way from the client's root.
type entered struct {
	inode proto.InodeID
	name  string
}

// pathIn returns the path of a name in the last of dirs, if the mode asks for it.
func (mode pathMode) pathIn(dirs []entered, name string) (joined string) {
	if mode&withPath == 0 {
		return ""
	}
	for _, dir := range dirs {
		joined += dir.name + "/"
	}
	return clean(joined + name)
}

// slashAfterFile reports whether a slash follows something other than a directory.
func (r *resolved) slashAfterFile() bool { return r.slash && r.exists && !r.attr.IsDir() }

// pathMode says how the last component of a path is treated.
type pathMode int

const (
	noFollow    pathMode = 0
	followLast  pathMode = 1 // follow a symlink
	refuseSlash pathMode = 2 // fail with IsDir if a slash follows, as O_CREAT does
	withPath    pathMode = 4 // fill in resolved.path if the entry exists
	onlyParent  pathMode = 8 // do not look up a plain name, so that it seems not to exist
)

// followIfSlash is the mode of lstat(2): a trailing slash asks for what a symlink points to.
func followIfSlash(name string) pathMode {
	if strings.HasSuffix(name, "/") {
		return followLast
	}
	return noFollow
}

// walkPath follows a path from the client's root as Linux does: ".." leads to the parent of the
// directory reached, not to the previous component. The last component need not exist.
// It starts again if another client removes a directory on the way.
func (c *Client) walkPath(ctx context.Context, name string, mode pathMode) (at resolved, err error) {
	err = retryStale(func() (err error) {
		if at, err = c.walkFromRoot(ctx, name, mode); proto.KindOf(err) == proto.Stale {
			c.passed.forgetAll()
		}
		return err
	})
	return at, err
}

func (c *Client) walkFromRoot(ctx context.Context, name string, mode pathMode) (resolved, error) {
	parts, dirs := components(name), []entered{{inode: c.Root()}}
	at, links := resolved{slash: strings.HasSuffix(name, "/")}, 0
	depth := 0 // see descend
	for len(parts) > 0 {
		at.name, parts = parts[0], parts[1:]
		if depth < len(c.above) {
			var err error
			if depth, err = c.descend(depth, at.name); err != nil {
				return resolved{}, err
			}
			continue
		}
		dir, last := dirs[len(dirs)-1].inode, len(parts) == 0
		if at.name == "." || at.name == ".." {
			if err := c.checkSearch(ctx, dir); err != nil {
				return resolved{}, err
			}
			if at.name == ".." && len(dirs) > 1 {
				dirs = dirs[:len(dirs)-1]
			} else if at.name == ".." {
				depth = max(depth-1, 0)
			}
			continue
		}
		lookup := c.Find
		if last {
			if at.slash && mode&refuseSlash != 0 {
				return resolved{}, cmp.Or(c.checkSearch(ctx, dir), error(proto.IsDir))
			}
			if mode&onlyParent != 0 && !at.slash {
				at.parent = dir
				return at, nil
			}
			lookup = c.Lookup
		} else if ino, ok := c.passed.find(dir, at.name); ok {
			dirs = append(dirs, entered{ino, at.name})
			continue
		}
		serial := c.passed.begin(dir, at.name)
		attr, err := lookup(ctx, c.cred, dir, at.name)
		c.passed.found(serial, dir, at.name, &attr)
		switch {
		case last && proto.KindOf(err) == proto.NotFound:
			at.parent = dir
			return at, nil
		case err != nil:
			return resolved{}, err
		case attr.IsSymlink() && (!last || mode&followLast != 0):
			if links++; links > maxSymlinks {
				return resolved{}, proto.Loop
			}
			target, err := c.ReadLink(ctx, attr.Inode)
			if err != nil {
				return resolved{}, err
			}
			if strings.HasPrefix(target, "/") {
				dirs, depth = dirs[:1], 0
			}
			at = resolved{slash: at.slash || last && strings.HasSuffix(target, "/")}
			parts = append(components(target), parts...)
		case last:
			at.parent, at.attr, at.exists, at.path = dir, attr, true, mode.pathIn(dirs, at.name)
			return at, nil
		case !attr.IsDir():
			return resolved{}, proto.NotDir
		default:
			dirs = append(dirs, entered{attr.Inode, at.name})
		}
	}
	if depth < len(c.above) {
		return resolved{}, c.outsideExport()
	}
	attr, err := c.GetAttr(ctx, dirs[len(dirs)-1].inode)
	return resolved{name: at.name, attr: attr, exists: err == nil, path: mode.pathIn(dirs, "")}, err
}

// checkSearch checks search permission for a component that needs no lookup. It looks up "..",
// which exists in every directory and is never cached.
func (c *Client) checkSearch(ctx context.Context, dir proto.InodeID) error {
	if c.cred.UID == 0 {
		return nil
	}
	if _, err := c.Find(ctx, c.cred, dir, ".."); proto.KindOf(err) != proto.NotFound {
		return err
	}
	return nil
}

// resolve is walkPath for calls that refuse a slash after anything but a directory.
func (c *Client) resolve(ctx context.Context, name string, mode pathMode) (resolved, error) {
	at, err := c.walkPath(ctx, name, mode)
	if at.slashAfterFile() {
		return resolved{}, proto.NotDir
	}
	return at, err
}

// find is resolve for a path that must exist.
func (c *Client) find(ctx context.Context, name string, mode pathMode) (resolved, error) {
	at, err := c.resolve(ctx, name, mode)
	if err == nil && !at.exists {
		err = proto.NotFound
	}
	return at, err
}

// staleRetries bounds the attempts of retryStale.
const staleRetries = 16

// retryStale repeats an operation on paths if another client removes one of their inodes between
// the lookup and its use.
func retryStale(op func() error) (err error) {
	for range staleRetries {
		if err = op(); proto.KindOf(err) != proto.Stale {
			break
		}
	}
	return err
}

// withEntry runs fn on the existing entry that a path leads to, under retryStale.
func (c *Client) withEntry(ctx context.Context, name string, mode pathMode, fn func(resolved) error) error {
	return retryStale(func() error {
		at, err := c.find(ctx, name, mode)
		if err != nil {
			return err
		}
		return fn(at)
	})
}

// pathError restates an error in terms of a path. Ordinary results such as NotFound drop their
// cause, which names inodes; cluster failures and use after Close keep it.
func pathError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	wrapped := &proto.Error{Kind: proto.KindOf(err), Op: op, Subject: name}
	if wrapped.Kind > proto.Stale {
		wrapped.Err = err
	} else if e, ok := errors.AsType[*proto.Error](err); ok {
		wrapped.Detail = e.Detail
	}
	if wrapped.Err == nil && errors.Is(err, fs.ErrClosed) {
		wrapped.Err = fs.ErrClosed
	}
	return wrapped
}
