package coherence

import (
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

func TestShortReadThatMayPredateAChangeIsRepeated(t *testing.T) { // G5
	for name, change := range map[string]func(f *fixture, page uint64){
		"notification": func(f *fixture, _ uint64) { f.notify(f.id, -1, 0); f.resizeElsewhere(100) },
		"attributes":   func(f *fixture, _ uint64) { f.stat(); f.resizeElsewhere(100) },
		"other page":   func(f *fixture, page uint64) { f.notify(f.id, int64(page), 1); f.resizeElsewhere(100) },
		"short count":  func(f *fixture, page uint64) { f.resizeElsewhere(100); f.readPage(page, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			withSharedFile(t, func(f *fixture, page uint64) {
				f.dropAll(f.id)
				change(f, page)
				f.readPage(0, unix.EINTR)
				f.readPage(0, 0)
			})
		})
	}
}

// A mapping with MADV_RANDOM has no read-ahead, so its first READ is its only one.
func TestShortReadAfterARecallOrStatSucceeds(t *testing.T) {
	withSharedFile(t, func(f *fixture, page uint64) {
		f.Revoke(t.Context(), f.Inode(f.id), nil)()
		f.resizeElsewhere(page + 100)
		f.readPage(page, 0)
		f.resizeElsewhere(100)
		f.stat()
		f.readPage(0, 0)
	})
}

func TestNotificationWaitsForARepeatedRead(t *testing.T) {
	withSharedFile(t, func(f *fixture, _ uint64) {
		var applied atomic.Bool
		f.activity = func(uint32) procfs.Activity { return either(applied.Load(), procfs.Idle, procfs.Activity{}) }
		f.resizeElsewhere(100)
		f.readPage(0, unix.EINTR)
		waitsFor(t, func() { f.notify(f.id, -1, 0) }, func() {
			f.readPage(0, 0)
			applied.Store(true)
		})
	})
}

// After a failed read-ahead, the kernel reads each page by itself, and only once.
func TestNotificationWaitsForThePageWithTheEnd(t *testing.T) {
	withSharedFile(t, func(f *fixture, page uint64) {
		f.resizeElsewhere(page + 100)
		_, err := f.Read(f.request(8), f.h, readIn(f.id, 0, uint32(3*page), 0), make([]byte, 3*page))
		f.want("read-ahead", err, unix.EINTR)
		f.readPage(0, 0)
		go f.notify(f.id, -1, 0)
		time.Sleep(retryPatience / 2)
		f.readPage(page, 0)
		time.Sleep(retryPatience)
	})
}

// The kernel ignores attributes that it asked for before a notification, which the mount cannot see.
func TestNotificationWaitsForTheFirstShortReadAfterAStat(t *testing.T) { // G5
	withSharedFile(t, func(f *fixture, _ uint64) {
		var applied atomic.Bool
		f.activity = func(thread uint32) procfs.Activity {
			return either(thread != 8 || applied.Load(), procfs.Idle, procfs.Activity{})
		}
		f.file.ttl = 0
		f.Revoke(t.Context(), f.Inode(f.id), nil)()
		f.resizeElsewhere(100)
		f.stat()
		f.readPage(0, 0)
		waitsFor(t, func() { f.notify(f.id, -1, 0) }, func() { applied.Store(true) })
	})
}

// The kernel may have ignored the reported size, and one short count cancels another.
func TestShortCountsAfterIgnoredAttributes(t *testing.T) { // G5
	withSharedFile(t, func(f *fixture, page uint64) {
		f.file.ttl = 0
		f.dropAll(f.id)
		f.resizeElsewhere(100)
		f.stat()
		first, _ := f.nodes.beginPages(f.request(9), spanOf(f.id, 0, kernelPage), phaseReading, nil)
		first.expected, first.outdated = 3*page, func(uint64) bool { return false }
		f.notify(f.id, -1, 0)
		f.readPage(page, unix.EINTR)
		f.readPage(page, 0)
		ctx := f.request(9)
		if err := f.reachedEnd(ctx, first, 100); err != errTruncated {
			t.Errorf("a READ whose count the other has cancelled: %v", err)
		}
	})
}

// Growth must still wait for the thread that cuts the pages to the smaller size.
func TestShortCountDoesNotCountAsGrowth(t *testing.T) { // G5
	withSharedFile(t, func(f *fixture, _ uint64) {
		f.resizeElsewhere(100)
		f.kernel.before = func(int64) { f.kernel.before = nil; f.stat() } // the kernel may ignore it, or not
		f.dropAll(f.id)
		f.resizeElsewhere(200)
		f.readPage(0, 0)
		if f.stat(); f.kernel.extended != 200 {
			t.Errorf("the kernel's size was raised to %d, want 200", f.kernel.extended)
		}
	})
}

func TestShortReadAfterALocalTruncationSucceeds(t *testing.T) {
	withSharedFile(t, func(f *fixture, _ uint64) {
		f.truncate(7, 100)
		f.kernel.before = func(int64) { f.kernel.before = nil; f.readPage(0, 0) }
		f.dropAll(f.id)
	})
}

func TestNotificationOutlastsAReadThatIsNotRepeated(t *testing.T) {
	withSharedFile(t, func(f *fixture, _ uint64) {
		f.resizeElsewhere(100)
		f.readPage(0, unix.EINTR)
		began := time.Now()
		if f.notify(f.id, -1, 0); time.Since(began) != retryPatience {
			t.Errorf("it waited %v", time.Since(began))
		}
		f.readPage(0, unix.EINTR)
	})
}

// A notification that sleeps has changed attr_version. One that is only runnable may still do so.
func TestShortReadDuringANotification(t *testing.T) { // G5
	for asleep, want := range map[bool]syscall.Errno{true: 0, false: unix.EINTR} {
		withSharedFile(t, func(f *fixture, _ uint64) {
			f.activity = func(thread uint32) procfs.Activity {
				return either(thread == 8, procfs.Idle, either(asleep, procfs.Blocked, procfs.Activity{}))
			}
			f.file.ttl = 0
			f.resizeElsewhere(100)
			f.stat() // which the kernel may have ignored
			f.kernel.before = func(off int64) {
				if off == 0 {
					f.readPage(0, unix.EINTR)
					f.readPage(0, want)
				}
			}
			f.dropAll(f.id)
		})
	}
}

func TestSizeDoesNotGrowOverThePaddingOfALaterRead(t *testing.T) { // G5
	withSharedFile(t, func(f *fixture, page uint64) {
		f.resizeElsewhere(3*page + 200)
		f.kernel.before = func(off int64) {
			if off == 0 {
				f.resizeElsewhere(3*page + 100)
				f.readPage(3*page, 0)
			}
		}
		if f.stat(); f.kernel.extended != 3*page+100 {
			t.Errorf("the kernel's size is %d, want %d", f.kernel.extended, 3*page+100)
		}
	})
}

// A count from beyond the end would cancel the reply, and SEEK_END would return the READ's offset.
func TestShortReadWaitsForASizeQuery(t *testing.T) { // G3
	withSharedFile(t, func(f *fixture, page uint64) {
		var applied, answered atomic.Bool
		f.activity = func(thread uint32) procfs.Activity {
			return either(thread != 7 || applied.Load(), procfs.Idle, procfs.Activity{})
		}
		f.dropAll(f.id)
		f.resizeElsewhere(100)
		seek := f.request(7)
		end := f.QuerySize(seek, f.h)
		go func() {
			f.readPage(page, 0)
			answered.Store(true)
		}()
		time.Sleep(retryPatience / 2)
		f.ReplyAttr(seek, new(f.file.attr))
		end()
		if time.Sleep(time.Second); answered.Load() {
			t.Error("the READ was answered before the kernel had the size")
		}
		applied.Store(true)
		if time.Sleep(time.Second); !answered.Load() {
			t.Error("the READ goes on waiting")
		}
	})
}

func TestFragileCountsNeedAQuietMount(t *testing.T) { // G5
	elsewhere := func(f *fixture) { f.notify(f.Node(f.root), -1, 0) }
	for name, test := range map[string]func(*fixture){
		"quiet": func(f *fixture) { f.readPage(0, 0) },
		"busy": func(f *fixture) {
			for range 2 {
				elsewhere(f)
				f.readPage(0, unix.EINTR)
			}
			f.readPage(0, 0)
		},
		"the kernel has asked for the size": func(f *fixture) {
			f.stat()
			elsewhere(f)
			f.readPage(0, 0)
		},
		"page fault": func(f *fixture) {
			elsewhere(f)
			_, err := f.Read(f.request(faultingThread), f.h, readIn(f.id, 0, uint32(kernelPage), 0), make([]byte, kernelPage))
			f.want("read", err, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSharedFile(t, func(f *fixture, _ uint64) {
				f.fragileCounts, f.file.ttl = true, 0
				f.dropAll(f.id)
				f.resizeElsewhere(100)
				test(f)
			})
		})
	}
}

func TestReadAheadBesideABufferedWriterFailsOnce(t *testing.T) {
	withSharedFile(t, func(f *fixture, page uint64) {
		f.askForCapabilities()
		f.resizeElsewhere(page + 100)
		f.cached = page + 100 // /proc shows the size that a helper would bring
		for _, want := range []syscall.Errno{unix.EINTR, 0} {
			_, err := f.Read(f.request(8), f.h, readIn(f.id, 0, uint32(2*page), 0), make([]byte, 2*page))
			f.want("read-ahead", err, want)
		}
	})
}
