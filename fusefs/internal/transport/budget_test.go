package transport

import (
	"encoding/binary"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
)

// holding returns a reader that has read a request of a user. args are its 32-bit words, by offset.
func holding(d *Device, op, user uint32, args map[int]uint32) *reader {
	m := make(message, requestHead)
	binary.NativeEndian.PutUint32(m[headerOp:], op)
	binary.NativeEndian.PutUint32(m[headerUID:], user)
	for at, value := range args {
		binary.NativeEndian.PutUint32(m[at:], value)
	}
	r := &reader{d: d, request: m}
	if op == opWrite {
		r.in, r.parts[1] = &client.Piece{}, make([]byte, 1)
	}
	return r
}

func namedUser(c *fuse.Caller) uint32 { return c.Uid }

func TestUsersAreToldApartWhereRequestsNameNone(t *testing.T) {
	const lookup, noID = 1, 1<<32 - 1
	d := &Device{log: slog.New(slog.DiscardHandler)}
	d.LimitMemory(100*requestCost, func(c *fuse.Caller) uint32 { return c.Pid })
	admit := func(thread uint32) bool {
		_, ok := holding(d, lookup, noID, map[int]uint32{headerThread: thread}).admit()
		return ok
	}
	for admit(1) {
	}
	if !admit(2) {
		t.Error("one user has taken all")
	}
}

func TestEachUserGetsAShareOfTheMemory(t *testing.T) {
	const lookup, forget = 1, 2
	d := &Device{log: slog.New(slog.DiscardHandler)}
	d.LimitMemory(160<<20, namedUser)
	fill := func(r *reader) (n int) {
		for _, ok := r.admit(); ok; _, ok = r.admit() {
			n++
		}
		return n
	}
	for user, c := range []struct {
		op, size uint32
		want     int
	}{{opWrite, MaxWrite, 135}, {opRead, 256 << 10, 55}, {lookup, 0, 44}} {
		if got := fill(holding(d, c.op, uint32(user), map[int]uint32{readSize: c.size})); got != c.want {
			t.Errorf("user %d got %d requests of kind %v, want %d", user, got, Op(c.op), c.want)
		}
	}
	for _, r := range []*reader{
		holding(d, forget, 0, nil), holding(d, opInterrupt, 0, nil), holding(d, opRelease, 0, nil), holding(d, opFlush, 0, nil),
		holding(d, opSetLk, 0, map[int]uint32{headerEnd + 32: unix.F_UNLCK}),
		holding(d, opWrite, 0, map[int]uint32{writeFlags: fuse.WRITE_CACHE}),
		holding(d, lookup, 9, nil),
	} {
		if _, ok := r.admit(); !ok {
			t.Errorf("%+v is refused", r.request.header())
		}
	}
}

func TestCallsBeyondTheShareFailUntilOthersEnd(t *testing.T) {
	const room = 8
	p := &patient{RawFileSystem: fuse.NewDefaultRawFileSystem(), arrived: make(chan string), release: make(chan struct{})}
	dir, _ := mountDevice(t, p, func(d *Device) { p.tell = d.WillBlock; d.LimitMemory((room+1)*requestCost, namedUser) })
	stat := func(name string) error { _, err := os.Stat(filepath.Join(dir, name)); return err }
	results := make(chan error)
	for i := range room {
		go func() { results <- stat("telling" + strconv.Itoa(i)) }()
		<-p.arrived
	}
	wantErrno(t, "stat beyond the share", stat("other"), syscall.ENOMEM)
	close(p.release)
	for range room {
		wantErrno(t, "stat that has waited", <-results, syscall.ENOENT)
	}
	wantErrno(t, "stat afterwards", stat("other"), syscall.ENOENT)
}
