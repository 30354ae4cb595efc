package pipeline

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// limitRetransmission has TCP drop a connection whose data stays unacknowledged for limit.
func limitRetransmission(fd uintptr, limit time.Duration) error {
	return unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(limit.Milliseconds()))
}

// writev writes non-empty buffers. It reuses scratch, because unix.Writev allocates for long lists.
func writev(fd uintptr, buffers [][]byte, scratch *[]unix.Iovec) (int, unix.Errno) {
	iovecs := (*scratch)[:0]
	for _, b := range buffers {
		iovecs = append(iovecs, unix.Iovec{Base: &b[0], Len: uint64(len(b))})
	}
	*scratch = iovecs
	n, _, errno := unix.Syscall(unix.SYS_WRITEV, fd, uintptr(unsafe.Pointer(&iovecs[0])), uintptr(len(iovecs)))
	return int(n), errno
}
