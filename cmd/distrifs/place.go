package main

import (
	"bytes"
	"cmp"
	"context"
	"io/fs"
	"os"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/fileid"
	"github.com/distrifs/distrifs/proto"
	"golang.org/x/sys/unix"
)

// info is what cp wants to know of a file, wherever it is.
type info struct {
	mode         uint32 // type and permission bits, as st_mode
	uid, gid     uint32
	size         int64 // bytes
	atime, mtime time.Time
	links        uint64
	rdev         uint32
	id           fileid.ID
	inode        inodeKey
}

// inodeKey is equal for the hard links of a file.
type inodeKey struct {
	cluster       proto.ClusterID
	device, inode uint64
}

// xattr is an extended attribute.
type xattr struct {
	name  string
	value []byte
}

// unlessRefused drops the error for an attribute that is gone, or that the filesystem or the user
// cannot have. cp -a does the same.
func unlessRefused(err error) error {
	if kind := proto.KindOf(err); kind == proto.NotSupported || kind == proto.NoData || isNotPermitted(kind) {
		return nil
	}
	return err
}

func (i info) isDir() bool     { return i.mode&syscall.S_IFMT == syscall.S_IFDIR }
func (i info) isLink() bool    { return i.mode&syscall.S_IFMT == syscall.S_IFLNK }
func (i info) isRegular() bool { return i.mode&syscall.S_IFMT == syscall.S_IFREG }
func (i info) perm() uint32    { return i.mode & 0o7777 }

// ownerBoundBits are the mode bits that a copy keeps only together with the owner.
const ownerBoundBits = syscall.S_ISUID | syscall.S_ISGID | syscall.S_ISVTX

// place is a filesystem that cp copies from or to: this machine's, or a
// cluster's. Errors for names that are not there are fs.ErrNotExist.
type place interface {
	stat(ctx context.Context, name string, follow bool) (info, error)
	list(ctx context.Context, name string) ([]string, error)
	readLink(ctx context.Context, name string) (string, error)
	symlink(ctx context.Context, target, name string) error
	mkdir(ctx context.Context, name string, mode uint32) error
	remove(ctx context.Context, name string) error
	chmod(ctx context.Context, name string, mode uint32) error
	link(ctx context.Context, existing, name string) error
	mknod(ctx context.Context, name string, i info) error
	// tryOpen opens and closes a file.
	tryOpen(ctx context.Context, name string, flags int) error
	// xattrs returns the extended attributes of the file i whose names start with prefix.
	xattrs(ctx context.Context, name string, i info, prefix string) ([]xattr, error)
	// preserve gives the name the owner (where permitted), mode and times of i, and attrs.
	preserve(ctx context.Context, name string, i info, attrs []xattr) error
}

// localPlace is this machine.
type localPlace struct{}

func (localPlace) stat(_ context.Context, name string, follow bool) (info, error) {
	call := os.Lstat
	if follow {
		call = os.Stat
	}
	found, err := call(name)
	if err != nil {
		return info{}, err
	}
	st := found.Sys().(*syscall.Stat_t)
	return info{
		mode: uint32(st.Mode), uid: st.Uid, gid: st.Gid, size: st.Size,
		atime: accessTime(st), mtime: found.ModTime(),
		links: uint64(st.Nlink), id: fileid.Local(name, found),
		rdev: uint32(st.Rdev), inode: inodeKey{device: uint64(st.Dev), inode: st.Ino},
	}, nil
}

func (localPlace) list(_ context.Context, name string) ([]string, error) {
	entries, err := os.ReadDir(name)
	if err != nil {
		return nil, err
	}
	names := make([]string, len(entries))
	for i, entry := range entries {
		names[i] = entry.Name()
	}
	return names, nil
}

func (localPlace) readLink(_ context.Context, name string) (string, error) { return os.Readlink(name) }
func (localPlace) symlink(_ context.Context, target, name string) error {
	return os.Symlink(target, name)
}
func (localPlace) mkdir(_ context.Context, name string, mode uint32) error {
	return pathError("mkdir", name, unix.Mkdir(name, mode))
}
func (localPlace) remove(_ context.Context, name string) error { return os.Remove(name) }
func (localPlace) chmod(_ context.Context, name string, mode uint32) error {
	return pathError("chmod", name, unix.Chmod(name, mode))
}

func (localPlace) link(_ context.Context, existing, name string) error {
	return pathError("link", name, unix.Linkat(unix.AT_FDCWD, existing, unix.AT_FDCWD, name, 0))
}

