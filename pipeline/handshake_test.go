package pipeline

import (
	"context"
	"encoding/hex"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

func readHeader(conn net.Conn) (h header, raw []byte, err error) {
	raw = make([]byte, headerSize)
	if _, err = io.ReadFull(conn, raw); err == nil {
		h, err = parseHeader(raw)
	}
	return h, raw, err
}

func writeHeader(conn net.Conn, h header) {
	frame := make([]byte, headerSize)
	h.put(frame)
	conn.Write(frame) // a failure shows as a missing reply
}

func acceptHandshake(conn net.Conn) {
	writeHeader(conn, header{kind: kindReply, offset: packLevels(proto.SupportedLevels())})
}

// awaitRequest accepts the handshake and reads the header that follows it. A reply that is sent
// earlier may arrive unasked, which fails the connection.
func awaitRequest(conn net.Conn) {
	readHeader(conn)
	readHeader(conn)
	acceptHandshake(conn)
}

func TestClientHandshake(t *testing.T) {
	const golden = "44465001030000000000000000000000000000000000000000000000000000001100080000000000" +
		"000000000000000001000000000000000000000000000000000000000000000000000000b6881ab8"
	for name, c := range map[string]struct {
		reply header
		want  string // in the error; empty: none
	}{
		"release 0.1.0":   {header{kind: kindReply, failure: proto.WrongCluster}, "upgrade the older one"},
		"release 0.4.0":   {header{kind: kindReply, offset: 1<<15 | 15}, "upgrade the older one"},
		"release 0.5.0":   {header{kind: kindReply, offset: 1<<15 | 16}, ""},
		"no common level": {header{kind: kindReply, offset: 98<<15 | 99}, "levels 98 to 99"},
	} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			go func() {
				if _, raw, _ := readHeader(far); hex.EncodeToString(raw) != golden {
					t.Errorf("handshake %x", raw)
				}
				request, _, _ := readHeader(far)
				writeHeader(far, c.reply)
				writeHeader(far, header{kind: kindReply, id: request.id})
			}()
			client := NewClient(ClientOptions{
				Dial: func(context.Context, string) (net.Conn, error) { return near, nil },
			})
			defer client.Close()
			_, err := client.Read(t.Context(), ReadRequest{Chunk: uuid.UUID{1}, Version: 1, From: Hop{1, "a:1"}}, make([]byte, 1))
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

func TestServerRefusesRequestsAfterFailedHandshake(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	client := NewClient(ClientOptions{})
	defer client.Close()
	server := NewServer(nil, client, ServerOptions{}) // no request may reach the store
	defer server.Shutdown(t.Context())
	go server.Serve(listener)
	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	exchange := func(request header) header {
		for writeHeader(conn, request); ; {
			if h, _, err := readHeader(conn); err != nil {
				t.Fatal(err)
			} else if h.kind != kindAlive {
				return h
			}
		}
	}
	if h := exchange(header{kind: kindRead, version: 98<<15 | 99, length: 1}); unpackLevels(h.offset) != proto.SupportedLevels() {
		t.Errorf("reply to the handshake: %+v", h)
	}
	if h := exchange(header{kind: kindZero, id: 1, chunk: uuid.UUID{1}, version: 1}); h.failure != proto.NewerFormat {
		t.Errorf("reply to a write: %+v", h)
	}
}
