package endpoint

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/fileid"
)

// Local is the endpoint for this machine's filesystems.
type Local struct{}

func (Local) Stat(_ context.Context, name string, follow bool) (Info, error) {
	call := os.Lstat
	if follow {
		call = os.Stat
	}
	found, err := call(name)
	if err != nil {
		return Info{}, err
	}
	st := found.Sys().(*syscall.Stat_t)
	return Info{
		Mode: uint32(st.Mode), UID: st.Uid, GID: st.Gid, Size: st.Size,
		Atime: accessTime(st), Mtime: found.ModTime(),
		Links: uint64(st.Nlink), ID: fileid.Local(name, found),
		Rdev: uint32(st.Rdev), Inode: InodeKey{device: uint64(st.Dev), inode: st.Ino},
	}, nil
}

func (Local) List(_ context.Context, name string) ([]Entry, error) {
	entries, err := os.ReadDir(name)
	if err != nil {
		return nil, err
	}
	names := make([]Entry, len(entries))
	for i, entry := range entries {
		names[i].Name = entry.Name()
	}
	return names, nil
}

func (Local) ReadLink(_ context.Context, name string) (string, error) { return os.Readlink(name) }

func (Local) Symlink(_ context.Context, target, name string) error {
	return os.Symlink(target, name)
}

func (Local) Mkdir(_ context.Context, name string, mode uint32) error {
	return pathError("mkdir", name, unix.Mkdir(name, mode))
}

func (Local) Remove(_ context.Context, name string) error { return os.Remove(name) }

func (Local) Rename(_ context.Context, from, to string) error {
	return pathError("rename", to, unix.Rename(from, to))
}

func (Local) Chmod(_ context.Context, name string, mode uint32) error {
	return pathError("chmod", name, unix.Chmod(name, mode))
}

func (Local) Link(_ context.Context, existing, name string) error {
	return pathError("link", name, unix.Linkat(unix.AT_FDCWD, existing, unix.AT_FDCWD, name, 0))
}

func (Local) Mknod(_ context.Context, name string, i Info) error {
	return pathError("mknod", name, unix.Mknod(name, i.Mode&^ownerBoundBits, int(i.Rdev)))
}

func (Local) Create(_ context.Context, name string, mode uint32) (File, error) {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, os.FileMode(mode))
	if err == nil {
		err = f.Close()
	}
	return File{Path: name}, err
}

func (Local) TryOpen(_ context.Context, name string, flags int) error {
	f, err := os.OpenFile(name, flags|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	return f.Close()
}

func (Local) Xattrs(_ context.Context, name string, i Info, onlyACLs bool) (attrs []Xattr, err error) {
	list, get := unix.Listxattr, unix.Getxattr
	if i.IsLink() {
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
		if key == "" || onlyACLs && !(Xattr{name: key}).isACL() {
			continue
		}
		if n, err := get(name, key, buf); err == nil {
			attrs = append(attrs, Xattr{key, bytes.Clone(buf[:n])})
		} else if err := (Xattr{name: key}).failure("get attribute of", name, err); err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
			return nil, err
		}
	}
	return attrs, nil
}

// Preserve sets attrs after the owner, whose change removes capabilities, and before the mode,
// which may forbid setting them.
func (p Local) Preserve(ctx context.Context, f File, i Info, attrs []Xattr) error {
	name, flags := f.Path, 0
	if i.IsLink() {
		flags = unix.AT_SYMLINK_NOFOLLOW
	}
	switch err := unix.Fchownat(unix.AT_FDCWD, name, int(i.UID), int(i.GID), flags); err {
	case nil:
	case unix.EPERM, unix.EINVAL: // the latter for ids that this user namespace does not map
		i.Mode &^= ownerBoundBits
		_ = unix.Fchownat(unix.AT_FDCWD, name, -1, int(i.GID), flags) // the group alone, if permitted
	default:
		return pathError("chown", name, err)
	}
	set := unix.Lsetxattr
	if len(attrs) > 0 && !i.IsLink() {
		set = unix.Setxattr
		if err := p.Chmod(ctx, name, i.Perm()&0o700|0o200); err != nil {
			return err
		}
	}
	failed := setXattrs(name, &i, attrs, func(x Xattr) error { return set(name, x.name, x.value, 0) })
	if !i.IsLink() {
		if err := p.Chmod(ctx, name, i.Perm()); err != nil {
			return err
		}
	}
	times := []unix.Timespec{timespec(i.Atime), timespec(i.Mtime)}
	return cmp.Or(pathError("set timestamps of", name, unix.UtimesNanoAt(unix.AT_FDCWD, name, times, flags)), failed)
}

func timespec(t time.Time) unix.Timespec {
	return unix.Timespec{Sec: t.Unix(), Nsec: int64(t.Nanosecond())}
}
