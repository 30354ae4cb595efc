package transport

import (
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/internal/share"
)

// Each request in progress holds a reader and its buffers. The kernel has one queue, so leaving some
// requests unread would also leave those that the waiting ones depend on. So all are read, and one that
// exceeds its user's share of the memory fails with ENOMEM before it has any effect. That is the one error
// for which the kernel keeps a dentry that it was revalidating, and so the mounts below it.

const (
	// requestCost is the bytes that a waiting request takes besides its data: its reader and stacks.
	requestCost = 48 << 10
	// A user may have so many times what is left free. Half would not hold a full background queue.
	shareOfFree = 8
)

// budget counts the memory of the requests in progress, by user.
type budget struct {
	limit  int // bytes; 0: none
	userOf func(*fuse.Caller) uint32
	warn   rate.Sometimes

	mu    sync.Mutex
	usage share.Usage
}

// LimitMemory bounds the bytes that programs' calls hold. It precedes Serve. userOf finds the user of a
// caller, whom most requests do not name if the mount allows ID maps.
func (d *Device) LimitMemory(bytes int, userOf func(*fuse.Caller) uint32) {
	d.budget.limit, d.budget.userOf, d.budget.warn.Interval = bytes, userOf, time.Minute
}

// cost returns the bytes that a reader's request counts for, and whether it may be refused.
func (r *reader) cost() (bytes int, refusable bool) {
	const forget, destroy, batchForget = 2, 38, 42
	switch r.request.op() {
	case forget, batchForget, opInterrupt, opInit, destroy: // they never wait
		return 0, false
	case opRelease, opReleaseDir, opSetLkw: // the kernel's background queue and the lock waits have bounds
		return 0, false
	}
	switch r.request.kind() {
	case WriteBack: // in the background too, and a recall may need it
		return 0, false
	case Flush, Unlock: // other programs may be waiting for the locks
		return requestCost, false
	}
	bytes = requestCost + len(r.parts[1])
	if len(r.parts[1]) > 0 && r.in != nil { // in this order: the watchdog may release an unused buffer
		bytes = requestCost + MaxWrite
	}
	if size := r.request.replySize(); replyHead+size > smallReply {
		bytes += largeReply(size)
	}
	return bytes, true
}

// admit counts a reader's request unless it must be refused. refund takes what it has counted.
func (r *reader) admit() (counted int, ok bool) {
	b, user := &r.d.budget, r.request.header().UID
	bytes, refusable := r.cost()
	if bytes == 0 || b.limit == 0 {
		return 0, true
	}
	b.mu.Lock()
	if b.usage.Total() > b.limit/16 { // until then it is not worth a look at /proc
		b.mu.Unlock()
		user = b.userOf(&fuse.Caller{Owner: fuse.Owner{Uid: user, Gid: uint32(r.request.size(headerUID + 4))}, Pid: r.request.header().Thread})
		b.mu.Lock()
	}
	r.user = user
	has := b.usage.Of(user)
	if ok = !refusable || has+bytes <= shareOfFree*(b.limit-b.usage.Total()-bytes); ok {
		b.usage.Add(user, bytes)
	}
	b.mu.Unlock()
	if ok {
		return bytes, true
	}
	b.warn.Do(func() {
		r.d.log.Warn("a user's calls in progress have filled their share of the mount's memory; further ones fail with ENOMEM",
			"uid", user, "bytes", has)
	})
	return 0, false
}

func (r *reader) refund(counted int) {
	if b := &r.d.budget; counted > 0 {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.usage.Add(r.user, -counted)
	}
}

// handle runs the handler of an admitted request. A refused WRITE reaches its handler too, but without its
// data, because the kernel may follow the failure with a truncation that the handler must expect.
func (r *reader) handle(out []byte, admitted bool) (n int, status fuse.Status) {
	switch op := r.request.op(); {
	case r.d.emulated.lacks(op):
		return 0, fuse.ENOSYS
	case admitted:
		return r.d.protocol.HandleRequest(r.parts[:], [][]byte{out})
	case op == opWrite:
		return r.d.protocol.HandleRequest([][]byte{r.request[:requestHead]}, [][]byte{out})
	}
	return 0, fuse.Status(unix.ENOMEM)
}
