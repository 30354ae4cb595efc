//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/mounts"
)

// mountType is the filesystem type of our mounts in the kernel's tables.
const mountType = "fuse.distrifs"

// mountedType is the type of what is mounted on the path, the topmost; empty: nothing.
func mountedType(mountpoint string) (string, error) {
	m, _, err := mounts.At(mountpoint)
	return m.Type, err
}

// detachLeftover removes a mount of ours whose process is gone. Files that are
// still open on it answer errors anyway, so it is detached at once; and by force, since a
// process that was killed while the kernel forgot pages for it may be gone but for a thread
// that waits for a request to itself.
func detachLeftover(mountpoint string) error {
	fstype, err := mountedType(mountpoint)
	if err != nil || fstype != mountType {
		return err
	}
	if os.Geteuid() == 0 {
		err = unix.Unmount(mountpoint, unix.MNT_FORCE|unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	} else {
		err = exec.Command("fusermount3", "-u", "-z", mountpoint).Run()
	}
	if err != nil {
		return fmt.Errorf("unmount %s: %w; try 'umount -l %s'", mountpoint, err, mountpoint)
	}
	return nil
}

// mountAnswers asks the mount for its root and its space, which goes all the way
// to the master. A mount that hangs is left to its goroutine.
func mountAnswers(ctx context.Context, mountpoint string) error {
	answer := make(chan error, 1)
	go func() {
		fstype, err := mountedType(mountpoint)
		if err == nil && fstype != mountType {
			err = errors.New("not mounted yet")
		}
		if err == nil {
			_, err = os.Stat(mountpoint)
		}
		if err == nil {
			err = unix.Statfs(mountpoint, &unix.Statfs_t{})
		}
		answer <- err
	}()
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// checkMountpoint finds out early what distrifs-mount would refuse, and gives the
// path the kernel will know it by. What an earlier crash left mounted is no
// hindrance: distrifs-mount takes it over.
func checkMountpoint(mountpoint string) (string, error) {
	path, err := filepath.Abs(mountpoint)
	if err != nil {
		return "", err
	}
	var st unix.Stat_t
	switch err := unix.Stat(path, &st); {
	case errors.Is(err, unix.ENOTCONN):
		return path, nil
	case errors.Is(err, unix.ENOENT):
		return "", fmt.Errorf("mountpoint %s: not found; create it with 'mkdir -p %s'", path, path)
	case err != nil:
		return "", fmt.Errorf("mountpoint %s: %w", path, err)
	case st.Mode&unix.S_IFMT != unix.S_IFDIR:
		return "", fmt.Errorf("mountpoint %s: not a directory", path)
	}
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "", fmt.Errorf("mountpoint %s: %w", path, err)
	}
	fstype, err := mountedType(resolved)
	if err != nil {
		return "", err
	}
	if strings.HasPrefix(fstype, "fuse") {
		return "", fmt.Errorf("mountpoint %s: busy: a %s filesystem is mounted there; choose another --mount or run 'umount %s'", path, fstype, path)
	}
	return resolved, nil
}
