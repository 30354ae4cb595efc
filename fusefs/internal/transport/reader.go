package transport

import (
	"errors"
	"math/bits"
	"runtime"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/activity"
	"github.com/distrifs/distrifs/internal/metrics"
	"github.com/distrifs/distrifs/internal/succession"
)

// reader reads requests and handles them, one at a time.
type reader struct {
	d        *Device
	wake     chan struct{} // activates a parked reader
	in       *client.Piece // receives large requests; nil until needed, or after a handler took it
	resident bool          // see prefault

	tryRead func(fd uintptr) bool // try, for the poller
	waited  bool                  // tryRead found no request at first
	failed  error                 // the result of tryRead
	misses  int                   // consecutive spins that found no request
	skips   int                   // waits to go before the next spin
	request message               // in small: the whole request, or a large one's header
	parts   [2][]byte             // the whole request, in small and in
	small   [smallRequest]byte
	record  succession.Ref // of Device.requests; may be none
	start   []byte         // receives the start of each request, in the record if there is one
	out     []byte         // for most replies
	large   []byte         // for larger ones; nil before the first
	user    uint32         // for whom admit has counted the request

	tracked atomic.Pointer[Blocked] // nil unless the request has had to wait; set under Device.mu

	// Guarded by Device.mu.
	number     uint64 // of the request being handled, or 0
	watched    uint64 // number at the watchdog's last check
	writesBack bool   // that request does
	isBlocked  bool
	repeats    bool // the request of a predecessor, and then exits
}

const (
	spinFor   = 40 * time.Microsecond // a program's request usually follows a reply within 20 µs
	maxMisses = 8

	requestHead  = headerEnd + writeHead // bytes
	smallRequest = 1 << 13
	smallReply   = 1 << 14
	pageSize     = 1 << 12
	replyHeader  = int(unsafe.Sizeof(fuse.OutHeader{}))
	replyHead    = 512 // upper bound of a reply's headers
)

// newReader returns a reader with an inherited record, or with 0 a new one.
func newReader(d *Device, record succession.Ref) *reader {
	r := &reader{d: d, wake: make(chan struct{}, 1), out: make([]byte, smallReply), record: record}
	if record == 0 {
		r.record = d.requests.Add(1)
	}
	if r.record == 0 {
		r.start = make([]byte, succession.RequestSize)
	} else {
		r.start = d.requests.Bytes(r.record, succession.RequestBytes)
	}
	r.tryRead = func(fd uintptr) bool {
		r.failed = r.try(int(fd))
		r.waited = r.waited || r.failed == unix.EAGAIN
		return r.failed != unix.EAGAIN
	}
	return r
}

// aligned returns a buffer whose data, after head bytes, starts on a page boundary: the kernel
// copies page by page.
func aligned(head, size int) []byte {
	memory := make([]byte, head+size+2*pageSize)
	skip := (-int(uintptr(unsafe.Pointer(&memory[0]))+uintptr(head)) & (pageSize - 1))
	return memory[skip : skip+head+size]
}

// release returns the buffer for large requests to its pool.
func (r *reader) release() {
	if r.in != nil {
		r.in.Release()
		r.in = nil
	}
}

// discard ends a reader.
func (r *reader) discard() {
	r.release()
	r.d.requests.Free(r.record)
}

// run serves whenever the reader is active.
func (r *reader) run() {
	defer r.discard()
	for r.serve() == park {
		select {
		case <-r.wake:
		case <-r.d.ended:
			return
		}
	}
}

// serve handles requests while the reader is active.
func (r *reader) serve() next {
	for inRow := 0; ; {
		waited, err := r.next()
		switch {
		case errors.Is(err, unix.EAGAIN):
			if then := r.d.idle(r); then != keepServing {
				return then
			}
			continue
		case err == errPaused:
			r.d.gate.awaitOpen()
			continue
		case errors.Is(err, unix.ENOENT), errors.Is(err, unix.EINTR): // the request was withdrawn
			continue
		case err != nil:
			if !errors.Is(err, unix.ENODEV) {
				r.d.log.Error("cannot read requests from the kernel; the mount is stopping", "error", err)
			}
			r.d.end()
			return exit
		}
		inRow++
		if waited {
			inRow = 0
		}
		r.d.dispatch(r, inRow)
		r.d.watchdog.Touch()
		activity.Note()
		r.reply()
		r.d.gate.leave()
		if then := r.d.replied(r); then != keepServing {
			return then
		}
	}
}

