package sentinel

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/mounts"
)

// reach opens a directory of a device. The mount may have been moved, covered or detached,
// so it also looks where a calling thread would.
func reach(device string, thread uint32, writable bool) (dir int, err error) {
	caller := fmt.Sprintf("/proc/%d/", thread)
	own := pointsOf(device, "/proc/self/mountinfo", "", writable)
	for _, path := range slices.Concat(own, []string{caller + "cwd"}) {
		if dir = openOn(device, path); dir >= 0 {
			return dir, nil
		}
	}
	for _, path := range pointsOf(device, caller+"mountinfo", caller+"root", writable) {
		if dir = openOn(device, path); dir >= 0 {
			return dir, nil
		}
	}
	for _, path := range own {
		found := make(chan int)
		go func() { found <- uncover(device, path) }()
		if dir = <-found; dir >= 0 {
			return dir, nil
		}
	}
	return -1, errors.New("no path leads to the mount")
}

func pointsOf(device, table, root string, writable bool) (paths []string) {
	text, _ := os.ReadFile(table) // the thread may be hidden or gone
	for _, m := range mounts.Parse(string(text)) {
		if m.Device == device && !(writable && slices.Contains(m.Flags, "ro")) {
			paths = append(paths, root+m.Path)
		}
	}
	return paths
}

// openOn returns -1 unless a path leads to a directory of the device. It sends no request.
func openOn(device, path string) int {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1
	}
	var st unix.Statx_t
	err = unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &st)
	if err != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR || deviceOf(&st) != device {
		unix.Close(fd)
		return -1
	}
	return fd
}

func deviceOf(st *unix.Statx_t) string { return fmt.Sprintf("%d:%d", st.Dev_major, st.Dev_minor) }

// uncover is openOn in a copy of the mount namespace, from which it removes what covers the path. Only
// root can do that. The copy ends with the goroutine, which takes its thread along.
func uncover(device, path string) int {
	runtime.LockOSThread()
	if unix.Unshare(unix.CLONE_NEWNS) != nil || unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "") != nil {
		return -1
	}
	for cover := path; cover != "/"; {
		if unix.Unmount(cover, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) != nil {
			cover = filepath.Dir(cover)
		} else if dir := openOn(device, path); dir >= 0 {
			return dir
		} else {
			cover = path
		}
	}
	return -1
}
