package coherence

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// fakeKernel can act before a notification takes effect, and records the last extension.
type fakeKernel struct {
	Kernel
	before   func(off int64)
	inFlight func(request uint64) bool
	extended uint64
	dirLock  chan struct{} // of any directory
	only     string        // if set, the one name whose notification takes that lock
}

func (k *fakeKernel) ExpireEntry(_ uint64, name string) bool {
	if k.only != "" && name != k.only {
		return false
	}
	k.dirLock <- struct{}{}
	<-k.dirLock
	return true
}

func (k *fakeKernel) InodeNotify(_ uint64, off, _ int64) fuse.Status {
	if k.before != nil {
		k.before(off)
	}
	return fuse.OK
}

func (k *fakeKernel) ExtendInode(_, size uint64)   { k.extended = size }
func (*fakeKernel) WillBlock(uint64)               {}
func (k *fakeKernel) InFlight(request uint64) bool { return k.inFlight != nil && k.inFlight(request) }

// fakeFile is a file, and the client that has it open.
type fakeFile struct {
	File
	Leases
	ttl  time.Duration // 0: with leases
	attr client.Attr
	data []byte

	shared bool // the lease
}

func (*fakeFile) Root() proto.InodeID                                    { return proto.RootInode }
func (f *fakeFile) CacheTTL() time.Duration                              { return f.ttl }
func (*fakeFile) AttrTTL(*client.Attr) time.Duration                     { return time.Second }
func (*fakeFile) KeepsPages(proto.InodeID) bool                          { return true }
func (*fakeFile) Written(proto.InodeID)                                  {}
func (*fakeFile) WriteShared() bool                                      { return false }
func (f *fakeFile) OwnsPages(proto.InodeID, client.LeaseGeneration) bool { return !f.shared }
func (f *fakeFile) Private(proto.InodeID) bool                           { return !f.shared }
func (*fakeFile) WriteBack(context.Context, proto.InodeID) error         { return nil }
func (*fakeFile) KeepCache() bool                                        { return true }
func (*fakeFile) Generation() client.LeaseGeneration                     { return 1 }
func (f *fakeFile) Attr() client.Attr                                    { return f.attr }

func (*fakeFile) LeasePages(context.Context, proto.InodeID) (client.LeaseGeneration, func(context.Context) error, error) {
	return 1, nil, nil
}

func (f *fakeFile) GetAttr(context.Context, proto.InodeID) (client.Attr, error) { return f.attr, nil }

func (f *fakeFile) resize(size uint64) {
	f.data = append(f.data, make([]byte, size-min(size, f.attr.Size))...)[:size]
	f.attr.Size = size
	f.attr.Change++
}

func (f *fakeFile) ReadWithin(_ context.Context, p []byte, off, _ int64) (int, error) {
	return bytes.NewReader(f.data).ReadAt(p, off)
}

func (f *fakeFile) PlaceAt(_ context.Context, p []byte, off int64) (int, error) {
	f.resize(max(f.attr.Size, uint64(int(off)+len(p))))
	return copy(f.data[off:], p), nil
}

func (f *fakeFile) AppendContext(ctx context.Context, p []byte, found func(int64)) (int, error) {
	found(int64(len(f.data)))
	return f.PlaceAt(ctx, p, int64(len(f.data)))
}

func (f *fakeFile) AppendPinned(ctx context.Context, p []byte, found func(int64)) (int, error) {
	return f.AppendContext(ctx, p, found)
}

const faultingThread, openingThread = 66, 67

// fixture is a Tracker with one file, which is open for reading and writing.
type fixture struct {
	*Tracker
	t        *testing.T
	kernel   *fakeKernel
	file     *fakeFile
	activity func(thread uint32) procfs.Activity
	using    []uint32 // what a search finds
	searches int
	cached   uint64 // the kernel's size; 0 if /proc does not show it
	id       uint64
	h        *Handle

	writeFlags uint64 // of every visible thread
}

func (*fixture) InRename(thread uint32) procfs.Answer {
	return either(thread == openingThread, procfs.No, procfs.Unknown)
}

func (*fixture) InRestartableLookup(thread uint32) procfs.Answer {
	return either(thread == openingThread, procfs.Yes, procfs.Unknown)
}

func (*fixture) InRead(thread, _ uint32) procfs.Answer {
	return either(thread == faultingThread, procfs.Unknown, procfs.Yes)
}

func (f *fixture) Using(_ string, _ uint32, among ...uint32) []uint32 {
	if len(among) > 0 {
		return slices.DeleteFunc(slices.Clone(f.using), func(thread uint32) bool { return !slices.Contains(among, thread) })
	}
	f.searches++
	return f.using
}

func (f *fixture) Cached(uint32, proto.InodeID) (uint64, bool) { return f.cached, f.cached > 0 }
func (f *fixture) WriteFlags(thread uint32) (uint64, bool)     { return f.writeFlags, thread != 0 }
func (*fixture) Buffers(uint32) int                            { return 1 }
func (*fixture) CopiesNoPage(uint32, bool) procfs.Answer       { return procfs.No }
func (*fixture) SleepsInRead(uint32, string, uint32) bool      { return false }
func (*fixture) Reads(uint32) procfs.Answer                    { return procfs.Unknown }
func (*fixture) InFault(uint32) procfs.Answer                  { return procfs.No }
func (*fixture) InSplice(uint32) procfs.Answer                 { return procfs.No }
func (*fixture) InLockingCall(uint32) procfs.Answer            { return procfs.No }
func (*fixture) AwaitLock(proto.InodeID) error                 { return nil }

