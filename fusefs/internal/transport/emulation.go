package transport

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Tests can make a Device treat a recent kernel like an older or faulty one. That happens below
// everything else, so the mount and its probe find out as they would on the real kernel.

// emulationVariable holds a key of profiles.
const emulationVariable = "DISTRIFS_TEST_KERNEL"

// profile is how a kernel differs from a recent one.
type profile struct {
	minor         uint32
	flags         uint64 // of INIT that it has
	weakExpiry    bool   // entry notifications ignore all but positive dentries, and take no lock then
	fragileCounts bool   // a READ without data lowers no size if another inode was updated last
}

var profiles = map[string]profile{
	"5.10": {minor: 32, flags: fuse.CAP_HANDLE_KILLPRIV_V2 - 1},
	"5.14": {minor: 36, flags: fuse.CAP_SECURITY_CTX<<1 - 1, fragileCounts: true}, // of RHEL 9
	"5.15": {minor: 34, flags: fuse.CAP_INIT_EXT - 1},
	"6.19": {minor: 45, flags: 1<<64 - 1, weakExpiry: true},
}

// emulation applies a profile. Its methods do nothing if it is nil.
type emulation struct {
	profile
	updated atomic.Uint64 // the node of the last notification, or request other than READ

	mu       sync.Mutex
	positive map[dentry]bool
}

type dentry struct {
	dir  uint64
	name string
}

const maxEmulatedDentries = 1 << 18

func emulate(kernel string) (*emulation, error) {
	p, ok := profiles[kernel]
	switch {
	case kernel == "":
		return nil, nil
	case !ok:
		return nil, fmt.Errorf("%s is %q; use one of %s", emulationVariable, kernel, strings.Join(slices.Sorted(maps.Keys(profiles)), ", "))
	}
	return &emulation{profile: p, positive: map[dentry]bool{}}, nil
}

// offer rewrites an INIT request.
func (e *emulation) offer(m message) message {
	if e == nil {
		return m
	}
	f, err := parseInit(m)
	if err != nil {
		return m
	}
	order, flags := binary.NativeEndian, f.flags&e.flags
	order.PutUint32(m[initMinor:], min(f.minor, e.minor))
	order.PutUint32(m[initFlags:], uint32(flags))
	if flags&fuse.CAP_INIT_EXT != 0 {
		order.PutUint32(m[initFlags2:], uint32(flags>>32))
		return m
	}
	order.PutUint32(m, initFlags2)
	return m[:initFlags2]
}

// lacks reports whether the kernel would not send a request. After ENOSYS the real one stops too.
func (e *emulation) lacks(op uint32) bool {
	const tmpfile, statx = 51, 52
	return e != nil && (op == tmpfile && e.minor < minorTmpfile || op == statx && e.minor < minorStatx)
}

func (e *emulation) bump(node uint64) {
	if e != nil {
		e.updated.Store(node)
	}
}

// observe precedes the sending of a reply.
func (e *emulation) observe(d *Device, m message, reply []byte) {
	const lookup, unlink, rmdir = 1, 10, 11
	const replyError = 4 // its offset
	if e == nil || len(reply) < replyHeader {
		return
	}
	order := binary.NativeEndian
	op, node := m.op(), order.Uint64(m[headerNode:])
	if op != opRead {
		e.bump(node)
	} else if e.fragileCounts && len(reply) == replyHeader && e.updated.Load() != node {
		d.InodeNotify(node, -1, 0) // makes the real kernel ignore the count
	}
	if e.weakExpiry && order.Uint32(reply[replyError:]) == 0 {
		e.observeRename(m)
	}
	if !e.weakExpiry || op != lookup && op != unlink && op != rmdir {
		return
	}
	name, _, _ := bytes.Cut(m[headerEnd:], []byte{0})
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.positive) >= maxEmulatedDentries {
		clear(e.positive)
	}
	e.positive[dentry{node, string(name)}] = len(reply) > replyHeader && order.Uint64(reply[replyHeader:]) != 0
}

// observeRename follows the dentry that a successful rename moves to its new name (d_move).
func (e *emulation) observeRename(m message) {
	const rename, rename2 = 12, 45
	if m.op() != rename && m.op() != rename2 {
		return
	}
	order := binary.NativeEndian
	fromDir, toDir, names, exchange := order.Uint64(m[headerNode:]), order.Uint64(m[headerEnd:]), m[headerEnd+8:], false
	if m.op() == rename2 { // has flags and padding
		names, exchange = names[8:], order.Uint32(names)&unix.RENAME_EXCHANGE != 0
	}
	from, rest, _ := bytes.Cut(names, []byte{0})
	to, _, _ := bytes.Cut(rest, []byte{0})
	e.mu.Lock()
	defer e.mu.Unlock()
	e.positive[dentry{fromDir, string(from)}] = exchange
	e.positive[dentry{toDir, string(to)}] = true
}

func (e *emulation) ignoresEntry(dir uint64, name string) bool {
	if e == nil || !e.weakExpiry {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return !e.positive[dentry{dir, name}]
}
