package fusefs

import (
	"encoding/binary"
	"os"
	"runtime"
	"sync/atomic"
	"testing"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

func TestWhichNewFilesBypassTheCache(t *testing.T) {
	for _, c := range []struct {
		flags     uint32
		may, want bool
	}{
		{unix.O_WRONLY, true, true},
		{unix.O_WRONLY | unix.O_EXCL, true, true},
		{unix.O_RDWR, true, true},
		{unix.O_RDWR | unix.O_EXCL, true, false},
		{unix.O_RDONLY, true, false},
		{unix.O_WRONLY, false, false},
	} {
		f := newFixture(t)
		f.mayBypass = c.may
		var out fuse.CreateOut
		f.want("create", f.Create(nil, &fuse.CreateIn{InHeader: header(1), Flags: c.flags, Mode: 0o644}, "a", &out), 0)
		if got := out.OpenFlags&fuse.FOPEN_DIRECT_IO != 0; got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
		if f.Release(nil, &fuse.ReleaseIn{InHeader: header(out.NodeId), Fh: out.Fh}); len(f.bypasses.nodes) > 0 {
			t.Errorf("%+v: it is remembered after its release", c)
		}
	}
}

// dirtyKernel writes a page back when it is told to drop it.
type dirtyKernel struct {
	kernel
	writeBack func()
}

func (k dirtyKernel) InodeNotify(uint64, int64, int64) fuse.Status {
	k.writeBack()
	return fuse.OK
}

// G3
func TestAnOlderPageDoesNotUndoABypassingWrite(t *testing.T) {
	f := newFixture(t)
	f.mayBypass = true
	node, fh := f.create("a", unix.O_RDWR)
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
	f.fileSystem.kernel = dirtyKernel{f.kernel, func() { f.write(fh, 0, page, 0, fuse.WRITE_CACHE) }}
	f.write(fh, 3, "WW", 0, 0)
	if got := read(0); got != "S..WW..." {
		t.Errorf("after the write: %q", got)
	}
	f.write(fh, 0, "S..SS...", 0, fuse.WRITE_CACHE)
	if got := read(0); got != "S..SS..." {
		t.Errorf("after a later store: %q", got)
	}
}

// One thread counts in a new file by write(2), another one in the same page by a mapping. Neither loses a step. G3
func TestKernelWritesBesideAMapping(t *testing.T) {
	f, err := os.Create(serving(t, "").join("counters"))
	noError(t, err)
	defer f.Close()
	noError(t, f.Truncate(pageSize))
	page, err := unix.Mmap(int(f.Fd()), 0, pageSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	noError(t, err)
	defer unix.Munmap(page)
	written, stored := (*atomic.Uint64)(unsafe.Pointer(&page[0])), (*atomic.Uint64)(unsafe.Pointer(&page[64]))
	var over atomic.Bool
	stores := make(chan uint64)
	go func() {
		n := uint64(0)
		for ; !over.Load(); n++ {
			stored.Add(1)
			runtime.Gosched()
		}
		stores <- n
	}()
	for n := uint64(1); n <= 5000 && !t.Failed(); n++ {
		_, err := f.WriteAt(binary.NativeEndian.AppendUint64(nil, n), 0)
		if got := written.Load(); got != n || err != nil {
			t.Errorf("%d was written (%v), the mapping shows %d", n, err, got)
		}
	}
	over.Store(true)
	if want, got := <-stores, stored.Load(); got != want {
		t.Errorf("%d of %d stores are there", got, want)
	}
}
