package dualtls

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"time"
)

const (
	firstByteTimeout = 10 * time.Second
	tlsHandshake     = 0x16 // the type of a client's first record
)

type listener struct {
	net.Listener
	config   *tls.Config
	accepted chan accepted
	closed   context.Context
	close    context.CancelFunc
}

type accepted struct {
	conn net.Conn
	err  error
}

// Listen wraps a listener. Those of its connections that begin a handshake become a *tls.Conn.
func Listen(inner net.Listener, certificate *Certificate) net.Listener {
	l := &listener{Listener: inner, accepted: make(chan accepted), config: &tls.Config{GetCertificate: certificate.get}}
	l.closed, l.close = context.WithCancel(context.Background())
	go l.run()
	return l
}

// run passes errors on, so that the caller of Accept decides on and paces the retries.
func (l *listener) run() {
	for {
		if conn, err := l.Listener.Accept(); err == nil {
			go l.classify(conn)
		} else if !l.offer(accepted{err: err}) {
			return
		}
	}
}

func (l *listener) offer(a accepted) bool {
	select {
	case l.accepted <- a:
		return true
	case <-l.closed.Done():
		return false
	}
}

func (l *listener) classify(raw net.Conn) {
	first := make([]byte, 1)
	_ = raw.SetReadDeadline(time.Now().Add(firstByteTimeout)) // on a broken connection the read fails too
	_, err := io.ReadFull(raw, first)
	_ = raw.SetReadDeadline(time.Time{})
	var conn net.Conn = prefixedConn{raw, io.MultiReader(bytes.NewReader(first), raw)}
	if first[0] == tlsHandshake {
		conn = tls.Server(conn, l.config)
	}
	if err != nil || !l.offer(accepted{conn: conn}) {
		raw.Close()
	}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case a := <-l.accepted:
		return a.conn, a.err
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.close()
	return l.Listener.Close()
}

type prefixedConn struct {
	net.Conn
	reader io.Reader
}

func (c prefixedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }
