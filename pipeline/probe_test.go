package pipeline

import (
	"context"
	"net"
	"testing"
	"time"
)

// narrowConn passes only the first kilobyte in one direction, as TCP does if large packets are lost.
type narrowConn struct {
	net.Conn
	inward bool
	passed int
}

func (c *narrowConn) Write(p []byte) (int, error) {
	if !c.inward {
		if c.passed += len(p); c.passed > 1000 {
			return len(p), nil
		}
	}
	return c.Conn.Write(p)
}

func (c *narrowConn) Read(p []byte) (int, error) {
	for {
		n, err := c.Conn.Read(p)
		if !c.inward || err != nil {
			return n, err
		}
		if c.passed += n; c.passed <= 1000 {
			return n, nil
		}
	}
}

func TestProbeNeedsLargeFramesBothWays(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := NewServer(nil, nil, ServerOptions{}) // no probe may reach the store
	defer server.Shutdown(t.Context())
	go server.Serve(listener)
	for _, lost := range []string{"nothing", "requests", "replies"} {
		client := NewClient(ClientOptions{ProgressTimeout: time.Minute, DialTimeout: time.Minute, Dial: func(_ context.Context, address string) (net.Conn, error) {
			conn, err := net.Dial("tcp", address)
			if err == nil && lost != "nothing" {
				conn = &narrowConn{Conn: conn, inward: lost == "replies"}
			}
			return conn, err
		}})
		limit := 200 * time.Millisecond
		if lost == "nothing" {
			limit = time.Minute
		}
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		if err := client.Probe(ctx, Hop{Node: 1, Address: listener.Addr().String()}); (err == nil) != (lost == "nothing") {
			t.Errorf("with %s lost: %v", lost, err)
		}
		cancel()
		client.Close()
	}
}
