package machine

import (
	"os"

	"golang.org/x/sys/unix"
)

// maxConnections bounds a server's memory for connections.
const maxConnections = 1 << 16

// RAM is the machine's memory in bytes.
func RAM() int64 {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return noLimit
	}
	return int64(info.Totalram) * int64(info.Unit)
}

// Memory is RAM, or the limit of this process's cgroup if that is lower.
func Memory() int64 { return min(RAM(), cgroupLimit(os.DirFS("/"))) }

// Descriptors returns wanted, or three quarters of the open file limit if that is less.
func Descriptors(wanted int) int {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return wanted
	}
	return int(max(min(uint64(wanted), files.Cur/4*3), 1))
}

// Connections is how many a server should admit.
func Connections() int { return Descriptors(maxConnections) }
