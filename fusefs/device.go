package fusefs

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/overseer"
)

// device is the conversation with the kernel: readers take its requests, which go-fuse decodes and
// has the filesystem answer. go-fuse's own loop is not used. Its threads sleep in read(2), of which Go
// knows only after a while that they do not compute; and each request has it wake one thread more, in
// case the handler should wait: together more than half of the cost of a small request.
//
// Here one reader waits in Go's poller, and answers what it reads itself. As long as it does, nobody
// else needs to look for requests, unless
//
//   - the handler is about to wait for somebody: it says so (call.waits);
//   - there is more to read at once, or many bytes are to be moved;
//   - it takes longer than it should, for it waits for something else (overseer).
//
// Then another one is called in.
type device struct {
	fd       int
	file     *os.File // owns fd, which is in Go's poller
	conn     syscall.RawConn
	protocol *fuse.ProtocolServer
	came     func(number uint64)
	log      *slog.Logger
	metrics  *instruments

	readers sync.WaitGroup
	ended   chan struct{} // closed when the kernel has

	mu     sync.Mutex // protects below; a leaf
	duty   []*reader  // who will look for a request when it has answered the one it has
	waiter *reader    // of these: who waits in the poller; nil: nobody
	away   []*reader  // whose handlers wait for somebody
	spare  []*reader
	over   bool // the kernel has ended the conversation

	overseer *overseer.Overseer
}

const (
	maxOnDuty = 16      // readers
	maxSpare  = 16      // readers that are kept
	manyBytes = 1 << 16 // to be moved by a request: somebody else takes what comes meanwhile
	backlog   = 3       // requests in a row that were there already: one more reader pays
)

// newDevice takes over a mount's descriptor. came is called when a request was answered.
func newDevice(fd int, fs fuse.RawFileSystem, opts *fuse.MountOptions, came func(number uint64), log *slog.Logger) (*device, error) {
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	d := &device{
		fd: fd, file: os.NewFile(uintptr(fd), fuseDevice), protocol: fuse.NewProtocolServer(fs, opts), came: came, log: log,
		ended: make(chan struct{}), overseer: overseer.New(),
	}
	var err error
	if d.conn, err = d.file.SyscallConn(); err != nil {
		return nil, errors.Join(err, d.file.Close())
	}
	return d, nil
}

// greet answers the kernel's INIT request and returns what the kernel offers.
func (d *device) greet() (features, error) {
	r := newReader(d)
	d.waiter = r
	if _, err := r.wait(); err != nil {
		return features{}, err
	}
	d.waiter = nil
	defer r.release()
	offered, err := parseInit(r.request)
	if err == nil {
		r.answer()
	}
	return offered, err
}

// serve answers requests until the mount is gone, and all its handlers have ended.
func (d *device) serve() {
	d.mu.Lock()
	d.callIn()
	d.mu.Unlock()
	go d.overseer.Run(d.ended, d.relieve)
	d.readers.Wait()
	<-d.ended
	if err := d.file.Close(); err != nil {
		d.log.Error("cannot close "+fuseDevice, "error", err)
	}
}

// callIn puts one more reader on duty; mu is held.
func (d *device) callIn() {
	if d.over || len(d.duty) >= maxOnDuty {
		return
	}
	var r *reader
	if last := len(d.spare) - 1; last >= 0 {
		r, d.spare = d.spare[last], d.spare[:last]
		r.called <- struct{}{}
	} else {
		r = newReader(d)
		d.readers.Go(r.run)
	}
	r.pass = max(r.pass, 1) // somebody waits: no request is about to follow an answer
	d.duty = append(d.duty, r)
}

// lookOut decides whether a reader may begin with the request it has read while nobody else
// looks for the next one. inRow: how many it has found without waiting, this one included.
func (d *device) lookOut(r *reader, inRow int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.waiter == r {
		d.waiter = nil
	}
	r.number = r.request.number()
	switch moves := r.request.moves(); {
	case d.waiter != nil:
	case moves >= manyBytes, moves > 0 && inRow > 0, inRow >= backlog && len(d.duty) < runtime.GOMAXPROCS(0):
		d.callIn()
	}
}

