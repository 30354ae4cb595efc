package loan

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/samehost"
	"github.com/distrifs/distrifs/proto"
)

// serve starts a server for an address that is this test's own, until the test ends.
func serve(t *testing.T, lend Lend) (address string) {
	t.Helper()
	address = uuid.NewString()
	server, err := Listen(address, lend, nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { server.Serve(ctx); close(ended) }()
	t.Cleanup(func() { stop(); <-ended })
	return address
}

func TestBorrow(t *testing.T) {
	path, content := chunkFile(t)
	address := serve(t, func(chunk uuid.UUID, v proto.Version) (File, Geometry, error) {
		if chunk != someChunk || v != 7 {
			return nil, Geometry{}, proto.WrongVersion
		}
		file, err := os.Open(path)
		return file, someGeometry, err
	})
	r, err := Borrow(address, someChunk, 7)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	got := make([]byte, 10_000)
	if err := r.Read(got, 123); err != nil || !bytes.Equal(got, content[123:10_123]) {
		t.Errorf("a borrowed file: %v, or wrong bytes", err)
	}
	if _, err := r.file.(io.WriterAt).WriteAt([]byte{1}, 0); !errors.Is(err, unix.EBADF) {
		t.Errorf("a borrowed file was written to: %v", err)
	}
	if _, err := Borrow(address, someChunk, 8); proto.KindOf(err) != proto.WrongVersion {
		t.Errorf("a refusal: %v", err)
	}
	if _, err := Borrow("nobody"+address, someChunk, 7); proto.KindOf(err) != proto.Unavailable {
		t.Errorf("nobody there: %v", err)
	}
}

// G9: who sends nonsense is cut off, and others are served on.
func TestNonsenseEndsItsConnection(t *testing.T) {
	path, _ := chunkFile(t)
	address := serve(t, func(uuid.UUID, proto.Version) (File, Geometry, error) {
		file, err := os.Open(path)
		return file, someGeometry, err
	})
	conn, err := samehost.Connect(samehost.Chunks, address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Write(make([]byte, requestSize)); err != nil {
		t.Fatal(err)
	}
	if rest, err := io.ReadAll(conn); len(rest) > 0 || err != nil && !isReset(err) {
		t.Errorf("nonsense was answered with %x, %v", rest, err)
	}
	r, err := Borrow(address, someChunk, 1)
	if err != nil {
		t.Fatal(err)
	}
	r.Close()
}

func isReset(err error) bool { return proto.KindOf(err) == proto.IO }

// An answer without a descriptor, or with an impossible geometry, is refused and leaves
// nothing open.
func TestBadAnswersAreRefused(t *testing.T) {
	path, _ := chunkFile(t)
	for name, g := range map[string]Geometry{
		"no capacity":      {},
		"table in the way": {Capacity: 1 << 20, TableAt: 4096, SealAt: 1 << 20},
		"seal in the way":  {Capacity: 1 << 20, TableAt: 1 << 20, SealAt: -1},
		"too long":         {Capacity: 1 << 20, TableAt: 1 << 20, SealAt: 1 << 20, Length: 1<<20 + 1},
		"far away":         {Capacity: 1 << 20, TableAt: 1 << 62, SealAt: 1 << 20},
	} {
		address := serve(t, func(uuid.UUID, proto.Version) (File, Geometry, error) {
			file, err := os.Open(path)
			return file, g, err
		})
		if _, err := Borrow(address, someChunk, 1); proto.KindOf(err) != proto.Malformed {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestBorrowerReusesItsConnectionWhileItLasts(t *testing.T) {
	path, _ := chunkFile(t)
	address := serve(t, func(_ uuid.UUID, v proto.Version) (File, Geometry, error) {
		if v != 7 {
			return nil, Geometry{}, proto.WrongVersion
		}
		file, err := os.Open(path)
		return file, someGeometry, err
	})
	synctest.Test(t, func(t *testing.T) { // the connection must not expire by itself
		var conns []*net.UnixConn
		b := NewBorrower(func(address string) (*net.UnixConn, error) {
			conn, err := samehost.Connect(samehost.Chunks, address)
			conns = append(conns, conn)
			return conn, err
		})
		time.Sleep(100 * 365 * 24 * time.Hour) // sockets compare deadlines with the real clock
		borrow := func(version proto.Version, want proto.Kind, connections int) {
			t.Helper()
			r, err := b.Borrow(address, someChunk, version, tokenRequest.token)
			if err == nil {
				r.Close()
			}
			if proto.KindOf(err) != want || len(conns) != connections {
				t.Errorf("got %v after %d connections, want %v after %d", err, len(conns), want, connections)
			}
		}
		borrow(7, proto.OK, 1)
		borrow(8, proto.WrongVersion, 1)
		borrow(7, proto.OK, 1)
		conns[0].Close()
		borrow(7, proto.OK, 2)
		time.Sleep(2 * keepIdle)
		if err := conns[1].Close(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("an unused connection stayed open: %v", err)
		}
	})
}
