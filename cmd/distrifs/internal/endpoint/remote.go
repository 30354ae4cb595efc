package endpoint

import (
	"cmp"
	"context"
	"os"
	"path"
	"syscall"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/internal/errpaths"
	"github.com/distrifs/distrifs/internal/fileid"
	"github.com/distrifs/distrifs/internal/tools/filecopy"
	"github.com/distrifs/distrifs/proto"
)

// Remote is the endpoint for a cluster.
type Remote struct {
	Client *client.Client
	Cred   client.Cred
}

func (p Remote) attr(ctx context.Context, name string, follow bool) (client.Attr, error) {
	if follow {
		return p.Client.Stat(ctx, name)
	}
	return p.Client.Lstat(ctx, name)
}

func (p Remote) Stat(ctx context.Context, name string, follow bool) (Info, error) {
	a, err := p.attr(ctx, name, follow)
	if err != nil {
		return Info{}, err
	}
	return p.info(&a), nil
}

func (p Remote) info(a *client.Attr) Info {
	return Info{
		Mode: a.Mode, UID: a.UID, GID: a.GID, Size: int64(a.Size), Atime: a.Atime, Mtime: a.Mtime,
		Links: uint64(a.Nlink), ID: fileid.Remote(p.Client.Cluster(), a.Inode, a.Ctime),
		Rdev: a.Rdev, Inode: InodeKey{cluster: p.Client.Cluster(), inode: uint64(a.Inode)}, plain: a.Plain,
		Writable: filecopy.MayWrite(p.Client, a),
	}
}

func (p Remote) List(ctx context.Context, name string) ([]Entry, error) {
	entries, err := p.Client.List(ctx, name)
	if err != nil {
		return nil, err
	}
	names := make([]Entry, len(entries))
	for i, entry := range entries {
		names[i] = Entry{entry.Name, new(p.info(entry.Attr))}
	}
	return names, nil
}

func (p Remote) ReadLink(ctx context.Context, name string) (string, error) {
	a, err := p.Client.Lstat(ctx, name)
	if err != nil {
		return "", err
	}
	target, err := p.Client.ReadLink(ctx, a.Inode)
	return target, errpaths.Name(name, err)
}

// parent returns the directory that contains name.
func (p Remote) parent(ctx context.Context, name string) (client.Attr, error) {
	return p.Client.Stat(ctx, remote.Parent(name))
}

func (p Remote) Symlink(ctx context.Context, target, name string) error {
	dir, err := p.parent(ctx, name)
	if err != nil {
		return err
	}
	_, err = p.Client.Symlink(ctx, p.Cred, dir.Inode, path.Base(name), target)
	return errpaths.Name(name, err)
}

func (p Remote) Mkdir(ctx context.Context, name string, mode uint32) error {
	dir, err := p.parent(ctx, name)
	if err != nil {
		return err
	}
	_, err = p.Client.Mkdir(ctx, p.Cred, dir.Inode, path.Base(name), mode)
	if proto.KindOf(err) == proto.Exists {
		return proto.E(proto.Exists, "mkdir", name, "")
	}
	return errpaths.Name(name, err)
}

func (p Remote) Remove(ctx context.Context, name string) error { return p.Client.Remove(ctx, name) }

func (p Remote) Rename(ctx context.Context, from, to string) error {
	return p.Client.RenamePath(ctx, from, to)
}

func (p Remote) Chmod(ctx context.Context, name string, mode uint32) error {
	a, err := p.Client.Stat(ctx, name)
	if err != nil {
		return err
	}
	_, err = p.Client.SetAttr(ctx, p.Cred, a.Inode, client.SetAttr{Mode: &mode})
	return errpaths.Name(name, err)
}

func (p Remote) Link(ctx context.Context, existing, name string) error {
	a, err := p.Client.Lstat(ctx, existing)
	if err != nil {
		return err
	}
	dir, err := p.parent(ctx, name)
	if err != nil {
		return err
	}
	_, err = p.Client.Link(ctx, p.Cred, a.Inode, dir.Inode, path.Base(name))
	return pathError("link", name, err)
}

