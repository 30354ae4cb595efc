package fusefs

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
)

// sharedFile has three pages, is open for reading, and is truncated by another mount.
type sharedFile struct {
	*fixture
	hookedKernel
	id, fh uint64
}

// hookedKernel can act before a notification takes effect, and records the last extension.
type hookedKernel struct {
	fakeKernel
	before   func(off int64)
	extended uint64
}

func (k *hookedKernel) InodeNotify(node uint64, off, length int64) fuse.Status {
	if k.before != nil {
		k.before(off)
	}
	k.fakeKernel.InodeNotify(node, off, length)
	return fuse.OK
}

func (k *hookedKernel) ExtendInode(_, size uint64) { k.extended = size }

func withSharedFile(t *testing.T, test func(f *sharedFile, page uint64)) {
	synctest.Test(t, func(t *testing.T) {
		f := &sharedFile{fixture: newFixture(t)}
		f.attach(&f.hookedKernel)
		f.activity = func(uint32) threadActivity { return threadActivity{idle: true} }
		f.id, f.fh = f.create("file", unix.O_RDWR)
		f.write(f.fh, 0, strings.Repeat("x", 3*kernelPage), 0, 0)
		f.stat()
		test(f, uint64(kernelPage))
	})
}

func (f *sharedFile) stat() {
	f.want("stat", f.GetAttr(nil, &fuse.GetAttrIn{InHeader: from(7, f.id)}, &fuse.AttrOut{}), 0)
}

func (f *sharedFile) resizeElsewhere(size uint64) {
	_, err := f.m.SetAttr(f.t.Context(), client.Cred{}, f.inode(f.id), client.SetAttr{Size: &size})
	noError(f.t, err)
}

func (f *sharedFile) readPage(off uint64, want syscall.Errno) {
	f.t.Helper()
	in := &fuse.ReadIn{InHeader: from(8, f.id), Fh: f.fh, Offset: off, Size: uint32(kernelPage)}
	f.want("read", must(f.Read(nil, in, make([]byte, kernelPage))), want)
}

func TestShortReadThatMayPredateAChangeIsRepeated(t *testing.T) { // G5
	for name, change := range map[string]func(f *sharedFile, page uint64){
		"notification": func(f *sharedFile, _ uint64) { f.notify(f.id, -1, 0); f.resizeElsewhere(100) },
		"attributes":   func(f *sharedFile, _ uint64) { f.stat(); f.resizeElsewhere(100) },
		"other page":   func(f *sharedFile, page uint64) { f.notify(f.id, int64(page), 1); f.resizeElsewhere(100) },
		"short count":  func(f *sharedFile, page uint64) { f.resizeElsewhere(100); f.readPage(page, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			withSharedFile(t, func(f *sharedFile, page uint64) {
				f.dropAll(f.id)
				change(f, page)
				f.readPage(0, unix.EIO)
				f.readPage(0, 0)
			})
		})
	}
}

// A mapping with MADV_RANDOM has no read-ahead, so its first READ is its only one.
func TestShortReadAfterARecallOrStatSucceeds(t *testing.T) {
	withSharedFile(t, func(f *sharedFile, page uint64) {
		caches{f.fileSystem}.Revoke(t.Context(), f.inode(f.id), nil)()
		f.resizeElsewhere(page + 100)
		f.readPage(page, 0)
		f.resizeElsewhere(100)
		f.stat()
		f.readPage(0, 0)
	})
}

func TestNotificationWaitsForARepeatedRead(t *testing.T) {
	withSharedFile(t, func(f *sharedFile, _ uint64) {
		var applied atomic.Bool
		f.activity = func(uint32) threadActivity { return threadActivity{idle: applied.Load()} }
		f.resizeElsewhere(100)
		f.readPage(0, unix.EIO)
		waitsFor(t, func() { f.notify(f.id, -1, 0) }, func() {
			f.readPage(0, 0)
			applied.Store(true)
		})
	})
}

