package procfs

import (
	"os"
	"strconv"
	"strings"
	"time"
)

// mapsTimeout ends a wait for the caller's mmap_lock, whose holder may be waiting for the mount.
const mapsTimeout = time.Second

// cannotFault reports whether a thread is known to map no file whose inode number has these low 32
// bits. Yama restricts /proc/TID/syscall, but not /proc/TID/maps.
func cannotFault(thread, inode uint32) bool {
	result := make(chan bool, 1)
	go func() {
		text, err := os.ReadFile(pathOf(thread, "maps"))
		result <- err == nil && len(text) > 0 && !mapsInode(string(text), inode)
	}()
	select {
	case unmapped := <-result:
		return unmapped
	case <-time.After(mapsTimeout):
		return false
	}
}

// mapsInode ignores the device and the high bits, which an overlay changes.
func mapsInode(maps string, inode uint32) bool {
	const inodeField = 4 // proc_pid_maps(5)
	for line := range strings.Lines(maps) {
		if fields := strings.Fields(line); len(fields) > inodeField {
			number, _ := strconv.ParseUint(fields[inodeField], 10, 64)
			if uint32(number) == inode {
				return true
			}
		}
	}
	return false
}