func (p Remote) Mknod(ctx context.Context, name string, i Info) error {
	dir, err := p.parent(ctx, name)
	if err != nil {
		return err
	}
	_, err = p.Client.Mknod(ctx, p.Cred, dir.Inode, path.Base(name), i.Mode&^ownerBoundBits, i.Rdev)
	return pathError("create", name, err)
}

// Open opens a file for reading, and returns its present attributes. The caller closes it.
func (p Remote) Open(ctx context.Context, name string, follow bool) (File, Info, error) {
	flags := os.O_RDONLY
	if !follow {
		flags |= syscall.O_NOFOLLOW
	}
	f, err := p.Client.OpenFile(ctx, name, flags, 0)
	if err != nil {
		return File{}, Info{}, err
	}
	return File{Path: name, Open: f}, p.info(new(f.Attr())), nil
}

func (p Remote) Create(ctx context.Context, name string, mode uint32) (File, error) {
	f, err := p.Client.OpenFile(ctx, name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	return File{Path: name, Open: f}, err
}

func (p Remote) TryOpen(ctx context.Context, name string, flags int) error {
	f, err := p.Client.OpenFile(ctx, name, flags, 0)
	if err != nil {
		return err
	}
	return f.Close()
}

func (p Remote) Xattrs(ctx context.Context, name string, i Info, onlyACLs bool) (attrs []Xattr, err error) {
	if i.plain {
		return nil, nil
	}
	ino := proto.InodeID(i.Inode.inode)
	keys, err := p.Client.ListXattr(ctx, p.Cred, ino)
	if err != nil {
		return nil, unlessRefused(pathError("list attributes of", name, err))
	}
	for _, key := range keys {
		if onlyACLs && !(Xattr{name: key}).isACL() {
			continue
		}
		if value, err := p.Client.GetXattr(ctx, p.Cred, ino, key); err == nil {
			attrs = append(attrs, Xattr{key, value})
		} else if unlessRefused(err) != nil {
			return nil, pathError("get attribute of", name, err)
		}
	}
	return attrs, nil
}

func (p Remote) Preserve(ctx context.Context, f File, i Info, attrs []Xattr) (err error) {
	name, a := f.Path, client.Attr{}
	if f.Open != nil && !f.changed {
		a = f.Open.Attr()
	} else if a, err = p.attr(ctx, name, !i.IsLink()); err != nil {
		return err
	}
	if a.UID != i.UID || a.GID != i.GID {
		_, err := p.Client.SetAttr(ctx, p.Cred, a.Inode, client.SetAttr{UID: &i.UID, GID: &i.GID})
		if remote.IsNotPermitted(err) {
			i.Mode &^= ownerBoundBits
			_, err = p.Client.SetAttr(ctx, p.Cred, a.Inode, client.SetAttr{GID: &i.GID})
		}
		if err != nil && !remote.IsNotPermitted(err) {
			return errpaths.Name(name, err)
		}
	}
	if len(attrs) > 0 && !i.IsLink() && a.Mode&0o200 == 0 {
		if err := p.Chmod(ctx, name, a.Mode&0o777|0o200); err != nil {
			return err
		}
	}
	failed := setXattrs(name, &i, attrs, func(x Xattr) error { return p.Client.SetXattr(ctx, p.Cred, a.Inode, x.name, x.value, 0) })
	set := client.SetAttr{Atime: &client.TimeSet{Time: i.Atime}, Mtime: &client.TimeSet{Time: i.Mtime}}
	if perm := i.Perm(); !i.IsLink() {
		set.Mode = &perm
	}
	_, err = p.Client.SetAttr(ctx, p.Cred, a.Inode, set)
	return cmp.Or(errpaths.Name(name, err), failed)
}
