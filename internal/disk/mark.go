//go:build linux

package disk

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// The mark is the inode's write lifetime hint, which Linux keeps only in memory. Both values mean
// that nothing is known about the lifetime of the data.
const (
	hintUnmarked = 0 // RWH_WRITE_LIFE_NOT_SET
	hintMarked   = 1 // RWH_WRITE_LIFE_NONE
)

func (f osFile) SetMark(on bool) {
	hint := uint64(hintUnmarked)
	if on {
		hint = hintMarked
	}
	_ = f.writeHint(unix.F_SET_RW_HINT, &hint) // where this fails, no file has a mark
}

func (f osFile) Marked() bool {
	var hint uint64
	return f.writeHint(unix.F_GET_RW_HINT, &hint) == nil && hint == hintMarked
}

func (f osFile) writeHint(command uintptr, hint *uint64) error {
	return f.control("fcntl", func(fd int) error {
		if _, _, errno := unix.Syscall(unix.SYS_FCNTL, uintptr(fd), command, uintptr(unsafe.Pointer(hint))); errno != 0 {
			return errno
		}
		return nil
	})
}
