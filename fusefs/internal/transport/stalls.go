package transport

import (
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// The kernel sends no interrupt for a background request, nor for a process that is exiting. A handler
// that waits out an outage would keep such a process from ending. So the requests that have waited
// for sweepInterval are put to a Judge, again and again.

const sweepInterval = time.Second

// Verdict is what becomes of a stalled request.
type Verdict int

// The verdicts.
const (
	Wait    Verdict = iota
	Cancel          // the handler is interrupted, and finds its request Cancelled
	Dismiss         // the kernel gets EINTR now, and the handler finishes its work
)

// Judge decides about a stalled request, while so many are blocked. Only one call runs at a time.
type Judge func(request *Blocked, blocked int) Verdict

// JudgeStalls sets the judge. It precedes Serve.
func (d *Device) JudgeStalls(judge Judge) { d.judge = judge }

// Kind is what a Judge needs to know of a request's arguments.
type Kind int

// The kinds.
const (
	Other     Kind = iota
	Flush          // of a close
	Sync           // of a file or directory
	Unlock         // of a file lock
	PageRead       // for the page cache
	Transfer       // any other READ or WRITE of a program
	WriteBack      // of mapped pages
)

func (m message) kind() Kind {
	const readFlags, lockType = readSize + 4, headerEnd + 32 // fuse_read_in, fuse_lk_in
	switch m.op() {
	case opFlush:
		return Flush
	case opFsync, opFsyncDir:
		return Sync
	case opSetLk, opSetLkw:
		if m.size(lockType) == unix.F_UNLCK {
			return Unlock
		}
	case opRead:
		if m.size(readFlags)&fuse.READ_LOCKOWNER == 0 { // only direct reads name a lock owner
			return PageRead
		}
		return Transfer
	case opWrite:
		if m.writesBack() {
			return WriteBack
		}
		return Transfer
	}
	return Other
}

// Cancelled reports whether nobody wants the result of a waiting request any more. Mapped stores are
// worth saving even after the connection has ended.
func (d *Device) Cancelled(number uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range d.blocked {
		if b := r.tracked.Load(); b != nil && b.number == number {
			return b.verdict == Cancel || d.closed && b.Kind != WriteBack
		}
	}
	return false
}

// armSweep needs d.mu. An idle mount has no timer.
func (d *Device) armSweep() {
	if !d.sweepArmed && d.judge != nil && len(d.blocked) > 0 && !d.closed {
		d.sweepArmed = true
		time.AfterFunc(sweepInterval, d.sweep)
	}
}

func (d *Device) sweep() {
	waiting := d.Unfinished()
	for _, b := range waiting {
		if b.verdict == Wait && time.Since(b.Began) >= sweepInterval {
			d.enforce(b, d.judge(b, len(waiting)))
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sweepArmed = false
	d.armSweep()
}

func (d *Device) enforce(b *Blocked, verdict Verdict) {
	d.mu.Lock()
	b.verdict = verdict
	d.mu.Unlock()
	switch verdict {
	case Cancel:
		d.interrupt(b.number)
	case Dismiss: // the kernel refuses whichever reply comes second
		_ = d.conn.Control(func(fd uintptr) { _, _ = unix.Write(int(fd), errorReply(b.number, unix.EINTR)) })
	}
}
