package samehost

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"unsafe"
	"weak"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/proto"
)

// Shared memory takes the place of the socket for the bytes of large writes: a frame tells where they are, and who
// receives it reads them there. A socket copies them twice, into memory of the kernel that it has to find first.
//
// Each process has one such memory, a file without a name (memfd_create(2)), which buffers are taken from. Who connects
// to the service Shared passes its descriptor on as the first thing, with one byte. The other end reads it, and never writes to it.
// It is sealed against becoming shorter: who reads behind the end of a file gets SIGBUS.
//
// A file is written from there, after its checksums were compared: so the bytes must not change until the answer comes. Where it
// never will, for the connection is broken, the other end may be at it still, or may have been stopped before it began.
// Therefore it is given one end of a pipe, too, and closes that when it reads nothing any more; the kernel does if it is killed.

// sharedBytes is the size of a process's memory: what a mount has unwritten at most by default, and as much for requests on their way
// and for what nobody has given back. Pages that nobody has used take no space.
const sharedBytes = 128 << 20

// maxShared is the largest memory that is taken from others.
const maxShared = 1 << 30

// ownMemory is the memory that this process shares.
type ownMemory struct {
	file  *os.File
	bytes []byte
	taken atomic.Int64
}

// own is nil where the kernel gives no such memory: then all goes through sockets.
var own = sync.OnceValue(func() *ownMemory {
	fd, err := newMemoryFile()
	if err != nil {
		return nil
	}
	m := &ownMemory{file: os.NewFile(uintptr(fd), "memfd")}
	if err = m.file.Truncate(sharedBytes); err == nil {
		err = sealSize(fd)
	}
	if err == nil {
		m.bytes, err = unix.Mmap(fd, 0, sharedBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if err != nil {
		m.file.Close()
		return nil
	}
	return m
})

// withheld is the bytes of the memory that Take does not give.
var withheld atomic.Int64

// Limit has Take give at most n bytes in all. The kernel never frees pages that were used.
func Limit(n int64) { withheld.Store(max(sharedBytes-n, 0)) }

// Take gives n bytes of the memory that this process shares, for good; nil: it is used up.
func Take(n int) []byte {
	m, size := own(), sharedBytes-withheld.Load()
	if m == nil || m.taken.Load() > size-int64(n) {
		return nil
	}
	end := m.taken.Add(int64(n))
	if end > size {
		return nil
	}
	return m.bytes[end-int64(n) : end : end]
}

// Sender is a connection whose other end reads this process's memory.
type Sender struct {
	*net.UnixConn
	Returned *os.File // reading it ends when the other end does so no more. Who closes the connection closes it, too.
}

// Place is how the other end finds something in the memory.
type Place [8]byte

// Place tells where data is, if it is in the memory.
func (Sender) Place(data []byte) (place Place, ok bool) {
	start := uintptr(unsafe.Pointer(unsafe.SliceData(own().bytes)))
	at := uint64(uintptr(unsafe.Pointer(unsafe.SliceData(data))) - start)
	binary.LittleEndian.PutUint64(place[:], at)
	return place, at < sharedBytes
}

// share makes the connection one that passes the memory on.
func share(conn *net.UnixConn) (net.Conn, error) {
	returned, reading, err := os.Pipe()
	if err != nil {
		conn.Close()
		return nil, err
	}
	defer reading.Close()
	if _, _, err := conn.WriteMsgUnix([]byte{0}, unix.UnixRights(int(own().file.Fd()), int(reading.Fd())), nil); err != nil {
		return nil, errors.Join(err, conn.Close(), returned.Close())
	}
	return Sender{conn, returned}, nil
}

// Receiver is the other end of a Sender.
type Receiver struct{ *net.UnixConn }

// Access waits for the memory that the other end passes on. It is called once, before anything is read.
func (r Receiver) Access() (*Access, error) {
	rights := make([]byte, unix.CmsgSpace(3*4)) // room to notice one descriptor too many
	_, n, _, _, err := r.ReadMsgUnix(make([]byte, 1), rights)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("receive shared memory: %w", err)
	}
	messages, err := unix.ParseSocketControlMessage(rights[:max(n, 0)])
	if err != nil || len(messages) != 1 {
		return nil, malformed("the peer sent no memory descriptor")
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 2 {
		for _, fd := range fds {
			unix.Close(fd)
		}
		return nil, malformed("the peer sent no memory descriptor")
	}
	defer unix.Close(fds[0])
	memory, err := attach(fds[0])
	if err != nil {
		unix.Close(fds[1])
		return nil, err
	}
	a := &Access{Memory: memory, pipe: fds[1]}
	a.users.Store(1)
	return a, nil
}

func malformed(detail string) error { return proto.E(proto.Malformed, "share memory", "", detail) }

// Access is what a connection has to the memory of the other end. It is in use from the beginning, and over with the
// last use: only then does the owner take back what he gave up.
type Access struct {
	*Memory
	pipe  int
	users atomic.Int64
}

// Use notes one more use. It is called by who has one.
func (a *Access) Use() { a.users.Add(1) }

// End is the end of one use; a may be nil.
func (a *Access) End() {
	if a != nil && a.users.Add(-1) == 0 {
		unix.Close(a.pipe)
	}
}

// Memory is that of another process. It is let go when nobody knows it any more.
type Memory struct{ bytes []byte }

// attached are those that there are, by their files: many connections have the same one.
var attached struct {
	sync.Mutex
	by map[uint64]weak.Pointer[Memory]
}

func attach(fd int) (*Memory, error) {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return nil, os.NewSyscallError("fstat", err)
	}
	if !cannotShrink(fd) || st.Size <= 0 || st.Size > maxShared {
		return nil, malformed("the descriptor is not a memory file sealed against shrinking")
	}
	attached.Lock()
	defer attached.Unlock()
	if m := attached.by[st.Ino].Value(); m != nil {
		return m, nil
	}
	bytes, err := unix.Mmap(fd, 0, int(st.Size), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil, os.NewSyscallError("mmap", err)
	}
	if attached.by == nil {
		attached.by = map[uint64]weak.Pointer[Memory]{}
	}
	m := &Memory{bytes}
	attached.by[st.Ino] = weak.Make(m)
	runtime.AddCleanup(m, func(ino uint64) { detach(ino, bytes) }, st.Ino)
	return m, nil
}

func detach(ino uint64, bytes []byte) {
	attached.Lock()
	defer attached.Unlock()
	if attached.by[ino].Value() == nil {
		delete(attached.by, ino)
	}
	_ = unix.Munmap(bytes) // it fails for what is not mapped
}

// At gives the n bytes at a place: to be read, as long as m is known. Malformed: they are not all within the memory.
func (m *Memory) At(place Place, n int) ([]byte, error) {
	at := binary.LittleEndian.Uint64(place[:])
	if at > uint64(len(m.bytes)) || uint64(n) > uint64(len(m.bytes))-at {
		return nil, malformed("the range is outside the shared memory")
	}
	return m.bytes[at:][:n:n], nil
}
