package pipeline

import (
	"errors"
	"net"
	"time"
)

// The server's watch only sees connections with work under way. TCP ends an idle one whose peer's
// host has gone, and frees its descriptor and its place among MaxConnections.
const (
	keepAliveIdle     = 5 * time.Second
	keepAliveInterval = 3 * time.Second
	keepAliveProbes   = 3
	silenceLimit      = keepAliveIdle + keepAliveProbes*keepAliveInterval
)

func limitSilence(conn net.Conn) error {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) { // no probes are sent while a reply is unacknowledged
		err = limitRetransmission(fd, silenceLimit)
	})
	return errors.Join(closed, err, tcp.SetKeepAliveConfig(net.KeepAliveConfig{
		Enable: true, Idle: keepAliveIdle, Interval: keepAliveInterval, Count: keepAliveProbes,
	}))
}
