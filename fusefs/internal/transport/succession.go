package transport

import (
	"bytes"
	"errors"
	"runtime"
	"slices"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/succession"
)

// maxRepeats ends a request that has outlived so many crashes, because it may be their cause.
const maxRepeats = 32

// Keep records requests and notifications in a store. It precedes Init and Inherit.
func (d *Device) Keep(store *succession.Store) {
	d.requests, d.notifiers = store.Requests, store.Notifiers
	for r := range d.notifiers.All() {
		d.notifiers.Free(r)
	}
}

// beginNotification records the thread, which may get stuck in the kernel when the process is killed.
func (d *Device) beginNotification() succession.Ref {
	runtime.LockOSThread()
	if d.notifiers == nil {
		return 0
	}
	return d.notifiers.Add(uint64(unix.Gettid()))
}

func (d *Device) endNotification(r succession.Ref) {
	d.notifiers.Free(r)
	runtime.UnlockOSThread()
}

// CheckInit fails unless these options would have agreed on the same protocol as a predecessor did.
func CheckInit(k succession.Kernel, opts *fuse.MountOptions) error {
	_, err := replayInit(fuse.NewProtocolServer(fuse.NewDefaultRawFileSystem(), opts), k)
	return err
}

// Granted reports whether a reply to INIT has a capability.
func Granted(reply []byte, flag uint64) bool {
	m := message(reply) // fuse_init_out: flags and flags2
	return (uint64(uint32(m.size(replyHeader+12)))|uint64(m.size(replyHeader+32))<<32)&flag != 0
}

func replayInit(protocol *fuse.ProtocolServer, k succession.Kernel) (Features, error) {
	if len(k.Init) < headerEnd {
		return Features{}, errors.New("the mount was never completed")
	}
	offered, err := parseInit(k.Init)
	if err != nil {
		return offered, err
	}
	out := make([]byte, smallReply)
	n, _ := protocol.HandleRequest([][]byte{slices.Clone(k.Init)}, [][]byte{out})
	for _, field := range []int{12, 20, 32} { // fuse_init_out: flags, max_write and flags2
		at := replyHeader + field
		if min(n, len(k.InitReply)) < at+4 || !bytes.Equal(out[at:at+4], k.InitReply[at:at+4]) {
			return offered, errors.New("this program needs other FUSE features than the mount has; unmount and mount again")
		}
	}
	return offered, nil
}

// Inherit is Init for the successor of another process. It returns the numbers of the requests that
// were read and not answered. Serve repeats them, or fails those that may have taken effect.
func (d *Device) Inherit(k succession.Kernel, crashed bool) (offered Features, unanswered map[uint64]bool, err error) {
	if offered, err = replayInit(d.protocol, k); err != nil {
		return offered, nil, err
	}
	unanswered = map[uint64]bool{}
	for record, repeats := range d.requests.All() {
		m := message(d.requests.Bytes(record, succession.RequestBytes))
		if m.op() == opInterrupt || m.number() == 0 || unanswered[m.number()] || !d.awaitsReply(m.number()) {
			d.requests.Free(record)
			continue
		}
		if crashed && m.op() != opSetLkw {
			d.requests.Set(record, succession.Key, repeats+1)
		}
		if unanswered[m.number()] = true; m.writesBack() {
			d.retrieving.Add(1)
			d.mapped.Store(true)
		}
		d.inherited = append(d.inherited, newReader(d, record))
	}
	return offered, unanswered, nil
}

// awaitsReply asks the kernel by replying EAGAIN to the request's interrupt. That fails with ENOENT if
// the request is over, and has the interrupt sent again if there was one (fuse_dev_do_write).
func (d *Device) awaitsReply(number uint64) bool {
	_, err := unix.Write(d.fd, errorReply(number|1, unix.EAGAIN))
	return err == nil || err == unix.EINVAL
}

// repeatInherited needs d.mu.
func (d *Device) repeatInherited() {
	for _, r := range d.inherited {
		m := message(r.start)
		length, writesBack := m.size(0), m.writesBack()
		if writesBack {
			length = requestHead
		}
		if length < headerEnd || length > len(m) || !writesBack && !m.repeatable() || d.requests.Get(r.record, succession.Key) > maxRepeats {
			_, _ = unix.Write(d.fd, errorReply(m.number(), unix.EIO)) // fails if the mount is gone
			if r.discard(); writesBack {
				d.retrieving.Done()
			}
			continue
		}
		r.request = r.small[:copy(r.small[:], m[:length])]
		r.parts[0], r.number, r.writesBack, r.isBlocked, r.repeats = r.request, m.number(), writesBack, true, true
		d.blocked = append(d.blocked, r)
		r.track()
		d.gate.inside.Add(1)
		d.readers.Go(func() {
			defer r.discard()
			if !writesBack || r.retrieve() {
				r.reply()
			} else {
				_, _ = unix.Write(d.fd, errorReply(r.request.number(), unix.EIO))
			}
			d.gate.leave()
			d.replied(r)
		})
	}
	d.inherited = nil
}

// repeatable reports whether a request may be handled twice. Setting or releasing a lock again
// changes nothing, and a predecessor that has handed over leaves only requests that have had no effect.
func (m message) repeatable() bool {
	const lookup, getAttr, setAttr, readLink, open, statFS, openDir = 1, 3, 4, 5, 14, 17, 27
	const getLk, access, destroy, poll, lseek, syncFS, statx = 31, 34, 38, 40, 46, 50, 52
	switch m.op() {
	case lookup, getAttr, readLink, opRead, statFS, opRelease, opFsync, opGetXattr, opListXattr, opFlush, openDir, opReleaseDir,
		opFsyncDir, getLk, opSetLk, opSetLkw, access, destroy, poll, opReadDirPlus, lseek, syncFS, statx:
		return true
	case setAttr:
		return m.header().Node == SentinelNode
	case open:
		return m.size(headerEnd)&unix.O_TRUNC == 0 // fuse_open_in
	case opIoctl:
		return m.size(ioctlInSize) == 0
	}
	return false
}
