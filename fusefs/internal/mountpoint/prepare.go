package mountpoint

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
)

// answerTimeout bounds the wait for a filesystem that is already mounted.
const answerTimeout = 5 * time.Second

// Prepare checks that a directory can be mounted on, and returns its absolute path without
// symlinks. It detaches a dead mount left by a crash, and fails with Busy for a live DistriFS
// mount. Any other filesystem there, such as an automounter's trigger, will be covered.
func Prepare(dir string) (string, error) {
	path, err := Resolve(dir)
	if errors.Is(err, unix.ENOENT) {
		return "", proto.E(proto.NotFound, "mountpoint", dir, "create the directory first (mkdir -p "+printable.Word(dir)+")")
	}
	if err != nil {
		return "", err
	}
	for range 8 { // dead mounts may be stacked
		entry, mounted, err := mounts.At(path)
		if err != nil {
			return "", err
		}
		err = statMountpoint(path)
		switch {
		case errors.Is(err, unix.ENOTCONN):
			if err := Detach(path); err != nil {
				return "", fmt.Errorf("mountpoint %s: cannot unmount the dead mount left by a crash: %w; try umount -l %s", path, err, printable.Word(path))
			}
		case mounted && err == nil && isDistriFS(path, entry):
			return "", proto.E(proto.Busy, "mountpoint", path, fmt.Sprintf("%s (%s) is mounted there; unmount it (umount %s) or choose another directory", entry.Source, entry.Type, printable.Word(path)))
		case err != nil:
			return "", err
		default:
			return path, nil
		}
	}
	return "", proto.E(proto.Busy, "mountpoint", path, "dead mounts remain there; unmount them (umount -l "+printable.Word(path)+")")
}

func isDistriFS(path string, entry mounts.Mount) bool {
	if !strings.HasPrefix(entry.Type, "fuse.") {
		return false
	}
	_, err := unix.Getxattr(path, mounts.DescriptionXattr, nil) // the subtype may be any name
	return err == nil
}

// Resolve makes a path absolute and free of symlinks. It does not ask the filesystem at the path's end,
// which may be dead or not answer.
func Resolve(path string) (string, error) {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", fmt.Errorf("mountpoint %s: %w", path, err)
	}
	defer unix.Close(fd)
	return os.Readlink(fmt.Sprintf("/proc/self/fd/%d", fd))
}

// statMountpoint checks for a directory. It bypasses cached attributes, which a dead mount may still
// have, and abandons its goroutine if the filesystem there does not reply.
func statMountpoint(path string) error {
	answer := make(chan error, 1)
	go func() {
		var stat unix.Statx_t
		err := unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_FORCE_SYNC|unix.AT_NO_AUTOMOUNT, unix.STATX_TYPE, &stat)
		if err == nil && stat.Mode&unix.S_IFMT != unix.S_IFDIR {
			err = proto.E(proto.NotDir, "mountpoint", path, "choose a directory")
		} else if err != nil {
			err = fmt.Errorf("mountpoint %s: %w", path, err)
		}
		answer <- err
	}()
	select {
	case err := <-answer:
		return err
	case <-time.After(answerTimeout):
		return proto.E(proto.Busy, "mountpoint", path, "the filesystem mounted there is not responding; unmount it (umount -l "+printable.Word(path)+")")
	}
}

// CarriesMounts reports whether anything is mounted below a mountpoint, or below a bind mount of
// it. It does not see mounts of other namespaces.
func CarriesMounts(mountpoint string) bool {
	table, err := mounts.Read()
	own, ok := table.At(mountpoint)
	return err != nil || ok && slices.ContainsFunc(table, func(m mounts.Mount) bool { return m.Device == own.Device && len(table.Below(m.Path)) > 0 })
}
