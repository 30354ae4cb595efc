package transport

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/mountpoint"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/internal/watchdog"
)

// patient is a filesystem in which a name is looked up for as long as a test wants. Interrupts are for
// tests of these alone: Go sends its own threads signals, and then asks again.
type patient struct {
	fuse.RawFileSystem
	tell          func(number uint64)
	arrived       chan string
	release       chan struct{}
	interruptible atomic.Bool
}

func (p *patient) Lookup(interrupt <-chan struct{}, in *fuse.InHeader, name string, _ *fuse.EntryOut) fuse.Status {
	switch {
	case strings.HasPrefix(name, "telling"):
		p.tell(in.Unique)
	case !strings.HasPrefix(name, "silent"):
		return fuse.ENOENT
	}
	if !p.interruptible.Load() {
		interrupt = nil
	}
	select {
	case p.arrived <- name:
	case <-interrupt:
		return fuse.EINTR
	}
	select {
	case <-p.release:
		return fuse.ENOENT
	case <-interrupt:
		return fuse.EINTR
	}
}

func (p *patient) GetAttr(_ <-chan struct{}, _ *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	out.Mode, out.Nlink = fuse.S_IFDIR|0o755, 2
	return fuse.OK
}

// mountPatient gives a folder where it is mounted; served is closed when that has ended.
func mountPatient(t *testing.T) (p *patient, dir string, served chan struct{}) {
	t.Helper()
	p = &patient{RawFileSystem: fuse.NewDefaultRawFileSystem(), arrived: make(chan string), release: make(chan struct{})}
	dir, served = mountDevice(t, p, func(d *Device) { p.tell = d.WillBlock })
	return p, dir, served
}

// mountDevice mounts a filesystem, which hears of its device first.
func mountDevice(t *testing.T, fs fuse.RawFileSystem, hear func(*Device)) (dir string, served chan struct{}) {
	t.Helper()
	testsize.RequireMount(t)
	dir = t.TempDir()
	fd, err := mountpoint.Attach(dir, &mountpoint.Options{Source: "test", Subtype: "test", Data: "default_permissions", Helper: "default_permissions"})
	noError(t, err)
	d, err := New(fd, fs, &fuse.MountOptions{MaxWrite: MaxWrite}, nil, slog.New(slog.DiscardHandler))
	noError(t, err)
	hear(d)
	offered, err := d.Init()
	noError(t, err)
	if !offered.Has(fuse.CAP_ASYNC_READ) {
		t.Errorf("the kernel offers %+v", offered)
	}
	served = make(chan struct{})
	go func() { defer close(served); d.Serve() }()
	t.Cleanup(func() {
		_ = mountpoint.Detach(dir) // an error says that it is not mounted any more
		<-served
	})
	return dir, served
}

// Handlers that wait, for however many requests and whether they say so or not, are in nobody's way.
func TestRequestsAreReadWhileHandlersWait(t *testing.T) {
	for _, how := range []string{"telling", "silent"} {
		p, dir, _ := mountPatient(t)
		var callers sync.WaitGroup
		for i := range 3 * maxActive {
			callers.Go(func() {
				if _, err := os.Stat(filepath.Join(dir, how+strconv.Itoa(i))); !os.IsNotExist(err) {
					t.Error(err)
				}
			})
		}
		for range 3 * maxActive {
			<-p.arrived
		}
		for i := range 100 {
			if _, err := os.Stat(filepath.Join(dir, strconv.Itoa(i))); !os.IsNotExist(err) {
				t.Error(err)
			}
		}
		close(p.release)
		callers.Wait()
	}
}

// oneFile is a filesystem with a file whose writes keep the memory that they came in.
type oneFile struct {
	fuse.RawFileSystem
	takes func(number uint64) *client.Piece
	kept  chan []byte
}

func (f *oneFile) Lookup(_ <-chan struct{}, _ *fuse.InHeader, _ string, out *fuse.EntryOut) fuse.Status {
	out.NodeId, out.Mode, out.Nlink = 2, fuse.S_IFREG|0o666, 1
	return fuse.OK
}