// waits notes that the handler of a request is about to wait for somebody.
func (d *device) waits(number uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	i := slices.IndexFunc(d.duty, func(r *reader) bool { return r.number == number })
	if i < 0 {
		return // it has said so before
	}
	d.leave(d.duty[i])
}

// handling tells whether the reply to a request that was read has yet to be sent.
func (d *device) handling(number uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	has := func(r *reader) bool { return r.number == number }
	return slices.ContainsFunc(d.duty, has) || slices.ContainsFunc(d.away, has)
}

// takes gives the piece of memory that a request's bytes lie in to its handler. nil: there are none.
func (d *device) takes(number uint64) *client.Piece {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, readers := range [2][]*reader{d.duty, d.away} {
		for _, r := range readers {
			if r.number == number && r.in != nil && len(r.parts[1]) > 0 {
				piece := r.in
				r.in, piece.Bytes = nil, r.parts[1]
				return piece
			}
		}
	}
	return nil
}

// leave takes a reader off duty whose handler waits; mu is held.
func (d *device) leave(r *reader) {
	d.duty = slices.DeleteFunc(d.duty, func(other *reader) bool { return other == r })
	d.away = append(d.away, r)
	r.isAway = true
	if d.over {
		go d.interrupt(r.number)
	}
	if len(r.parts[1]) == 0 { // the request does not lie there
		r.release()
	}
	if len(d.duty) == 0 {
		d.callIn()
	}
}

// relieve takes readers off duty that were at the same request when it was called last: their handlers wait for a
// mutex, or a disk. busy: some are at one.
func (d *device) relieve() (busy bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range slices.Clone(d.duty) {
		if busy = busy || r.number != 0; r.number != 0 && r.number == r.watched {
			d.leave(r)
		}
		r.watched = r.number
	}
	return busy
}

// What a reader does next.
type next int

const (
	goOn    next = iota // it is on duty
	standBy             // it waits until it is called in
	goHome              // it ends
)

// idle decides what a reader does that has found nothing to read.
func (d *device) idle(r *reader) next {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.duty) == 1 && !d.over {
		return goOn // nobody else looks out
	}
	d.duty = slices.DeleteFunc(d.duty, func(other *reader) bool { return other == r })
	return d.dismiss(r)
}

// answered decides what a reader does that has answered a request.
func (d *device) answered(r *reader) next {
	d.came(r.number)
	d.mu.Lock()
	defer d.mu.Unlock()
	r.number = 0
	if !r.isAway {
		return goOn
	}
	d.away = slices.DeleteFunc(d.away, func(other *reader) bool { return other == r })
	r.isAway = false
	return d.dismiss(r)
}

// dismiss needs mu.
func (d *device) dismiss(r *reader) next {
	r.release()
	if d.over || len(d.spare) >= maxSpare {
		return goHome
	}
	d.spare = append(d.spare, r)
	return standBy
}

// end is called by each reader that hears of the end. Handlers under way are interrupted: nobody
// waits for their answers.
func (d *device) end() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.over {
		return
	}
	d.over = true
	close(d.ended)
	d.spare = nil // they hear it
	for _, r := range slices.Concat(d.duty, d.away) {
		if r.number != 0 {
			go d.interrupt(r.number)
		}
	}
}

// interrupt has go-fuse close the channel that a handler was given, as a request of the kernel's does
// (fuse.h: fuse_in_header, fuse_interrupt_in).
func (d *device) interrupt(number uint64) {
	m := make([]byte, headerEnd+8)
	order := binary.NativeEndian
	order.PutUint32(m, uint32(len(m)))
	order.PutUint32(m[headerOp:], opInterrupt)
	order.PutUint64(m[headerNumber:], number|1)
	order.PutUint64(m[headerEnd:], number)
	d.protocol.HandleRequest([][]byte{m}, [][]byte{make([]byte, smallAnswer)})
}