// The kernel ignores attributes that it asked for before a notification, which the mount cannot see.
func TestNotificationWaitsForTheFirstShortReadAfterAStat(t *testing.T) { // G5
	withSharedFile(t, func(f *sharedFile, _ uint64) {
		var applied atomic.Bool
		f.activity = func(thread uint32) threadActivity { return threadActivity{idle: thread != 8 || applied.Load()} }
		f.resizeElsewhere(100)
		f.stat()
		f.readPage(0, 0)
		waitsFor(t, func() { f.notify(f.id, -1, 0) }, func() { applied.Store(true) })
	})
}

// A READ beyond the reported size shows that the kernel has ignored it.
func TestShortCountsAfterIgnoredAttributes(t *testing.T) { // G5
	withSharedFile(t, func(f *sharedFile, page uint64) {
		f.dropAll(f.id)
		f.resizeElsewhere(100)
		f.stat()
		first := f.fixture.nodes.beginPages(spanOf(f.id, 0, kernelPage), phaseReading)
		first.expected = 100
		f.notify(f.id, -1, 0)
		f.readPage(page, unix.EIO)
		f.readPage(page, 0)
		ctx := f.begin(nil, new(from(9, f.id)))
		defer ctx.end()
		if err := f.reachedEnd(ctx, first, 100); err != errTruncated {
			t.Errorf("a READ whose count the other has cancelled: %v", err)
		}
	})
}

// Growth must still wait for the thread that cuts the pages to the smaller size.
func TestShortCountDoesNotCountAsGrowth(t *testing.T) { // G5
	withSharedFile(t, func(f *sharedFile, _ uint64) {
		f.resizeElsewhere(100)
		f.before = func(int64) { f.before = nil; f.stat() } // the kernel may ignore it, or not
		f.dropAll(f.id)
		f.resizeElsewhere(200)
		f.readPage(0, 0)
		if f.stat(); f.extended != 200 {
			t.Errorf("the kernel's size was raised to %d, want 200", f.extended)
		}
	})
}

func TestShortReadAfterALocalTruncationSucceeds(t *testing.T) {
	withSharedFile(t, func(f *sharedFile, _ uint64) {
		in := &fuse.SetAttrIn{SetAttrInCommon: fuse.SetAttrInCommon{InHeader: from(7, f.id), Valid: fuse.FATTR_SIZE, Size: 100}}
		f.want("truncate", f.SetAttr(nil, in, &fuse.AttrOut{}), 0)
		f.before = func(int64) { f.before = nil; f.readPage(0, 0) }
		f.dropAll(f.id)
	})
}

func TestNotificationOutlastsAReadThatIsNotRepeated(t *testing.T) {
	withSharedFile(t, func(f *sharedFile, _ uint64) {
		f.resizeElsewhere(100)
		f.readPage(0, unix.EIO)
		began := time.Now()
		if f.notify(f.id, -1, 0); time.Since(began) != retryPatience {
			t.Errorf("it waited %v", time.Since(began))
		}
		f.readPage(0, unix.EIO)
	})
}

// A notification that sleeps has changed attr_version. One that is only runnable may still do so.
func TestShortReadDuringANotification(t *testing.T) { // G5
	for asleep, want := range map[bool]syscall.Errno{true: 0, false: unix.EIO} {
		withSharedFile(t, func(f *sharedFile, _ uint64) {
			f.activity = func(thread uint32) threadActivity { return threadActivity{idle: thread == 8, blocked: asleep} }
			f.resizeElsewhere(100)
			f.stat() // which the kernel may have ignored
			f.before = func(off int64) {
				if off == 0 {
					f.readPage(0, unix.EIO)
					f.readPage(0, want)
				}
			}
			f.dropAll(f.id)
		})
	}
}

func TestSizeDoesNotGrowOverThePaddingOfALaterRead(t *testing.T) { // G5
	withSharedFile(t, func(f *sharedFile, page uint64) {
		f.resizeElsewhere(3*page + 200)
		f.before = func(off int64) {
			if off == 0 {
				f.resizeElsewhere(3*page + 100)
				f.readPage(3*page, 0)
			}
		}
		if f.stat(); f.extended != 3*page+100 {
			t.Errorf("the kernel's size is %d, want %d", f.extended, 3*page+100)
		}
	})
}
