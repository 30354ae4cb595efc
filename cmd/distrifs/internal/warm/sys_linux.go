package warm

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/warmup"
)

func ask(f *os.File, req warmup.Request) (warmup.Reply, error) {
	for {
		frame := req.Frame()
		switch _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), warmup.Ioctl, uintptr(unsafe.Pointer(&frame[0]))); errno {
		case 0:
			return frame.Reply(), nil
		case unix.EINTR:
		default:
			return warmup.Reply{}, errno
		}
	}
}

// onFUSE keeps the ioctl from filesystems to which its number may mean something else.
func onFUSE(f *os.File) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(int(f.Fd()), &st) == nil && st.Type == unix.FUSE_SUPER_MAGIC
}
