package samehost

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/proto"
)

// Service is what a socket is for.
type Service string

const (
	Data    Service = "data"    // the frames of the data plane, as over TCP
	Chunks  Service = "chunks"  // chunk files are lent (package loan)
	Control Service = "control" // gRPC, as over TCP
)

// sendBuffer is what the kernel takes of a connection that the other end has not read yet, bytes: a
// frame of 1 MiB and some, so that who sends it need not wait for its reader.
const sendBuffer = 2 << 20

// Prefix is what precedes the address in the name of a socket.
func Prefix(s Service) string { return "@distrifs-" + string(s) + "-" }

func name(s Service, address string) *net.UnixAddr {
	return &net.UnixAddr{Name: Prefix(s) + address, Net: "unix"}
}

// Listener accepts connections of any process of this host.
type Listener struct{ *net.UnixListener }

// Listen makes the socket of a service beside an address, host:port.
func Listen(s Service, address string) (Listener, error) {
	if !supported {
		return Listener{}, errors.ErrUnsupported
	}
	l, err := net.ListenUnix("unix", name(s, address))
	return Listener{l}, err
}

// Accept waits for the next connection.
func (l Listener) Accept() (net.Conn, error) {
	conn, err := l.AcceptUnix()
	if err != nil {
		return nil, err
	}
	widen(conn)
	return conn, nil
}

// Connect connects to a service beside an address. It fails at once if there is none on this host, or
// a stranger's.
func Connect(s Service, address string) (*net.UnixConn, error) {
	return ConnectVerified(s, address, Trust)
}

// Verify checks who is at the other end of a new connection.
type Verify func(*net.UnixConn) error

// ConnectVerified is Connect with another check in place of Trust.
func ConnectVerified(s Service, address string, verify Verify) (*net.UnixConn, error) {
	if !supported {
		return nil, errors.ErrUnsupported
	}
	conn, err := net.DialUnix("unix", nil, name(s, address))
	if err != nil {
		return nil, err
	}
	if err := verify(conn); err != nil {
		conn.Close()
		return nil, err
	}
	widen(conn)
	return conn, nil
}

// Dial connects to the data plane at an address. It uses TCP unless the server is on this host.
func Dial(ctx context.Context, address string) (net.Conn, error) {
	if conn, err := Connect(Data, address); err == nil {
		return conn, nil
	}
	return dial.TCP(ctx, address)
}

// Trust refuses a peer that is neither root nor this process's user.
func Trust(conn *net.UnixConn) error { return trust(conn, uint32(os.Geteuid())) }

// TrustUser is Trust for another user than this process's.
func TrustUser(user uint32) Verify {
	return func(conn *net.UnixConn) error { return trust(conn, user) }
}

// PeerUser returns the user at the other end of a connection.
func PeerUser(conn *net.UnixConn) (uid uint32, err error) {
	err = control(conn, func(fd int) (err error) {
		uid, err = peerUID(fd)
		return err
	})
	return uid, err
}

func trust(conn *net.UnixConn, user uint32) error {
	uid, err := PeerUser(conn)
	if err != nil {
		return err
	}
	if uid != 0 && uid != user {
		return proto.E(proto.Access, "accept", fmt.Sprintf("user %d", uid), "the peer is neither root nor this process's user")
	}
	return nil
}

// widen asks for sendBuffer. Who is not root gets what net.core.wmem_max leaves; a connection that keeps the buffer
// it has is slower, and no worse.
func widen(conn *net.UnixConn) {
	_ = control(conn, func(fd int) error {
		if forceSendBuffer(fd, sendBuffer) == nil {
			return nil
		}
		return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, sendBuffer)
	})
}

// control does something with a connection's descriptor.
func control(conn *net.UnixConn, do func(fd int) error) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	if closed := raw.Control(func(fd uintptr) { err = do(int(fd)) }); closed != nil {
		return closed
	}
	return err
}
