//go:build linux

package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/proto"
)

// protectMountPoint adds a step that makes the bare mount point refuse writes. The next mount would
// hide whatever a program saved there.
func (p *plan) protectMountPoint(mounted bool) {
	switch dir, err := openBare(p.mount, mounted); {
	case errors.Is(err, fs.ErrNotExist): // an earlier step creates it
	case err != nil:
		p.notef("cannot protect the directory under the mount: %v; unmount it, and run setup again", err)
		return
	default:
		defer dir.Close()
		if names, _ := dir.Readdirnames(1); len(names) > 0 {
			p.notef("the mount hides files that were written to %s while it was absent, such as %q", p.mount, names[0])
		}
		if flags, err := unix.IoctlGetUint32(int(dir.Fd()), unix.FS_IOC_GETFLAGS); err == nil && flags&uint32(proto.Immutable) != 0 {
			return
		}
	}
	p.add("make the bare directory "+p.mount+" immutable", func(context.Context) error {
		dir, err := openBare(p.mount, mounted)
		if err != nil {
			return err
		}
		defer dir.Close()
		switch err := setImmutable(dir, true); err {
		case nil:
			return dir.Sync()
		case unix.EROFS:
			return nil
		default: // the filesystem lacks the flag, or a container the right to set it
			fmt.Printf("Note: that failed (%v), so the directory gets the mode 555, which does not stop root\n", err)
			return dir.Chmod(0o555)
		}
	})
}

// openBare opens a mount point's own directory, even if a mount covers it.
func openBare(path string, mounted bool) (*os.File, error) {
	if !mounted {
		return os.Open(path)
	}
	// A detached copy of the parent's mount has no mounts on it.
	parent, err := unix.OpenTree(unix.AT_FDCWD, filepath.Dir(path), unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("open_tree", err)
	}
	defer unix.Close(parent)
	fd, err := unix.Openat(parent, filepath.Base(path), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// unprotect undoes protectMountPoint. The directory stays, because it may be older than the set-up.
func unprotect(path string) error {
	_, mounted, err := mounts.At(path) // an automounter may cover it
	if err != nil {
		return err
	}
	dir, err := openBare(path, mounted)
	if err != nil {
		return ignoreAbsent(err)
	}
	defer dir.Close()
	if flags, err := unix.IoctlGetUint32(int(dir.Fd()), unix.FS_IOC_GETFLAGS); err == nil && flags&uint32(proto.Immutable) != 0 {
		return setImmutable(dir, false)
	}
	info, err := dir.Stat()
	if err == nil && info.Mode().Perm() == 0o555 {
		err = dir.Chmod(0o755)
	}
	return err
}

func setImmutable(dir *os.File, on bool) error {
	flags, err := unix.IoctlGetUint32(int(dir.Fd()), unix.FS_IOC_GETFLAGS)
	if err != nil {
		return err
	}
	if flags &^= uint32(proto.Immutable); on {
		flags |= uint32(proto.Immutable)
	}
	return unix.IoctlSetPointerInt(int(dir.Fd()), unix.FS_IOC_SETFLAGS, int(flags))
}
