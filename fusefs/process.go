package fusefs

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// processXattr, on a mount's root, names the process that serves it: its PID and PID namespace.
const processXattr = "system.distrifs.process"

func pidNamespace() string {
	name, _ := os.Readlink("/proc/self/ns/pid") // empty without /proc, which then matches nothing
	return name
}

func describeProcess() string { return fmt.Sprintf("%d %s", os.Getpid(), pidNamespace()) }

// ServingPID returns the process that serves a mount. ok is false if the mount is dead, is of an
// older release, or is served from another PID namespace.
func ServingPID(mountpoint string) (pid int, ok bool) {
	value := make([]byte, 128)
	n, err := unix.Getxattr(mountpoint, processXattr, value)
	if err != nil {
		return 0, false
	}
	var namespace string
	_, err = fmt.Sscan(string(value[:n]), &pid, &namespace)
	return pid, err == nil && namespace == pidNamespace()
}
