package transport

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/syncx"
)

// SentinelNode is the inode whose SETATTR stands for syncfs; see package sentinel. It has slot 0, which
// no inode of a cluster uses.
const SentinelNode = (1<<31 - 1) << 32

// Sentinel makes the kernel announce syncfs.
type Sentinel interface {
	// Serve sees each request first, and reports whether it has dealt with it.
	Serve(r Request, number uint64, args []byte) (served bool)
	// Cover precedes the reply to a request that has left something to sync.
	Cover(r Request, number uint64) error
}

// SetSentinel precedes Serve.
func (d *Device) SetSentinel(s Sentinel) { d.sentinel = s }

// Reply answers a request for a Sentinel.
func (d *Device) Reply(number uint64, errno unix.Errno, body []byte) {
	m := append(errorReply(number, errno), body...)
	binary.NativeEndian.PutUint32(m, uint32(len(m)))
	_, _ = unix.Write(d.fd, m) // fails if the caller has been killed, or the mount is gone
}

// cover returns the length of the reply, which it replaces with an error if a sync could miss the change.
// An open changes no data by itself, and its handle would leak.
func (r *reader) cover(reply []byte) int {
	const open, create, tmpfile = 14, 35, 51
	m := r.request
	op := m.op()
	// Stores to a mapping send no request, so the open stands for them and for their write-backs.
	changes := !m.repeatable() && !m.writesBack() || op == open && m.size(headerEnd)&unix.O_ACCMODE == unix.O_RDWR
	if errno, _, _ := outcome(op, reply); !changes || errno != 0 {
		return len(reply)
	}
	if r.d.sentinel.Cover(m.header(), m.number()) == nil || op == open || op == create || op == tmpfile {
		return len(reply)
	}
	return copy(reply, errorReply(m.number(), unix.EIO))
}

// AwaitWriteBacks waits until the write-backs that the kernel sent before a request have been answered.
func (d *Device) AwaitWriteBacks(ctx context.Context, number uint64) error {
	d.AwaitEarlier(ctx, number)
	earlier := func(r *reader) bool { return r.writesBack && r.number != 0 && r.number < number }
	for {
		d.mu.Lock()
		waiting := slices.ContainsFunc(d.active, earlier) || slices.ContainsFunc(d.blocked, earlier)
		d.mu.Unlock()
		if !waiting {
			return ctx.Err()
		}
		if err := syncx.Sleep(ctx, time.Millisecond); err != nil {
			return err
		}
	}
}
