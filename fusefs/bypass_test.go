package fusefs

import (
	"encoding/binary"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/coherence"
	"github.com/distrifs/distrifs/proto"
)

func TestWhichNewFilesBypassTheCache(t *testing.T) {
	for _, c := range []struct {
		flags     uint32
		may, want bool
	}{
		{unix.O_WRONLY, true, true},
		{unix.O_WRONLY | unix.O_EXCL, true, true},
		{unix.O_RDWR | unix.O_TRUNC, true, true},
		{unix.O_RDWR, true, true},
		{unix.O_RDWR, false, false},
		{unix.O_RDONLY, true, false},
		{unix.O_WRONLY, false, true},
	} {
		f := newFixture(t)
		f.useKernel(coherence.Config{DirectWrites: c.may})
		var out fuse.CreateOut
		f.want("create", f.Create(nil, &fuse.CreateIn{InHeader: header(1), Flags: c.flags, Mode: 0o644}, "a", &out), 0)
		if got := out.OpenFlags&fuse.FOPEN_DIRECT_IO != 0; got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

const pageSize = 4096

// dirtyKernel writes a page back when it is told to drop it.
type dirtyKernel struct {
	*fakeKernel
	writeBack func()
}

func (k *dirtyKernel) InodeNotify(node uint64, off, length int64) fuse.Status {
	if k.writeBack != nil {
		k.writeBack()
	}
	k.fakeKernel.InodeNotify(node, off, length)
	return fuse.OK
}

// G3
func TestAnOlderPageDoesNotUndoABypassingWrite(t *testing.T) {
	f := newFixture(t)
	kernel := &dirtyKernel{fakeKernel: f.kernel}
	f.useKernel(coherence.Config{Kernel: kernel, DirectWrites: true})
	node, fh := f.create("a", unix.O_RDWR|unix.O_TRUNC)
	read := func(flags uint32) string {
		buf := make([]byte, 8)
		_, status := f.Read(nil, &fuse.ReadIn{InHeader: header(node), Fh: fh, Size: 8, ReadFlags: flags}, buf)
		f.want("read", status, 0)
		return string(buf)
	}
	read(fuse.READ_LOCKOWNER)
	if f.write(fh, 0, "........", 0, 0); len(f.kernel.notified(node)) > 0 {
		t.Error("pages are dropped of a file that has none")
	}
	page := "S" + read(0)[1:] // a mapping stores to it
	kernel.writeBack = func() { f.write(fh, 0, page, 0, fuse.WRITE_CACHE) }
	f.write(fh, 3, "WW", 0, 0)
	if got := read(0); got != "S..WW..." {
		t.Errorf("after the write: %q", got)
	}
	f.write(fh, 0, "S..SS...", 0, fuse.WRITE_CACHE)
	if got := read(0); got != "S..SS..." {
		t.Errorf("after a later store: %q", got)
	}
}

// The kernel takes the file to be shorter than it is, as when another mount has appended. G3
func TestAnOlderPageDoesNotUndoAnAppend(t *testing.T) {
	f := newFixture(t)
	kernel := &dirtyKernel{fakeKernel: f.kernel}
	f.useKernel(coherence.Config{Kernel: kernel})
	node, fh := f.create("a", unix.O_RDWR|unix.O_APPEND)
	f.write(fh, 0, "...", 0, 0)
	file := f.m.inodes[proto.InodeID(node)]
	file.resize(6)
	copy(file.data, "......")
	page := make([]byte, 8)
	in := &fuse.ReadIn{InHeader: header(node), Fh: fh, Size: 8}
	f.Read(nil, in, page)
	page[0] = 'S'
	kernel.writeBack = func() { f.write(fh, 0, string(page), 0, fuse.WRITE_CACHE) }
	f.write(fh, 3, "WW", unix.O_APPEND, 0)
	if f.Read(nil, in, page); string(page) != "S.....WW" {
		t.Errorf("after the append: %q", page)
	}
}

// countInMapping maps the first page of a file, and counts in its first word until the test ends. No step may be lost.
func countInMapping(t *testing.T, f *os.File) *[pageSize / 8]atomic.Uint64 {
	page, err := unix.Mmap(int(f.Fd()), 0, pageSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	noError(t, err)
	words := (*[pageSize / 8]atomic.Uint64)(unsafe.Pointer(&page[0]))
	stores := make(chan uint64)
	go func() {
		n := uint64(0)
		for ; t.Context().Err() == nil; n++ {
			words[0].Add(1)
			runtime.Gosched()
		}
		stores <- n
	}()
	t.Cleanup(func() {
		if want, got := <-stores, words[0].Load(); got != want {
			t.Errorf("%d of %d stores are there", got, want)
		}
		noError(t, unix.Munmap(page))
	})
	return words
}

// One thread fills a page by write(2), another one counts in it by a mapping. Neither loses a step. G3
func TestKernelWritesBesideAMapping(t *testing.T) {
	m := serving(t, "")
	for name, flags := range map[string]struct{ open, fcntl int }{
		"new":              {},
		"direct":           {unix.O_DIRECT, unix.O_DIRECT},
		"appends":          {unix.O_APPEND, unix.O_APPEND},
		"direct by fcntl":  {0, unix.O_DIRECT},
		"appends by fcntl": {0, unix.O_APPEND},
	} {
		for round := range 3 {
			t.Run(name, func(t *testing.T) {
				f, err := os.OpenFile(m.join(fmt.Sprint(name, round)), os.O_RDWR|os.O_CREATE|flags.open, 0o644)
				noError(t, err)
				defer f.Close()
				_, err = unix.FcntlInt(f.Fd(), unix.F_SETFL, flags.fcntl)
				noError(t, err)
				_, err = f.Write(make([]byte, 8))
				noError(t, err)
				if flags.fcntl&unix.O_APPEND == 0 {
					noError(t, f.Truncate(pageSize))
				}
				words := countInMapping(t, f)
				for n := uint64(1); n < pageSize/8; n++ {
					_, err := f.Write(binary.NativeEndian.AppendUint64(nil, n))
					if got := words[n].Load(); got != n || err != nil {
						t.Fatalf("%d was written (%v), the mapping shows %d", n, err, got)
					}
				}
			})
		}
	}
}

// Asynchronous writes can take all the places that the kernel has for requests in the background. They must not
// all wait for a page then, which needs one to be read or written back.
func TestKernelEndsManyAsynchronousWritesBesideAMapping(t *testing.T) {
	f, err := os.Create(serving(t, "").join("file"))
	noError(t, err)
	defer f.Close()
	noError(t, f.Truncate(pageSize))
	countInMapping(t, f)
	for range 50 {
		writeAtOnce(t, f, 512)
	}
}

// writeAtOnce writes the second word of a file n times with one io_submit(2), and waits for all.
func writeAtOnce(t *testing.T, f *os.File, n uintptr) {
	type iocb struct { // aio_abi.h
		_         [2]uint64
		op, _     uint16
		fd        uint32
		data      *uint64
		size, off uint64
		_         [2]uint64
	}
	const pwrite = 1
	var aio uintptr
	if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, n, uintptr(unsafe.Pointer(&aio)), 0); errno != 0 {
		t.Fatal(errno)
	}
	writes := slices.Repeat([]*iocb{{op: pwrite, fd: uint32(f.Fd()), data: new(uint64), size: 8, off: 8}}, int(n))
	if sent, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, aio, n, uintptr(unsafe.Pointer(&writes[0]))); sent != n {
		t.Errorf("%d of %d writes: %v", sent, n, errno)
	}
	unix.Syscall(unix.SYS_IO_DESTROY, aio, 0, 0) // it waits for them
	runtime.KeepAlive(writes)
}

func TestMappableDescriptorsWithoutDirectMmap(t *testing.T) {
	f := newFixture(t)
	f.useKernel(coherence.Config{NoDirectMmap: true})
	node, _ := f.create("a", unix.O_RDWR)
	for flags, want := range map[uint32]bool{
		unix.O_WRONLY | unix.O_APPEND: true,
		unix.O_WRONLY | unix.O_DIRECT: true,
		unix.O_RDWR | unix.O_APPEND:   false,
		unix.O_RDWR | unix.O_DIRECT:   false,
		unix.O_RDONLY | unix.O_DIRECT: false,
	} {
		var out fuse.OpenOut
		f.want("open", f.Open(nil, &fuse.OpenIn{InHeader: header(node), Flags: flags}, &out), 0)
		if got := out.OpenFlags&fuse.FOPEN_DIRECT_IO != 0; got != want {
			t.Errorf("open with %#x: FOPEN_DIRECT_IO is %v", flags, got)
		}
	}
}

func TestWhichHandlesBypassTheCache(t *testing.T) {
	for name, c := range map[string]struct {
		thread, flags             uint32
		shared, strict, oldKernel bool
		want                      bool
	}{
		"reader":                   {thread: 7},
		"reader and writer":        {thread: 7, flags: unix.O_RDWR, want: true},
		"writer":                   {thread: 7, flags: unix.O_WRONLY, want: true},
		"shared":                   {thread: 7, shared: true, want: true},
		"hidden caller":            {want: true},
		"strictatime":              {thread: 7, strict: true, want: true},
		"shared, Linux 6.1":        {thread: 7, shared: true, oldKernel: true},
		"shared writer, Linux 6.1": {thread: 7, flags: unix.O_WRONLY, shared: true, oldKernel: true, want: true},
	} {
		f := starvedFixture(t)
		f.useKernel(coherence.Config{NoDirectMmap: c.oldKernel, DirectWrites: !c.oldKernel})
		f.m.sharing = c.shared
		f.setAtime(&Options{StrictAtime: c.strict})
		var out fuse.OpenOut
		f.want("open", f.Open(nil, &fuse.OpenIn{InHeader: from(c.thread, f.lookupBy(7, "file").NodeId), Flags: c.flags}, &out), 0)
		if got := out.OpenFlags&fuse.FOPEN_DIRECT_IO != 0; got != c.want {
			t.Errorf("%s: FOPEN_DIRECT_IO is %v", name, got)
		}
	}
}
