package auth

import (
	"cmp"
	"io"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// peek waits for the first byte of a connection without consuming it. A socket is returned as it
// is, with any descriptors that come with that byte.
func peek(conn net.Conn) (_ net.Conn, first byte, err error) {
	b := make([]byte, 1)
	socket, ok := conn.(syscall.Conn)
	if !ok {
		_, err := io.ReadFull(conn, b)
		return &replayed{conn, b}, b[0], err
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return conn, 0, err
	}
	n := 0
	closed := raw.Read(func(fd uintptr) bool {
		for err = unix.EINTR; err == unix.EINTR; {
			n, _, err = unix.Recvfrom(int(fd), b, unix.MSG_PEEK)
		}
		return err != unix.EAGAIN
	})
	if err = cmp.Or(closed, err); err == nil && n == 0 {
		err = io.EOF
	}
	return conn, b[0], err
}

// replayed is a connection whose first bytes have been read already.
type replayed struct {
	net.Conn
	first []byte
}

func (c *replayed) Read(p []byte) (int, error) {
	if len(c.first) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.first)
	c.first = c.first[n:]
	return n, nil
}
