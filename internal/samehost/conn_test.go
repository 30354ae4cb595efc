package samehost

import (
	"io"
	"net"
	"testing"

	"golang.org/x/net/nettest"
)

// pair is a connection's both ends.
func pair(t testing.TB, address string) (server, client net.Conn) {
	t.Helper()
	l, err := Listen(Data, address)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if client, err = Dial(t.Context(), address); err != nil {
		t.Fatal(err)
	}
	if server, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	return server, client
}

func TestItIsAConnection(t *testing.T) {
	nettest.TestConn(t, func() (net.Conn, net.Conn, func(), error) {
		server, client := pair(t, "10.0.0.2:1")
		return server, client, func() { server.Close(); client.Close() }, nil
	})
}

// More is written than there is room for, while the other end reads little at a time.
func TestAWriteWaitsForRoom(t *testing.T) {
	server, client := pair(t, "10.0.0.2:2")
	defer server.Close()
	sent := make(chan error, 1)
	go func() {
		_, err := client.Write(make([]byte, 4*sendBuffer+1))
		client.Close()
		sent <- err
	}()
	n, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, struct{ io.Reader }{server}, make([]byte, 4097))
	if err != nil || n != 4*sendBuffer+1 {
		t.Errorf("%d bytes came: %v", n, err)
	}
	if err := <-sent; err != nil {
		t.Error(err)
	}
}
