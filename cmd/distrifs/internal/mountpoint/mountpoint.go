//go:build linux

package mountpoint

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/printable"
)

// Type is the filesystem type of a DistriFS mount in the kernel's mount table.
const Type = "fuse.distrifs"

// mountedType returns the type of the topmost mount on the path, or "" if there is none.
func mountedType(mountpoint string) (string, error) {
	m, _, err := mounts.At(mountpoint)
	return m.Type, err
}

// DetachStale removes a DistriFS mount whose process has died. The unmount is lazy because open
// files already fail. It is forced because a process killed during a page invalidation may leave a
// thread that waits for a FUSE request to itself.
func DetachStale(mountpoint string) error {
	fstype, err := mountedType(mountpoint)
	if err != nil || fstype != Type {
		return err
	}
	if err := mounts.Unmount(mountpoint, unix.MNT_FORCE|unix.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount %s: %w; try 'umount -l %s'", mountpoint, err, printable.Word(mountpoint))
	}
	return nil
}

// Probe calls stat and statfs on the mount, which reaches the master. If the mount hangs, Probe
// returns when ctx ends and abandons its goroutine.
func Probe(ctx context.Context, mountpoint string) error {
	answer := make(chan error, 1)
	go func() {
		fstype, err := mountedType(mountpoint)
		if err == nil && fstype != Type {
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

// Check rejects a mountpoint that distrifs-mount would refuse, and returns the path that the kernel
// will report. It accepts a stale mount from a crash, which distrifs-mount takes over.
func Check(mountpoint string) (string, error) {
	path, err := filepath.Abs(mountpoint)
	if err != nil {
		return "", err
	}
	var st unix.Stat_t
	switch err := unix.Stat(path, &st); {
	case errors.Is(err, unix.ENOTCONN):
		return path, nil
	case errors.Is(err, unix.ENOENT):
		return "", fmt.Errorf("mountpoint %s: not found; create it with 'mkdir -p %s'", path, printable.Word(path))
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
		return "", fmt.Errorf("mountpoint %s: busy: a %s filesystem is mounted there; choose another --mount or run 'umount %s'", path, fstype, printable.Word(path))
	}
	return resolved, nil
}

// WouldHide reports whether dir is a valid mountpoint that has entries.
func WouldHide(dir string) bool {
	dir, err := Check(dir)
	if err != nil {
		return false
	}
	f, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer f.Close()
	names, _ := f.Readdirnames(1)
	return len(names) > 0
}
