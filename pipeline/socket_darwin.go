package pipeline

import (
	"time"

	"golang.org/x/sys/unix"
)

// limitRetransmission has TCP drop a connection whose data stays unacknowledged for limit.
func limitRetransmission(fd uintptr, limit time.Duration) error {
	return unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_RXT_CONNDROPTIME, int(limit/time.Second))
}

// writev goes through libSystem, because macOS has no stable system call numbers.
func writev(fd uintptr, buffers [][]byte, _ *[]unix.Iovec) (int, unix.Errno) {
	n, err := unix.Writev(int(fd), buffers)
	if err != nil {
		return 0, err.(unix.Errno)
	}
	return n, 0
}