// next reads a request. If none is queued it waits, or returns EAGAIN if another reader does.
func (r *reader) next() (waited bool, err error) {
	r.d.mu.Lock()
	if r.d.poller == nil {
		r.d.poller = r
	}
	wait, blocked := r.d.poller == r, len(r.d.blocked)
	r.d.mu.Unlock()
	if wait {
		waited, err = r.wait()
	} else {
		err = r.try(r.d.fd)
	}
	if err != nil || blocked < Congested {
		return waited, err
	}
	// Thousands of small requests may wait at once; each must not hold a full-size buffer.
	if len(r.parts[1]) < MaxWrite/2 {
		r.parts[1] = slices.Clone(r.parts[1])
		r.release()
	}
	if len(r.large) >= replyHead+2*r.request.replySize() {
		r.large = nil
	}
	return waited, nil
}

// wait is next for the reader that polls.
func (r *reader) wait() (waited bool, err error) {
	if r.spin() {
		return true, nil
	}
	if r.waited = false; r.d.conn.Read(r.tryRead) != nil {
		return false, unix.ENODEV
	}
	return r.waited, r.failed
}

// spin polls for the next request briefly before the reader sleeps, because a program often sends
// one right after its reply and a wake-up costs more than polling. Each miss halves how often it
// polls. With a single P, polling would only hold up other goroutines.
func (r *reader) spin() (found bool) {
	switch {
	case runtime.GOMAXPROCS(0) == 1:
		return false
	case r.skips > 0:
		r.skips--
		return false
	}
	for begin := time.Now(); !found && time.Since(begin) < spinFor; {
		found = r.try(r.d.fd) == nil
	}
	if found {
		r.misses = 0
	} else {
		r.misses = min(r.misses+1, maxMisses)
		r.skips = 1<<r.misses - 1
	}
	return found
}

// try reads a request without waiting. A WRITE's data lands at the start of a piece, which its
// handler may keep. After a success the reader is inside the gate.
func (r *reader) try(fd int) error {
	if r.in == nil {
		r.in, r.resident = client.NewPiece(), false
	}
	r.prefault()
	if !r.d.gate.tryEnter() {
		return errPaused
	}
	r.parts = [2][]byte{r.start, r.in.Bytes[len(r.start)-requestHead:]}
	n, err := unix.Readv(fd, r.parts[:])
	if err == nil && n < headerEnd {
		err = unix.EIO
	}
	if err != nil {
		r.d.gate.leave()
		return err
	}
	start := r.start[:min(n, len(r.start))]
	r.request = r.small[:copy(r.small[:requestHead], start)]
	copy(r.in.Bytes, start[len(r.request):])
	if r.parts[1] = r.in.Bytes[:n-len(r.request)]; n <= len(r.small) {
		r.request = append(r.request, r.parts[1]...)
		r.parts[1] = nil
	}
	if r.parts[0] = r.request; r.request.writesBack() {
		r.d.mapped.Store(true)
	}
	return nil
}

// reply handles the request, and sends and returns the reply.
func (r *reader) reply() []byte {
	if r.request.op() == opNotifyReply {
		r.retrieved()
		return nil
	}
	sentinel := r.d.sentinel
	if sentinel != nil && sentinel.Serve(r.request.header(), r.request.number(), r.request[headerEnd:]) {
		return nil
	}
	out := r.out
	counted, admitted := r.admit()
	if admitted {
		out = r.replyBuffer(r.request.replySize())
	}
	var n int
	if in := r.d.metrics; in != nil { // after the reply, so that the caller does not wait for it
		began, op := metrics.Now(), r.request.op()
		defer func() { in.observe(op, began, out[:n]) }()
	}
	began := r.startCounting()
	n, status := r.handle(out, admitted)
	if !status.Ok() { // it has reached no handler
		n = copy(out, errorReply(r.request.number(), unix.Errno(status)))
	}
	r.d.emulated.observe(r.d, r.request, out[:n])
	if n > 0 && sentinel != nil {
		n = r.cover(out[:n])
	}
	if r.refund(counted); n == 0 { // before the reply, upon which the kernel sends the next
		return nil
	}
	r.observe(began, out[:n])
	switch _, err := unix.Write(r.d.fd, out[:n]); err {
	case nil, unix.ENOENT, unix.ENODEV: // the caller has been killed, or the mount is gone
	default:
		r.d.log.Error("cannot send a reply to the kernel", "request", r.request.op(), "error", err)
	}
	return out[:n]
}

// errorReply returns a reply without data.
func errorReply(number uint64, code unix.Errno) []byte {
	return bytesOf(fuse.OutHeader{Length: uint32(replyHeader), Status: -int32(code), Unique: number})
}

// replyBuffer returns a buffer for a reply with size bytes of data.
func (r *reader) replyBuffer(size int) []byte {
	if replyHead+size <= len(r.out) {
		return r.out
	}
	if len(r.large) < replyHead+size {
		r.large = aligned(replyHeader, replyHead+largeReply(size))
	}
	return r.large
}

// largeReply rounds up the size of a buffer, so that it is seldom replaced.
func largeReply(size int) int { return 1 << bits.Len(uint(size-1)) }
