package machine

import (
	"math"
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

// Descriptors divides three quarters of the open file limit between the files that a server wants to
// keep open and the connections that it admits. The rest is for everything else.
func Descriptors(wantedFiles int) (files, connections int) {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return wantedFiles, maxConnections
	}
	return divide(int(min(limit.Cur, math.MaxInt32)/4*3), wantedFiles)
}

// divide gives each side up to half of the budget, and what the other does not want.
func divide(budget, wantedFiles int) (files, connections int) {
	budget = max(budget, 2)
	files = min(wantedFiles, max(budget/2, budget-maxConnections))
	return files, min(budget-files, maxConnections)
}

// Connections is how many a server that keeps no files open should admit.
func Connections() int {
	_, connections := Descriptors(0)
	return connections
}
