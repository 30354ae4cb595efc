package transport

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/internal/waits"
)

// Observer learns of the requests that are about to be answered, while their callers still exist.
// Its methods must not wait.
type Observer interface {
	// Counting reports whether Count is wanted. It is called for every request.
	Counting() bool
	Count(request Request, took time.Duration, read, written int)
	// Finished is called for a request that has had to wait.
	Finished(call *Blocked, errno syscall.Errno)
}

// Request is the header of a request.
type Request struct {
	Op          Op
	Node        uint64
	UID, Thread uint32
}

// Op is a fuse_opcode.
type Op uint32

// OpCount is above every Op that has a name.
const OpCount = Op(len(opNames))

func (o Op) String() string {
	if o >= OpCount {
		return "other"
	}
	return cmp.Or(opNames[o], "other")
}

// Blocked is a request that has had to wait. Of what others may read, only its Waits change.
type Blocked struct {
	Request
	Kind   Kind
	Size   int    // of a READ or WRITE
	Name   string // of the entry in Node that it is about, if any
	Offset uint64 // of a READ
	Began  time.Time
	Waits  waits.Log

	Process uint32 // for the Judge to note

	number  uint64
	verdict Verdict // set by the sweep, under Device.mu
}

// IsRead reports whether the request is a READ.
func (r Request) IsRead() bool { return r.Op == opRead }

// IsLockWait reports whether the request may wait for another program's lock.
func (r Request) IsLockWait() bool { return r.Op == opSetLkw }

// IsCall reports whether the request counts as a program's call. The kernel sends a release in the
// background after the last close, and without credentials (fuse_prepare_release).
func (r Request) IsCall() bool { return r.Op != opRelease && r.Op != opReleaseDir }

// nameOffsets says where the arguments of a request have the name of an entry (fuse.h).
var nameOffsets = map[Op]int{
	1: 0, 6: 0, 10: 0, 11: 0, // LOOKUP, SYMLINK, UNLINK, RMDIR
	9: 8, 12: 8, 13: 8, // MKDIR, RENAME, LINK
	8: 16, 35: 16, 45: 16, // MKNOD, CREATE, RENAME2
}

func (m message) header() Request {
	order := binary.NativeEndian
	return Request{Op(m.op()), order.Uint64(m[headerNode:]), order.Uint32(m[headerUID:]), order.Uint32(m[headerThread:])}
}

// Observe sets the observer. It precedes Serve.
func (d *Device) Observe(o Observer) { d.observer = o }

// track returns the record of a reader's request, and creates it at the first wait. d.mu is held.
func (r *reader) track() *Blocked {
	if b := r.tracked.Load(); b != nil {
		return b
	}
	b := &Blocked{Request: r.request.header(), Kind: r.request.kind(), Size: r.request.dataSize(), Began: time.Now(), number: r.number}
	if at, named := nameOffsets[b.Op]; named && len(r.request) > headerEnd+at {
		name, _, _ := bytes.Cut(r.request[headerEnd+at:], []byte{0})
		b.Name = string(name)
	} else if b.IsRead() && len(r.request) >= writeOffset+8 {
		b.Offset = r.request.offset()
	}
	r.tracked.Store(b)
	return b
}

// Waits returns the log for a request that is about to wait, or nil if it has been answered.
func (d *Device) Waits(number uint64) *waits.Log {
	d.mu.Lock()
	defer d.mu.Unlock()
	if r := d.readerOf(number); r != nil {
		return &r.track().Waits
	}
	return nil
}

// Unfinished returns the requests that are waiting.
func (d *Device) Unfinished() (list []*Blocked) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range d.blocked {
		if b := r.tracked.Load(); b != nil {
			list = append(list, b)
		}
	}
	return list
}

// Ended is closed when the kernel has ended the connection. Handlers may still be running.
func (d *Device) Ended() <-chan struct{} { return d.ended }

// startCounting returns the time if the observer wants the request counted, and otherwise zero.
func (r *reader) startCounting() (began time.Time) {
	if o := r.d.observer; o != nil && o.Counting() {
		began = time.Now()
	}
	return began
}

// observe reports a request that has a reply.
func (r *reader) observe(began time.Time, reply []byte) {
	b := r.tracked.Load()
	if b == nil && began.IsZero() || r.d.observer == nil || len(reply) < replyHeader || r.request.op() == opInterrupt {
		return
	}
	errno, read, written := outcome(r.request.op(), reply)
	if began.IsZero() && r.d.observer.Counting() { // it has waited since before the counting began
		began = b.Began
	}
	if !began.IsZero() {
		r.d.observer.Count(r.request.header(), time.Since(began), read, written)
	}
	if b != nil {
		r.d.observer.Finished(b, errno)
	}
}

// outcome decodes a reply, which is empty if the request takes none.
func outcome(op uint32, reply []byte) (errno syscall.Errno, read, written int) {
	if len(reply) < replyHeader {
		return 0, 0, 0
	}
	switch errno = syscall.Errno(-int32(binary.NativeEndian.Uint32(reply[4:]))); {
	case errno != 0:
	case op == opRead:
		read = len(reply) - replyHeader
	case op == opWrite && len(reply) >= replyHeader+4: // fuse_write_out begins with the size
		written = int(binary.NativeEndian.Uint32(reply[replyHeader:]))
	}
	return errno, read, written
}
