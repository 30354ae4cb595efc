package coherence

import (
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

const silentThread = 11 // it has sent no request

// withPadding runs a test on a file whose last page is cached with padding.
func withPadding(t *testing.T, test func(f *fixture, size uint64)) {
	withSharedFile(t, func(f *fixture, page uint64) {
		f.writeBy(writeThread, 3*page, "a", 0, 0)
		f.stat()
		f.readPage(3*page, 0)
		test(f, 3*page+1)
	})
}

// starve makes a search find a runnable thread, until run is called.
func (f *fixture) starve() (run func()) {
	var ran atomic.Bool
	f.using = []uint32{silentThread}
	f.activity = func(thread uint32) procfs.Activity {
		return either(thread == silentThread && !ran.Load(), procfs.Running, procfs.Idle)
	}
	return func() { ran.Store(true) }
}

func TestGrowthWaitsForAReaderOfThePadding(t *testing.T) { // G3
	for name, grow := range map[string]func(f *fixture, size uint64){
		"elsewhere":    func(f *fixture, size uint64) { f.resizeElsewhere(size + 10); f.stat() },
		"direct write": func(f *fixture, size uint64) { f.writeBy(writeThread, size, "b", fuse.WRITE_LOCKOWNER, 0) },
		"fallocate": func(f *fixture, size uint64) {
			f.resizeElsewhere(size + 10)
			f.want("fallocate", f.Extended(f.request(writeThread), f.h, size+10), 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withPadding(t, func(f *fixture, size uint64) {
				run := f.starve()
				waitsFor(t, func() { grow(f, size) }, run)
			})
		})
	}
}

func TestGrowthFailsIfAReaderNeverRuns(t *testing.T) { // G3
	withPadding(t, func(f *fixture, size uint64) {
		f.starve()
		f.resizeElsewhere(size + 10)
		r := f.request(statThread)
		if f.ReplyAttr(r, new(f.file.attr)); r.SizeError != errStarved || f.kernel.extended > size {
			t.Errorf("the error is %v, and the kernel's size %d", r.SizeError, f.kernel.extended)
		}
	})
}

func TestOneSearchServesLaterGrowths(t *testing.T) {
	withPadding(t, func(f *fixture, size uint64) {
		for range 10 {
			size++
			f.resizeElsewhere(size)
			f.stat()
			f.readPage(pageStart(size), 0)
		}
		if f.searches != 1 || f.kernel.extended != size {
			t.Errorf("%d searches, and the kernel's size is %d", f.searches, f.kernel.extended)
		}
	})
}

// A splice sends no request, also if its descriptor has sent some for read(2).
func TestGrowthWaitsForASpliceAfterARead(t *testing.T) { // G3
	withPadding(t, func(f *fixture, size uint64) {
		grow := func() {
			size++
			f.resizeElsewhere(size)
			f.stat()
			f.readPage(pageStart(size), 0)
		}
		grow()
		f.QuerySize(f.request(silentThread), f.h)()
		grow()
		waitsFor(t, grow, f.starve())
	})
}

func TestWholePagesGrowWithoutASearch(t *testing.T) {
	withSharedFile(t, func(f *fixture, page uint64) {
		f.readPage(2*page, 0)
		f.resizeElsewhere(5 * page)
		if f.stat(); f.searches != 0 || f.kernel.extended != 5*page {
			t.Errorf("%d searches, and the kernel's size is %d", f.searches, f.kernel.extended)
		}
	})
}

// The WRITE drops its gap, where a READ waits for the recall. That must not wait for the WRITE's last page.
func TestRecallSkipsThePageOfAWriteThatDropsItsGap(t *testing.T) {
	withPadding(t, func(f *fixture, size uint64) {
		last, recalled := pageStart(size)+uint64(kernelPage), make(chan struct{})
		f.activity = func(thread uint32) procfs.Activity {
			return either(thread > openingThread, procfs.Blocked, procfs.Idle)
		}
		var covered atomic.Bool
		f.kernel.before = func(off int64) {
			covered.Store(covered.Load() || off == int64(last)+int64(kernelPage))
			if off == int64(size) || off == int64(last) {
				<-recalled
			}
		}
		f.resizeElsewhere(last + 10)
		go f.writeBy(writeThread, last+10, "b", 0, 0)
		time.Sleep(time.Millisecond)
		f.Revoke(t.Context(), f.Inode(f.id), nil)()
		if close(recalled); !covered.Load() {
			t.Error("the recall has not gone around the locked page")
		}
		time.Sleep(time.Minute)
	})
}

// A successor does not know the kernel's size, so it must not take the whole file for a gap.
func TestGrowthAfterACrashCropsNoWriteBack(t *testing.T) { // G1
	withSharedFile(t, func(f *fixture, page uint64) {
		f.Tracker = New(Config{Kernel: f.kernel, Threads: f, Leases: f.file, Now: f.now, Log: f.log})
		f.h = f.InheritHandle(f.id, f.file, unix.O_RDWR, 0)
		f.nodes.nodes[f.id].inherited = true
		f.InheritFiles(nil)
		kept := page
		f.kernel.before = func(int64) { kept = min(kept, f.nodes.cropWriteBack(span{f.id, 0, page}, make([]byte, page))) }
		if f.stat(); kept != page || f.kernel.extended != 3*page {
			t.Errorf("%d bytes of a page are written back, and the size is %d", kept, f.kernel.extended)
		}
	})
}

func TestGrowthCropsFromASizeThatHasFallenSinceItYielded(t *testing.T) { // G1
	withPadding(t, func(f *fixture, size uint64) {
		f.directWrites = true
		f.nodes.nodes[f.id].pages.growthGap = span{f.id, size + 100, size + 200}
		last := span{f.id, pageStart(size), size + 10}
		zeroed, kept := append([]byte("a"), make([]byte, 10)...), uint64(0)
		f.kernel.before = func(int64) { kept = f.nodes.cropWriteBack(last, zeroed) }
		f.resizeElsewhere(last.end)
		if f.stat(); kept != 1 || f.kernel.extended != last.end {
			t.Errorf("%d bytes of the last page are written back, and the size is %d", kept, f.kernel.extended)
		}
	})
}

// A WRITE may wait long for its lease. Meanwhile other callers give the kernel other sizes.
func TestGapOfAWriteFollowsTheKernelsSize(t *testing.T) { // G1
	page := uint64(kernelPage)
	for name, c := range map[string]struct{ before, during uint64 }{
		"lowered":               {3*page + 300, 3*page + 10},
		"lowered from a border": {4 * page, 3*page + 10},
		"raised":                {3*page + 1, 3*page + 10},
	} {
		t.Run(name, func(t *testing.T) {
			withPadding(t, func(f *fixture, _ uint64) {
				f.directWrites = true
				f.resizeElsewhere(c.before)
				f.stat()
				last, kept := span{f.id, 3 * page, 3*page + 100}, uint64(0)
				meanwhile := func() error {
					f.resizeElsewhere(c.during)
					f.stat()
					f.stat() // the first may have cancelled its own reply
					f.kernel.extended, kept = 0, f.nodes.cropWriteBack(last, make([]byte, 100))
					return nil
				}
				in := writeIn(f.id, c.during, 0)
				in.WriteFlags = fuse.WRITE_LOCKOWNER
				_, err := f.Write(f.request(writeThread), f.h, in, make([]byte, last.end-c.during), meanwhile, func() error { return nil })
				if err != nil || kept != 10 || f.kernel.extended != last.end {
					t.Errorf("%d bytes of the last page are written back, and the size is raised to %d (%v)", kept, f.kernel.extended, err)
				}
			})
		})
	}
}

// The writer may not have run since its reply, and a write-back would zero the page beyond the old size.
func TestFirstReadRaisesTheSizeOfTheLastWrite(t *testing.T) { // G1
	withSharedFile(t, func(f *fixture, page uint64) {
		f.directWrites = true
		f.writeBy(writeThread, 3*page, "a", fuse.WRITE_LOCKOWNER, 0)
		f.writeBy(writeThread, 3*page+1, "b", fuse.WRITE_LOCKOWNER, 0)
		before := f.kernel.extended
		if f.readPage(3*page, 0); before > 3*page || f.kernel.extended != 3*page+2 {
			t.Errorf("the size is raised to %d by the writes, and to %d by the READ", before, f.kernel.extended)
		}
	})
}

// The kernel applies the size of a SETATTR even after a growth, and RWF_APPEND then begins there. G1
func TestSetAttrCannotUndoAGrowth(t *testing.T) {
	t.Run("later growth", func(t *testing.T) {
		withSharedFile(t, func(f *fixture, page uint64) {
			run := f.starve()
			f.ReplySetAttr(f.request(silentThread), new(f.file.attr), false)
			f.using, f.nodes.nodes[f.id].pages.users = nil, nil
			f.resizeElsewhere(5 * page)
			waitsFor(t, f.stat, run)
		})
	})
	t.Run("earlier growth", func(t *testing.T) {
		withSharedFile(t, func(f *fixture, page uint64) {
			f.file.ttl = time.Second // so that the reply gets no newer attributes
			old := f.file.attr
			f.resizeElsewhere(5 * page)
			f.stat()
			f.ReplySetAttr(f.request(writeThread), &old, false)
			if old.Size != 5*page {
				t.Errorf("the reply lowers the size to %d", old.Size)
			}
		})
	})
}

// A write-back that waits for the truncation has zeroed its page from that size on; see shrinkTo.
func TestSizeThatTheKernelIgnoresDuringATruncationIsNotTakenForItsOwn(t *testing.T) { // G1
	withPadding(t, func(f *fixture, size uint64) {
		f.resizeElsewhere(size + 100)
		defer f.BeginTruncate(f.request(writeThread), f.id, size+50)()
		f.stat() // it drops the pages, which cancels its own reply
		if f.stat(); f.nodes.nodes[f.id].likelySize != size {
			t.Errorf("the kernel's size is taken for %d, not %d", f.nodes.nodes[f.id].likelySize, size)
		}
	})
}

// A truncation that extends the file must then still raise the size first; see shrinkTo.
func TestWriteThatFailsAfterItsDataLeavesTheSize(t *testing.T) { // G1
	withPadding(t, func(f *fixture, size uint64) {
		_, err := f.Write(f.request(writeThread), f.h, writeIn(f.id, size, 0), make([]byte, 100), func() error { return nil }, func() error { return io.ErrNoProgress })
		if n := f.nodes.nodes[f.id]; err == nil || n.likelySize != size || n.written > size {
			t.Errorf("the write gave %v, and the size is taken for %d and at least %d", err, n.likelySize, n.written)
		}
	})
}

// The handler may repeat a write that has failed, and then wait for a recall.
func TestRecallDoesNotWaitForAFailedWrite(t *testing.T) {
	withSharedFile(t, func(f *fixture, _ uint64) {
		f.kernel.inFlight = func(request uint64) bool { return request == writeThread }
		fail := func() error { return io.ErrNoProgress }
		_, err := f.Write(f.request(writeThread), f.h, writeIn(f.id, 0, 0), []byte("a"), fail, fail)
		began := time.Now()
		if f.Revoke(t.Context(), f.Inode(f.id), nil)(); err == nil || time.Since(began) > time.Second {
			t.Errorf("the write gave %v, and the recall took %v", err, time.Since(began))
		}
	})
}

// After a truncation that the kernel may have ignored, its size is either the old one or the write's end. G1
func TestAppendMayFollowAWriteAcrossALowerSize(t *testing.T) {
	withSharedFile(t, func(f *fixture, page uint64) {
		f.file.ttl = 0
		f.resizeElsewhere(page)
		f.stat()
		if f.writeBy(writeThread, page-1, "ab", fuse.WRITE_LOCKOWNER, 0); !f.CheckOffset(f.id, page+1).Possible {
			t.Error("an append cannot begin where the write has ended")
		}
	})
}

// The end of a growth must not rule out a size that the kernel has got since. G1
func TestAppendMayFollowATruncationDuringAGrowth(t *testing.T) {
	withSharedFile(t, func(f *fixture, page uint64) {
		f.kernel.before = func(off int64) {
			if off == int64(4*page-1) { // the size is raised
				f.kernel.before, f.cached = nil, 4*page
				f.resizeElsewhere(2 * page)
				f.ReplyRefresh(f.request(8), new(f.file.attr))
			}
		}
		f.resizeElsewhere(4 * page)
		if f.stat(); !f.CheckOffset(f.id, 2*page).Possible {
			t.Error("an append cannot begin at the truncated size")
		}
	})
}

// A reader falls asleep for the last page after the data is written. Repeating an append would store it twice.
func TestAWrittenAppendIsNeverInterrupted(t *testing.T) { // G1
	for name, c := range map[string]struct {
		thread, flags uint32
		callFlags     uint64
		want          unix.Errno
	}{
		"plain": {writeThread, 0, 0, unix.EINTR}, "O_APPEND": {writeThread, unix.O_APPEND, 0, unix.EIO},
		"RWF_APPEND": {writeThread, 0, unix.RWF_APPEND, unix.EIO}, "hidden": {0, 0, 0, unix.EIO},
	} {
		t.Run(name, func(t *testing.T) {
			withPadding(t, func(f *fixture, size uint64) {
				f.resizeElsewhere(size + 10)
				in := writeIn(f.id, size+10-either[uint64](c.flags != 0, 10, 0), 0)
				in.Flags, f.writeFlags = c.flags, c.callFlags
				_, err := f.Write(f.request(c.thread), f.h, in, make([]byte, kernelPage), func() error { return nil }, func() error {
					f.using = []uint32{silentThread}
					f.QuerySize(f.request(silentThread), f.h)()
					f.activity = func(thread uint32) procfs.Activity { return either(thread == silentThread, procfs.OnPage, procfs.Idle) }
					return nil
				})
				f.want("write", err, c.want)
			})
		})
	}
}

// A size that seems too large makes a growth wait for the last WRITE's reply.
func TestMovingAppendsDoesNotWaitForItsOwnWrite(t *testing.T) {
	withPadding(t, func(f *fixture, size uint64) {
		f.resizeElsewhere(2 * size)
		f.stat()
		f.resizeElsewhere(size + 10)
		f.stat()
		f.resizeElsewhere(size + 20)
		var replied atomic.Bool
		f.kernel.inFlight = func(uint64) bool { return !replied.Load() }
		f.writeBy(writeThread, size, "b", fuse.WRITE_LOCKOWNER, 0)
		began := time.Now()
		f.MoveAppends(f.request(writeThread), f.file.attr, size, false, nil)
		if replied.Store(true); time.Since(began) > time.Second {
			t.Errorf("it has waited for %v", time.Since(began))
		}
		time.Sleep(time.Second)
	})
}