func (*fixture) LookUp(context.Context, proto.InodeID, bool) (uint64, error) {
	return 0, errors.ErrUnsupported
}
func (*fixture) Touch(uint32, proto.InodeID) <-chan struct{}   { return nil }
func (*fixture) Refresh(uint32, proto.InodeID) <-chan struct{} { return nil }

func (*fixture) Visible(uint32) bool                      { return true }
func (f *fixture) Notifier(thread uint32) procfs.Activity { return f.activity(thread) }
func (f *fixture) Activity(thread uint32) procfs.Activity { return f.activity(thread) }

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, kernel: &fakeKernel{dirLock: make(chan struct{}, 1)}, id: 2}
	f.file = &fakeFile{ttl: time.Second, attr: client.Attr{Inode: 2, Mode: unix.S_IFREG | 0o644, Nlink: 1, Change: 1}}
	f.activity = func(uint32) procfs.Activity { return procfs.Idle }
	f.Tracker = New(Config{Kernel: f.kernel, Threads: f, Sizes: f, Leases: f.file, Now: time.Now, Log: slog.New(slog.DiscardHandler)})
	f.Keep(&succession.Store{Nodes: succession.NewTable(make([]byte, 256), 16)}, nil)
	f.ReplyEntry(f.request(0), FromCreate, backend.Entry{}, new(f.file.attr))
	f.h = f.Create(f.request(0), f.id, f.file, unix.O_RDWR)
	return f
}

// withSharedFile runs a test in fake time on a file of three pages.
func withSharedFile(t *testing.T, test func(f *fixture, page uint64)) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.write(0, strings.Repeat("x", 3*kernelPage), 0, 0)
		f.stat()
		f.awaitLastWrite(t.Context(), f.id)
		test(f, uint64(kernelPage))
	})
}

func (f *fixture) request(thread uint32) *Request {
	return new(f.Begin(f.t.Context(), &fuse.InHeader{Unique: uint64(thread), Caller: fuse.Caller{Pid: thread}}))
}

func (f *fixture) want(what string, err error, want syscall.Errno) {
	f.t.Helper()
	if err == io.EOF {
		err = nil
	}
	if (err == nil) != (want == 0) || err != nil && proto.KindOf(err).Errno() != want {
		f.t.Errorf("%s: %v, want errno %d", what, err, want)
	}
}

func (f *fixture) stat() {
	r := f.request(7)
	defer r.End()
	f.ReplyAttr(r, new(f.file.attr))
}
func (f *fixture) resizeElsewhere(size uint64) { f.file.resize(size) }

func (f *fixture) truncate(thread uint32, size uint64) {
	r := f.request(thread)
	defer f.BeginTruncate(r, f.id, size)()
	f.file.resize(size)
	f.ReplySetAttr(r, new(f.file.attr), true)
}

func (f *fixture) readPage(off uint64, want syscall.Errno) {
	f.t.Helper()
	_, err := f.Read(f.request(8), f.h, readIn(f.id, off, uint32(kernelPage), 0), make([]byte, kernelPage))
	f.want("read", err, want)
}

func (f *fixture) send(thread uint32, off uint64, text string, flags, writeFlags uint32) error {
	in, nothing := writeIn(f.id, off, 0), func() error { return nil }
	in.Flags, in.WriteFlags = flags, writeFlags
	_, err := f.Write(f.request(thread), f.h, in, []byte(text), nothing, nothing)
	return err
}

func (f *fixture) write(off uint64, text string, flags, writeFlags uint32) {
	f.t.Helper()
	f.want("write", f.send(0, off, text, flags, writeFlags), 0)
}

func (f *fixture) writeBy(thread uint32, off uint64, text string, writeFlags uint32, want syscall.Errno) {
	f.t.Helper()
	f.want("write", f.send(thread, off, text, 0, writeFlags), want)
}

// waitsFor checks that wait returns after event, and not before.
func waitsFor(t *testing.T, wait, event func()) {
	t.Helper()
	var done atomic.Bool
	go func() {
		wait()
		done.Store(true)
	}()
	if time.Sleep(5 * time.Second); done.Load() {
		t.Error("it does not wait")
	}
	event()
	if time.Sleep(time.Second); !done.Load() {
		t.Error("it goes on waiting")
	}
}

func readIn(node, off uint64, size uint32, number uint64) *fuse.ReadIn {
	return &fuse.ReadIn{InHeader: fuse.InHeader{NodeId: node, Unique: number}, Offset: off, Size: size}
}

func writeIn(node, off, number uint64) *fuse.WriteIn {
	return &fuse.WriteIn{InHeader: fuse.InHeader{NodeId: node, Unique: number}, Offset: off}
}

func either[T any](first bool, a, b T) T {
	if first {
		return a
	}
	return b
}
