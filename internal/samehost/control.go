package samehost

import (
	"context"
	"net"
	"strconv"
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
	byTCP, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	own, server := byTCP.LocalAddr().(*net.TCPAddr), byTCP.RemoteAddr().(*net.TCPAddr)
	if !server.IP.IsLoopback() && !server.IP.Equal(own.IP) {
		return byTCP, nil
	}
	for _, beside := range []string{server.String(), anyAddress(server.Port)} {
		if conn, err := Connect(Control, beside); err == nil {
			byTCP.Close() // nothing was sent
			return conn, nil
		}
	}
	return byTCP, nil
}

// anyAddress stands for a port at all addresses of the host.
func anyAddress(port int) string { return ":" + strconv.Itoa(port) }