func (localPlace) mknod(_ context.Context, name string, i info) error {
	return pathError("mknod", name, unix.Mknod(name, i.mode&^ownerBoundBits, int(i.rdev)))
}

func (localPlace) tryOpen(_ context.Context, name string, flags int) error {
	f, err := os.OpenFile(name, flags|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	return f.Close()
}

func (localPlace) xattrs(_ context.Context, name string, i info, prefix string) (attrs []xattr, err error) {
	list, get := unix.Listxattr, unix.Getxattr
	if i.isLink() {
		list, get = unix.Llistxattr, unix.Lgetxattr
	}
	if n, err := list(name, nil); n <= 0 || err != nil {
		return nil, unlessRefused(pathError("list attributes of", name, err))
	}
	buf := make([]byte, 64<<10) // the limit of Linux for the list and for a value
	n, err := list(name, buf)
	if err != nil {
		return nil, pathError("list attributes of", name, err)
	}
	for key := range strings.SplitSeq(string(buf[:n]), "\x00") {
		if key == "" || !strings.HasPrefix(key, prefix) {
			continue
		}
		if n, err := get(name, key, buf); err == nil {
			attrs = append(attrs, xattr{key, bytes.Clone(buf[:n])})
		} else if unlessRefused(err) != nil {
			return nil, pathError("get attribute of", name, err)
		}
	}
	return attrs, nil
}

// preserve sets attrs after the owner, whose change removes capabilities, and before the mode,
// which may forbid setting them.
func (p localPlace) preserve(ctx context.Context, name string, i info, attrs []xattr) error {
	flags := 0
	if i.isLink() {
		flags = unix.AT_SYMLINK_NOFOLLOW
	}
	switch err := unix.Fchownat(unix.AT_FDCWD, name, int(i.uid), int(i.gid), flags); err {
	case nil:
	case unix.EPERM, unix.EINVAL: // the latter for ids that this user namespace does not map
		i.mode &^= ownerBoundBits
		_ = unix.Fchownat(unix.AT_FDCWD, name, -1, int(i.gid), flags) // the group alone, if permitted
	default:
		return pathError("chown", name, err)
	}
	set := unix.Lsetxattr
	if len(attrs) > 0 && !i.isLink() {
		set = unix.Setxattr
		if err := p.chmod(ctx, name, i.perm()&0o700|0o200); err != nil {
			return err
		}
	}
	var failed error
	for _, a := range attrs {
		failed = cmp.Or(failed, unlessRefused(pathError("set attribute of", name, set(name, a.name, a.value, 0))))
	}
	if !i.isLink() {
		if err := p.chmod(ctx, name, i.perm()); err != nil {
			return err
		}
	}
	times := []unix.Timespec{timespec(i.atime), timespec(i.mtime)}
	return cmp.Or(pathError("set timestamps of", name, unix.UtimesNanoAt(unix.AT_FDCWD, name, times, flags)), failed)
}

func timespec(t time.Time) unix.Timespec {
	return unix.Timespec{Sec: t.Unix(), Nsec: int64(t.Nanosecond())}
}

func pathError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: name, Err: err}
}

// remotePlace is a cluster.
type remotePlace struct {
	c    *client.Client
	cred client.Cred
}

func (p remotePlace) attr(ctx context.Context, name string, follow bool) (client.Attr, error) {
	if follow {
		return p.c.Stat(ctx, name)
	}
	return p.c.Lstat(ctx, name)
}

func (p remotePlace) stat(ctx context.Context, name string, follow bool) (info, error) {
	a, err := p.attr(ctx, name, follow)
	if err != nil {
		return info{}, err
	}
	return info{
		mode: a.Mode, uid: a.UID, gid: a.GID, size: int64(a.Size), atime: a.Atime, mtime: a.Mtime,
		links: uint64(a.Nlink), id: fileid.Remote(p.c.Cluster(), a.Inode, a.Ctime),
		rdev: a.Rdev, inode: inodeKey{cluster: p.c.Cluster(), inode: uint64(a.Inode)},
	}, nil
}

func (p remotePlace) list(ctx context.Context, name string) ([]string, error) {
	entries, err := p.c.List(ctx, name)
	if err != nil {
		return nil, err
	}
	names := make([]string, len(entries))
	for i, entry := range entries {
		names[i] = entry.Name
	}
	return names, nil
}

func (p remotePlace) readLink(ctx context.Context, name string) (string, error) {
	a, err := p.c.Lstat(ctx, name)
	if err != nil {
		return "", err
	}
	return p.c.ReadLink(ctx, a.Inode)
}