// InodeNotify has the kernel forget a range of a node's pages, and its attributes; off < 0: those alone;
// length 0: up to the end. It may wait for requests that read or write the pages.
//
//	 0  uint32  length of all (fuse.h: fuse_out_header, fuse_notify_inval_inode_out)
//	 4  uint32  2: FUSE_NOTIFY_INVAL_INODE
//	 8  uint64  0
//	16  uint64  node
//	24  int64   off
//	32  int64   length
func (d *device) InodeNotify(node uint64, off, length int64) fuse.Status {
	m := make([]byte, 40)
	order := binary.NativeEndian
	order.PutUint32(m[0:], uint32(len(m)))
	order.PutUint32(m[4:], notifyInvalInode)
	order.PutUint64(m[16:], node)
	order.PutUint64(m[24:], uint64(off))
	order.PutUint64(m[32:], uint64(length))
	return d.send(m)
}

// unreadable is a byte of memory that faults. It is nil if there is none to be had.
var unreadable = sync.OnceValue(func() []byte {
	memory, _ := unix.Mmap(-1, 0, 1, unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	return memory
})

// ExtendInode raises a file's i_size and changes no cached byte. It stores the file's last byte from
// unreadable memory: fuse_notify_store sets the size before it copies, and then fails with EFAULT.
// If it has no effect, the next attributes set the size. It may wait for the last page.
//
//	 0  uint32  length of all (fuse.h: fuse_out_header, fuse_notify_store_out)
//	 4  uint32  4: FUSE_NOTIFY_STORE
//	 8  uint64  0
//	16  uint64  node
//	24  uint64  offset
//	32  uint32  1: bytes that follow at 40
func (d *device) ExtendInode(node, size uint64) {
	m := make([]byte, 40)
	order := binary.NativeEndian
	order.PutUint32(m[0:], uint32(len(m)+1))
	order.PutUint32(m[4:], notifyStore)
	order.PutUint64(m[16:], node)
	order.PutUint64(m[24:], size-1)
	order.PutUint32(m[32:], 1)
	_ = d.conn.Control(func(fd uintptr) { _, _ = unix.Writev(int(fd), [][]byte{m, unreadable()}) })
}

// ExpireEntry has the time of a name end: what is mounted beneath stays.
func (d *device) ExpireEntry(node uint64, name string) { d.entryNotify(node, name, expireOnly) }

// ForgetEntry has the kernel forget a name, and what it knows beneath. Mounts there end.
func (d *device) ForgetEntry(node uint64, name string) { d.entryNotify(node, name, 0) }

// entryNotify tells the kernel of a name. It takes the lock on the directory.
//
//	 0  uint32  length of all (fuse.h: fuse_out_header, fuse_notify_inval_entry_out)
//	 4  uint32  3: FUSE_NOTIFY_INVAL_ENTRY
//	 8  uint64  0
//	16  uint64  node of the directory
//	24  uint32  length of the name
//	28  uint32  flags: 1 is FUSE_EXPIRE_ONLY
//	32  the name, and a zero
func (d *device) entryNotify(node uint64, name string, flags uint32) {
	m := make([]byte, 32, 32+len(name)+1)
	order := binary.NativeEndian
	order.PutUint32(m[0:], uint32(cap(m)))
	order.PutUint32(m[4:], notifyInvalEntry)
	order.PutUint64(m[16:], node)
	order.PutUint32(m[24:], uint32(len(name)))
	order.PutUint32(m[28:], flags)
	d.send(append(append(m, name...), 0))
}

const (
	notifyInvalInode = 2
	notifyInvalEntry = 3
	notifyStore      = 4
	expireOnly       = 1
)

// send writes a message. ENOENT: what it is about is not known; any other error comes with the unmount.
func (d *device) send(m []byte) fuse.Status {
	var err error
	// Not Write: it lets one write go on at a time, and the kernel may have this one wait.
	if closed := d.conn.Control(func(fd uintptr) { _, err = unix.Write(int(fd), m) }); closed != nil {
		return fuse.ENODEV
	}
	return fuse.ToStatus(err)
}
