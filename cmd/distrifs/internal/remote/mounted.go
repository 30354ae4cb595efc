package remote

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/fileid"
	"github.com/distrifs/distrifs/proto"
)

// Use says what a command does with a path. It matters for a path inside a mount, whose symlinks
// and flags only the kernel can interpret.
type Use uint8

const (
	Inspect   Use = 0         // act on the entry itself, even if it is a symlink
	Follow    Use = 1 << iota // follow a symlink in the last component
	FollowDir                 // follow it if it leads to a directory
	Modify                    // refuse a read-only mount
)

// mount describes a DistriFS mount on this machine.
type mount struct {
	path        string // the mountpoint
	source      string // MASTERS[:/DIRECTORY]
	credentials string // its credentials option
	readOnly    bool
}

// anchor ties a local path to a cluster. The directory's identity counts, not its local path: the
// kernel's name for the working directory is stale once another client has renamed it.
type anchor struct {
	mount
	dir   fileid.ID
	guess string // the directory's probable path in the cluster
	rest  string // the path below the directory; may be empty
	err   error  // why the path cannot be used

	endsInSymlink bool
}

// InMount returns the cluster location of a local path, if the path is inside a DistriFS mount.
// Its Path is set by Connections.Open.
func InMount(l Location, use Use) (Location, bool) {
	name, endsInSymlink := l.Text, isLocalSymlink(l.Text)
	if link, err := os.Lstat(name); err == nil && link.Mode()&fs.ModeSymlink != 0 && use&(Follow|FollowDir) != 0 {
		if target, err := os.Stat(name); err == nil && (use&Follow != 0 || target.IsDir()) {
			if name, err = filepath.EvalSymlinks(name); err != nil {
				return l, false
			}
		}
	}
	dir, rest, info, err := splitAtDirectory(name)
	if info == nil {
		return l, false
	}
	m, ok := findMount(dir, info)
	if !ok {
		return l, false
	}
	if !strings.Contains(m.source, ":/") {
		m.source += ":/"
	}
	source := Parse(m.source, "")
	a := &anchor{mount: m, dir: fileid.Local(dir, info), rest: rest, err: err}
	a.endsInSymlink = endsInSymlink || name != l.Text
	a.guess = path.Join(source.Path, pathBelow(m.path, dir))
	switch link, err := os.Lstat(strings.TrimRight(name, "/")); {
	case use&Modify != 0 && m.readOnly:
		a.err = fmt.Errorf("%s: read-only file system", l)
	case err != nil:
	case link.Mode()&fs.ModeSymlink != 0 && rest != "" && use&Follow != 0:
		_, a.err = os.Stat(name) // dangling here, whatever its target means in the cluster
	case rest == "" && (link.Mode()&fs.ModeSymlink != 0 || !isEntry(name, link)):
		a.rest = "." // so that it can be neither removed nor renamed
	}
	l.Master, l.Path, l.anchor = source.Master, "", a
	return l, source.IsRemote()
}

// splitAtDirectory splits a path after the last directory that exists. The error is for a path
// that continues through a symlink that cannot be followed.
func splitAtDirectory(name string) (dir, rest string, info fs.FileInfo, err error) {
	if info, err := os.Lstat(name); err == nil && info.IsDir() {
		return name, "", info, nil
	}
	for dir = name; dir != "" && dir != "/"; {
		if dir != name || strings.HasSuffix(name, "/") {
			if link, linkErr := os.Lstat(strings.TrimRight(dir, "/")); linkErr == nil && link.Mode()&fs.ModeSymlink != 0 {
				_, err = os.Stat(dir)
			}
		}
		dir, _ = path.Split(strings.TrimRight(dir, "/"))
		if info, statErr := os.Stat(dir + "."); statErr == nil {
			return dir + ".", name[len(dir):], info, err
		}
	}
	return "", "", nil, nil
}

// isEntry reports whether a path names a directory by its entry in a parent on the same mount.
func isEntry(name string, info fs.FileInfo) bool {
	parent, err := os.Stat(Parent(name))
	base := path.Base(name)
	return base != "." && base != ".." && err == nil && parent.Sys().(*syscall.Stat_t).Dev == info.Sys().(*syscall.Stat_t).Dev
}

// pathBelow returns the path of dir below a mountpoint, or "" if that is not known.
func pathBelow(mountpoint, dir string) string {
	if cwd, err := os.Getwd(); err == nil && !path.IsAbs(dir) {
		dir = Join(cwd, dir)
	}
	dir, _ = filepath.EvalSymlinks(dir)
	if below, ok := strings.CutPrefix(dir+"/", Join(mountpoint, "")); ok {
		return below
	}
	return ""
}

// resolve returns the path in the cluster.
func (a *anchor) resolve(ctx context.Context, c *client.Client) (string, error) {
	dir := a.guess
	if !a.isAt(ctx, c, dir) {
		var err error
		if dir, err = directoryPath(ctx, c, a.dir.Inode()); proto.KindOf(err) == proto.Stale {
			return "", proto.E(proto.NotFound, "", "", "the directory has been removed; give its full path")
		} else if err != nil {
			return "", err
		}
		if !a.isAt(ctx, c, dir) {
			return "", proto.NotFound
		}
	}
	if a.rest == "" || a.rest == "." && dir == "/" {
		return dir, nil
	}
	return Join(dir, a.rest), nil
}

func (a *anchor) isAt(ctx context.Context, c *client.Client, name string) bool {
	attr, err := c.Lstat(ctx, name)
	return err == nil && fileid.Same(a.dir, fileid.Remote(c.Cluster(), attr.Inode, attr.Ctime))
}

// directoryPath finds a directory's path by searching each of its ancestors.
func directoryPath(ctx context.Context, c *client.Client, dir proto.InodeID) (string, error) {
	var names []string
	for cred := OwnCred(); dir != c.Root(); {
		parent, err := c.Lookup(ctx, cred, dir, "..")
		if err != nil {
			return "", err
		}
		name, err := entryName(ctx, c, cred, parent.Inode, dir)
		if err != nil {
			return "", err
		}
		names, dir = append(names, name), parent.Inode
	}
	slices.Reverse(names)
	return path.Join("/", c.Export().Path, strings.Join(names, "/")), nil
}

func entryName(ctx context.Context, c *client.Client, cred client.Cred, dir, child proto.InodeID) (string, error) {
	for cookie := uint64(0); ; {
		page, err := c.ReadDir(ctx, cred, dir, cookie, client.NoAttrs)
		if err != nil {
			return "", err
		}
		for _, entry := range page.Entries {
			if cookie = entry.Cookie; entry.Inode == child {
				return entry.Name, nil
			}
		}
		if page.End || len(page.Entries) == 0 {
			return "", proto.NotFound
		}
	}
}