// parent is the directory that a name is to be made in.
func (p remotePlace) parent(ctx context.Context, name string) (client.Attr, error) {
	return p.c.Stat(ctx, parentPath(name))
}

func (p remotePlace) symlink(ctx context.Context, target, name string) error {
	dir, err := p.parent(ctx, name)
	if err != nil {
		return err
	}
	_, err = p.c.Symlink(ctx, p.cred, dir.Inode, path.Base(name), target)
	return err
}

func (p remotePlace) mkdir(ctx context.Context, name string, mode uint32) error {
	dir, err := p.parent(ctx, name)
	if err != nil {
		return err
	}
	_, err = p.c.Mkdir(ctx, p.cred, dir.Inode, path.Base(name), mode)
	if proto.KindOf(err) == proto.Exists {
		return proto.E(proto.Exists, "mkdir", name, "")
	}
	return err
}

func (p remotePlace) remove(ctx context.Context, name string) error { return p.c.Remove(ctx, name) }

func (p remotePlace) chmod(ctx context.Context, name string, mode uint32) error {
	a, err := p.c.Stat(ctx, name)
	if err != nil {
		return err
	}
	_, err = p.c.SetAttr(ctx, p.cred, a.Inode, client.SetAttr{Mode: &mode})
	return err
}

func (p remotePlace) link(ctx context.Context, existing, name string) error {
	a, err := p.c.Lstat(ctx, existing)
	if err != nil {
		return err
	}
	dir, err := p.parent(ctx, name)
	if err != nil {
		return err
	}
	_, err = p.c.Link(ctx, p.cred, a.Inode, dir.Inode, path.Base(name))
	return pathError("link", name, err)
}

func (p remotePlace) mknod(ctx context.Context, name string, i info) error {
	dir, err := p.parent(ctx, name)
	if err != nil {
		return err
	}
	_, err = p.c.Mknod(ctx, p.cred, dir.Inode, path.Base(name), i.mode&^ownerBoundBits, i.rdev)
	return pathError("create", name, err)
}

func (p remotePlace) tryOpen(ctx context.Context, name string, flags int) error {
	f, err := p.c.OpenFile(ctx, name, flags, 0)
	if err != nil {
		return err
	}
	return f.Close()
}

func (p remotePlace) xattrs(ctx context.Context, name string, i info, prefix string) (attrs []xattr, err error) {
	ino := proto.InodeID(i.inode.inode)
	keys, err := p.c.ListXattr(ctx, p.cred, ino)
	if err != nil {
		return nil, unlessRefused(pathError("list attributes of", name, err))
	}
	for _, key := range keys {
		if !strings.HasPrefix(key, prefix) {
			continue
		}
		if value, err := p.c.GetXattr(ctx, p.cred, ino, key); err == nil {
			attrs = append(attrs, xattr{key, value})
		} else if unlessRefused(err) != nil {
			return nil, pathError("get attribute of", name, err)
		}
	}
	return attrs, nil
}

func (p remotePlace) preserve(ctx context.Context, name string, i info, attrs []xattr) error {
	a, err := p.attr(ctx, name, !i.isLink())
	if err != nil {
		return err
	}
	if a.UID != i.uid || a.GID != i.gid {
		_, err := p.c.SetAttr(ctx, p.cred, a.Inode, client.SetAttr{UID: &i.uid, GID: &i.gid})
		if isNotPermitted(err) {
			i.mode &^= ownerBoundBits
			_, err = p.c.SetAttr(ctx, p.cred, a.Inode, client.SetAttr{GID: &i.gid})
		}
		if err != nil && !isNotPermitted(err) {
			return err
		}
	}
	if len(attrs) > 0 && !i.isLink() && a.Mode&0o200 == 0 {
		if err := p.chmod(ctx, name, a.Mode&0o777|0o200); err != nil {
			return err
		}
	}
	var failed error
	for _, x := range attrs {
		err := p.c.SetXattr(ctx, p.cred, a.Inode, x.name, x.value, 0)
		failed = cmp.Or(failed, unlessRefused(pathError("set attribute of", name, err)))
	}
	set := client.SetAttr{Atime: &client.TimeSet{Time: i.atime}, Mtime: &client.TimeSet{Time: i.mtime}}
	if perm := i.perm(); !i.isLink() {
		set.Mode = &perm
	}
	_, err = p.c.SetAttr(ctx, p.cred, a.Inode, set)
	return cmp.Or(err, failed)
}