func (f *oneFile) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	if out.Mode, out.Nlink = fuse.S_IFREG|0o666, 1; in.NodeId == fuse.FUSE_ROOT_ID {
		out.Mode = fuse.S_IFDIR | 0o755
	}
	return fuse.OK
}

func (f *oneFile) Open(<-chan struct{}, *fuse.OpenIn, *fuse.OpenOut) fuse.Status { return fuse.OK }

func (f *oneFile) Write(_ <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	n := uint32(len(data))
	piece := f.takes(in.Unique)
	switch {
	case piece == nil:
		data = bytes.Clone(data)
	case &piece.Bytes[0] != &data[0] || f.takes(in.Unique) != nil:
		return 0, fuse.EIO
	}
	f.kept <- data
	return n, fuse.OK
}

// Bytes of large writes stay where the kernel has put them, for as long as their handler wants.
func TestHandlersKeepWhatTheKernelBrought(t *testing.T) {
	sizes := []int{MaxWrite, 100, MaxWrite, smallRequest, MaxWrite / 2, MaxWrite}
	f := &oneFile{RawFileSystem: fuse.NewDefaultRawFileSystem(), kept: make(chan []byte, len(sizes))}
	dir, _ := mountDevice(t, f, func(d *Device) { f.takes = d.TakeBuffer })
	file, err := unix.Open(filepath.Join(dir, "file"), unix.O_WRONLY, 0) // not os: Go's poller would ask the filesystem, and hold up this process
	noError(t, err)
	var want [][]byte
	for i, n := range sizes {
		want = append(want, bytes.Repeat([]byte{byte(i + 1), 2, 3}, n)[:n])
		if _, err := unix.Pwrite(file, want[i], int64(i)*MaxWrite); err != nil {
			t.Errorf("write %d of %d bytes: %v", i, n, err)
			f.kept <- nil
		}
	}
	noError(t, unix.Close(file))
	for i, p := range want {
		if !bytes.Equal(<-f.kept, p) {
			t.Errorf("write %d of %d bytes brought something else, or it was changed", i, len(p))
		}
	}
}

// The watchdog sleeps when nothing is to be done, and wakes up.
func TestRequestsAreReadAfterAPause(t *testing.T) {
	p, dir, _ := mountPatient(t)
	for i := range 3 {
		time.Sleep(2 * watchdog.FirstLook)
		done := make(chan error)
		go func() { _, err := os.Stat(filepath.Join(dir, "silent"+strconv.Itoa(i))); done <- err }()
		<-p.arrived
		_, err := os.Stat(filepath.Join(dir, "other"))
		wantErrno(t, "stat beside one that takes long", err, syscall.ENOENT)
		p.release <- struct{}{}
		wantErrno(t, "stat that takes long", <-done, syscall.ENOENT)
	}
}

// Who waits when the mount is taken away is interrupted: nobody waits for the answer.
func TestHandlersAreInterruptedAtTheEnd(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, to force an unmount")
	}
	for _, how := range []string{"telling", "silent"} {
		p, dir, served := mountPatient(t)
		p.interruptible.Store(true)
		failed := make(chan error)
		go func() { _, err := os.Stat(filepath.Join(dir, how)); failed <- err }()
		<-p.arrived
		if err := unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH); err != nil {
			t.Fatal(err)
		}
		if err := <-failed; err == nil {
			t.Error("an answer came through a mount that is gone")
		}
		<-served
	}
}

func TestWorkWithoutARequestLeavesAnIdleReaderAlone(t *testing.T) {
	idle := &reader{in: client.NewPiece()}
	defer idle.release()
	d := &Device{active: []*reader{idle, {}}}
	if d.WillBlock(0); idle.isBlocked || idle.in == nil {
		t.Error("the reader has lost the buffer into which it reads")
	}
}
