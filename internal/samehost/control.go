package samehost

import (
	"context"
	"net"
	"strconv"

	"github.com/distrifs/distrifs/internal/dial"
)

// ListenControl makes the socket for gRPC beside a listener. Its clients do not say which of the host's addresses they
// mean, if the listener has all of them.
func ListenControl(beside net.Listener) (Listener, error) {
	address := beside.Addr().String()
	if tcp, ok := beside.Addr().(*net.TCPAddr); ok && tcp.IP.IsUnspecified() {
		address = anyAddress(tcp.Port)
	}
	return Listen(Control, address)
}

// DialControl connects to the gRPC server at an address, host:port: by TCP where it is not on this host. Whether it is
// shows when TCP has connected, for then both ends have the same address. A name may have several, and not all answer.
func DialControl(ctx context.Context, address string) (net.Conn, error) {
	return DialControlVerified(ctx, address, func(conn *net.UnixConn) (net.Conn, error) { return conn, Trust(conn) })
}

// DialControlVerified is DialControl with another check in place of Trust. verify returns the
// connection to use instead of the unix socket; if it fails, the TCP connection is returned.
func DialControlVerified(ctx context.Context, address string, verify func(*net.UnixConn) (net.Conn, error)) (net.Conn, error) {
	byTCP, err := dial.TCP(ctx, address)
	if err != nil {
		return nil, err
	}
	own, server := byTCP.LocalAddr().(*net.TCPAddr), byTCP.RemoteAddr().(*net.TCPAddr)
	if !server.IP.IsLoopback() && !server.IP.Equal(own.IP) {
		return byTCP, nil
	}
	for _, beside := range []string{server.String(), anyAddress(server.Port)} {
		var conn net.Conn
		if _, err := ConnectVerified(Control, beside, func(socket *net.UnixConn) (err error) {
			conn, err = verify(socket)
			return err
		}); err == nil {
			byTCP.Close() // nothing was sent
			return conn, nil
		}
	}
	return byTCP, nil
}

// anyAddress stands for a port at all addresses of the host.
func anyAddress(port int) string { return ":" + strconv.Itoa(port) }
