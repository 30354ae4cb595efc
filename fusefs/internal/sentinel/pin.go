package sentinel

import (
	"bytes"
	"os"
	"strconv"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// FUSE evicts even a dirty inode, and logs a kernel warning for it (fuse_evict_inode). So the sentinel is
// pinned by a reference that keeps no mount busy: a Landlock rule, which is never enforced, or else an
// inotify watch. An unmount cleans all inodes before it drops such a rule (generic_shutdown_super). From
// Linux 7.0 it drops watches first.

// maxShutdown bounds the wait for an unmount, because a connection can also end without one.
const maxShutdown = 5 * time.Second

// newPin returns a Landlock ruleset, an inotify instance or nil.
func newPin() *os.File {
	attr := unix.LandlockRulesetAttr{Handled_access_fs: unix.LANDLOCK_ACCESS_FS_READ_FILE}
	if fd, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, uintptr(unsafe.Pointer(&attr)), unsafe.Sizeof(attr), 0); errno == 0 {
		return os.NewFile(fd, "landlock")
	}
	if fd, err := unix.InotifyInit1(unix.IN_CLOEXEC); err == nil {
		return os.NewFile(uintptr(fd), "inotify")
	}
	return nil
}

// addPin takes either kind. If both calls fail, a FORGET will tell.
func addPin(pin, fd int) {
	rule := unix.LandlockPathBeneathAttr{Allowed_access: unix.LANDLOCK_ACCESS_FS_READ_FILE, Parent_fd: int32(fd)}
	if _, _, errno := unix.Syscall6(unix.SYS_LANDLOCK_ADD_RULE, uintptr(pin), unix.LANDLOCK_RULE_PATH_BENEATH, uintptr(unsafe.Pointer(&rule)), 0, 0, 0); errno != 0 {
		_, _ = unix.InotifyAddWatch(pin, "/proc/self/fd/"+strconv.Itoa(fd), unix.IN_DELETE_SELF)
	}
}

// awaitShutdown returns once an unmount has cleaned the inodes of a device. It ends the connection before
// that, and removes the device from /sys after it.
func awaitShutdown(device string) {
	if len(pointsOf(device, "/proc/self/mountinfo", "", false)) > 0 { // for a restart, or after an abort
		return
	}
	dir, err := os.OpenRoot("/sys/class/bdi/" + device) // the next mount may get the same name
	if err != nil {
		return
	}
	defer dir.Close()
	for began := time.Now(); time.Since(began) < maxShutdown; time.Sleep(time.Millisecond) {
		if _, err := dir.Stat("uevent"); err != nil {
			return
		}
	}
}

// mayDirty reports whether the host would survive the warning, which a killed mount cannot prevent.
func mayDirty() bool {
	setting, _ := os.ReadFile("/proc/sys/kernel/panic_on_warn")
	return !bytes.HasPrefix(setting, []byte("1"))
}
