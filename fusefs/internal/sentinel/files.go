package sentinel

import (
	"bytes"
	"context"
	"encoding/binary"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/transport"
	"github.com/distrifs/distrifs/proto"
)

// The hidden files are in a directory of their own, so that inotify shows nothing in the user's. Its name
// is too long for any other entry.
var dirName = ".distrifs-sync" + strings.Repeat("-", proto.MaxName)

const (
	sentinelName, failingName = "sentinel", "failing"

	sentinelNode = transport.SentinelNode
	failingNode  = sentinelNode - 1<<32
	dirNode      = sentinelNode - 2<<32

	filePages = 2
	forever   = 1 << 30 // seconds
)

// fuse_opcode
const (
	opLookup, opForget, opGetAttr, opSetAttr, opOpen, opRead, opWrite = 1, 2, 3, 4, 14, 15, 16
	opRelease, opGetXattr, opFlush, opIoctl, opBatchForget            = 18, 22, 25, 39, 42
)

// The requests of dirty that are held, and the ioctls by which it paces them. Each takes one as its argument.
const (
	heldPage0, heldPage1, heldWrite = 0, 1, 2 // a READ is named by its page

	hasArrived = 0xdf00 // fails until it has
	release    = 0xdf01
)

var page = os.Getpagesize()

// files serves the hidden files.
type files struct {
	kernel    *transport.Device
	writeBack func(thread uint32) // handles the sentinel's SETATTR

	round    atomic.Pointer[round] // of the latest open
	lastRead atomic.Uint64         // the number of that request
}

// round holds the requests of one call of dirty.
type round struct {
	readPage0 atomic.Bool // its first READ is not held
	held      [3]struct {
		arrived  atomic.Bool
		released context.Context
		release  context.CancelFunc
	}
}

func newRound() *round {
	r := &round{}
	for i := range r.held {
		r.held[i].released, r.held[i].release = context.WithCancel(context.Background())
	}
	return r
}

// setRound ends the round in progress. next may be nil.
func (f *files) setRound(next *round) {
	if last := f.round.Swap(next); last != nil {
		for i := range last.held {
			last.held[i].release()
		}
	}
}

func (f *files) hold(r *round, which, number uint64) {
	f.kernel.WillBlock(number)
	r.held[which].arrived.Store(true)
	select {
	case <-r.held[which].released.Done():
	case <-f.kernel.Ended():
	}
}

// Serve implements transport.Sentinel.
func (f *files) Serve(r transport.Request, number uint64, args []byte) bool {
	if r.Op == opLookup && len(args) == len(dirName)+1 && string(args[:len(dirName)]) == dirName {
		f.kernel.Reply(number, 0, entryOf(dirNode))
		return true
	}
	if r.Node != sentinelNode && r.Node != failingNode && r.Node != dirNode || r.Op == opLookup && len(args) > len(dirName) { // see LookUp
		return false
	}
	if r.Op != opForget {
		body, errno := f.handle(r, number, args)
		f.kernel.Reply(number, errno, body)
	}
	return true
}

func (f *files) handle(r transport.Request, number uint64, args []byte) ([]byte, unix.Errno) {
	order, current := binary.NativeEndian, f.round.Load()
	switch r.Op {
	case opLookup:
		if node, ok := map[string]uint64{sentinelName: sentinelNode, failingName: failingNode}[string(bytes.TrimSuffix(args, []byte{0}))]; ok {
			return entryOf(node), 0
		}
		return nil, unix.ENOENT
	case opSetAttr:
		f.kernel.WillBlock(number)
		f.writeBack(r.Thread)
		fallthrough
	case opGetAttr: // without a timeout, so that each open resets the size
		return bytesOf(&fuse.AttrOut{Attr: attrOf(r.Node)}), 0
	case opOpen:
		f.setRound(newRound())
		return bytesOf(&fuse.OpenOut{OpenFlags: fuse.FOPEN_NOFLUSH}), 0 // a flush would clean the inode
	case opRead: // fuse_read_in has the offset at 8 and the size at 16, as fuse_write_in does
		index := order.Uint64(args[8:]) / uint64(page)
		if f.lastRead.Store(number); index >= filePages {
			return nil, 0
		}
		if r.Node == sentinelNode && current != nil && (index == heldPage1 || current.readPage0.Swap(true)) {
			f.hold(current, index, number)
		}
		return make([]byte, order.Uint32(args[16:])), 0
	case opWrite:
		if r.Node == failingNode || current == nil {
			return nil, unix.EIO
		}
		f.hold(current, heldWrite, number)
		return bytesOf(&fuse.WriteOut{Size: order.Uint32(args[16:])}), 0
	case opIoctl: // fuse_ioctl_in has the command at 12 and its argument at 16
		command, which := order.Uint32(args[12:]), order.Uint64(args[16:])
		if current == nil || which > heldWrite || command != release && !current.held[which].arrived.Load() {
			return nil, unix.EAGAIN
		}
		if command == release {
			current.held[which].release()
		}
		return bytesOf(&fuse.IoctlOut{}), 0
	case opGetXattr:
		return nil, unix.ENODATA
	case opFlush, opRelease:
		return nil, 0
	}
	return nil, unix.EPERM // ENOSYS would turn the request off for all files
}

// forgets reports whether a request says that the kernel has evicted a node.
func forgets(r transport.Request, args []byte, node uint64) bool {
	if r.Op != opBatchForget {
		return r.Op == opForget && r.Node == node
	}
	for one := range slices.Chunk(args[8:], 16) { // fuse_batch_forget_in, fuse_forget_one
		if len(one) == 16 && binary.NativeEndian.Uint64(one) == node {
			return true
		}
	}
	return false
}

func attrOf(node uint64) fuse.Attr {
	attr := fuse.Attr{Ino: node, Mode: unix.S_IFREG | 0o600, Nlink: 1, Size: uint64(filePages * page)}
	attr.Uid, attr.Gid = uint32(os.Geteuid()), uint32(os.Getegid())
	if node == dirNode {
		attr.Mode = unix.S_IFDIR | 0o100
	}
	return attr
}

func entryOf(node uint64) []byte {
	return bytesOf(&fuse.EntryOut{NodeId: node, EntryValid: forever, Attr: attrOf(node)})
}

func bytesOf[T any](v *T) []byte { return unsafe.Slice((*byte)(unsafe.Pointer(v)), unsafe.Sizeof(*v)) }
