package procfs

import (
	"bytes"
	"strconv"

	"golang.org/x/sys/unix"
)

// inPermissionCheck reports whether a blocked thread is known to wait in the kernel's permission
// check, whatever its system call. That tells the path walk of stat(2) from its end. Reading a kernel
// stack takes CAP_SYS_ADMIN; see proc_pid_stack(5).
func inPermissionCheck(thread uint32) bool {
	fd, err := unix.Open("/proc/"+strconv.FormatUint(uint64(thread), 10)+"/stack", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	var text [1024]byte // the innermost frames come first
	n, err := unix.Read(fd, text[:])
	return err == nil && isPermissionCheck(text[:n])
}

func isPermissionCheck(stack []byte) bool { return bytes.Contains(stack, []byte("] fuse_permission+")) }
