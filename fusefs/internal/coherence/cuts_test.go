package coherence

import (
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

const statThread, writeThread = 7, 9

func (f *fixture) askForCapabilities() { f.BeforeBufferedWrite(f.request(writeThread), f.id) }

// withCut has the kernel learn of a truncation to 100 bytes. Its thread is starved until run is called.
func withCut(t *testing.T, test func(f *fixture, run func())) {
	withSharedFile(t, func(f *fixture, _ uint64) {
		var ran atomic.Bool
		f.activity = func(uint32) procfs.Activity { return either(ran.Load(), procfs.Idle, procfs.Activity{}) }
		f.resizeElsewhere(100)
		f.stat()
		test(f, func() { ran.Store(true) })
	})
}

func TestWritesWaitForACut(t *testing.T) { // G1
	for name, begin := range map[string]func(*fixture){
		"buffered":              (*fixture).askForCapabilities,
		"direct":                func(f *fixture) { f.writeBy(writeThread, 100, "a", fuse.WRITE_LOCKOWNER, 0) },
		"after a racing write":  func(f *fixture) { f.writeBy(writeThread, 100, "a", 0, 0); f.askForCapabilities() },
		"after a refused write": func(f *fixture) { f.writeBy(writeThread, 100, "\x00", 0, unix.EINTR); f.askForCapabilities() },
	} {
		t.Run(name, func(t *testing.T) {
			withCut(t, func(f *fixture, run func()) {
				waitsFor(t, func() { begin(f) }, run)
				f.writeBy(writeThread, 101, "\x00", 0, 0)
			})
		})
	}
}

func TestWriteThatACutMayHaveZeroedFails(t *testing.T) { // G1
	for name, c := range map[string]struct {
		thread uint32
		off    uint64
		text   string
		want   syscall.Errno
	}{
		"zero in the cut":   {writeThread, 99, "ab\x00", unix.EINTR},
		"no zero":           {writeThread, 99, "abc", 0},
		"zero before it":    {writeThread, 99, "\x00bc", 0},
		"zero in next page": {writeThread, uint64(kernelPage) - 1, "a\x00", 0},
		"same thread":       {statThread, 100, "\x00", 0},
	} {
		t.Run(name, func(t *testing.T) {
			withCut(t, func(f *fixture, run func()) {
				run()
				f.writeBy(c.thread, c.off, c.text, 0, c.want)
				f.writeBy(writeThread, 100, "\x00", 0, 0)
			})
		})
	}
}

// The write may have copied its data before the cut, and not yet have arrived. G1
func TestGrowthDoesNotHideACutFromAWrite(t *testing.T) {
	withSharedFile(t, func(f *fixture, _ uint64) {
		f.askForCapabilities()
		f.resizeElsewhere(100)
		f.stat()
		f.resizeElsewhere(200)
		f.stat()
		f.writeBy(writeThread, 99, "a\x00", 0, unix.EINTR)
	})
}

func TestLocalChangesOfSizeDoNotDelayOrFailWrites(t *testing.T) {
	withCut(t, func(f *fixture, run func()) {
		run()
		f.askForCapabilities()
		f.truncate(statThread, 50)
		f.writeBy(writeThread, 50, "\x00", 0, 0)
		f.stat()
		f.writeBy(writeThread, 51, "\x00", 0, 0)
		f.activity = func(uint32) procfs.Activity { t.Error("it waits for a thread"); return procfs.Idle }
		f.askForCapabilities()
	})
}

// The kernel may apply the second reply in place of the first. G1
func TestGrowthWaitsForEachThreadThatGotTheNewSize(t *testing.T) {
	withSharedFile(t, func(f *fixture, _ uint64) {
		var ran atomic.Bool
		f.activity = func(thread uint32) procfs.Activity {
			return either(thread != 8 || ran.Load(), procfs.Idle, procfs.Activity{})
		}
		f.resizeElsewhere(100)
		f.stat()
		f.ReplyAttr(f.request(8), new(f.file.attr))
		waitsFor(t, f.askForCapabilities, func() { ran.Store(true) })
	})
}

// The thread would zero the bytes that the truncation has kept. G1
func TestATruncationDoesNotGrowOverASleepingCut(t *testing.T) {
	withCut(t, func(f *fixture, _ func()) {
		f.activity = func(uint32) procfs.Activity { return procfs.OnPage }
		f.want("shorter", f.AwaitCuts(f.request(writeThread), f.id, 50), 0)
		f.want("longer", f.AwaitCuts(f.request(writeThread), f.id, 150), unix.EINTR)
	})
}

// The writer would raise the size over the tail, and the caller of stat would then zero the next append. G5
func TestSmallerSizeIsCancelledWhileAWriterSleeps(t *testing.T) {
	for name, writer := range map[string]procfs.Activity{"for a page": procfs.OnPage, "for an unknown cause": procfs.Asleep} {
		withSharedFile(t, func(f *fixture, page uint64) {
			f.writeBy(writeThread, 3*page, "record", fuse.WRITE_LOCKOWNER, 0)
			f.activity = func(thread uint32) procfs.Activity { return either(thread == writeThread, writer, procfs.Idle) }
			f.resizeElsewhere(100)
			f.stat()
			if _, cuts := f.nodes.tailBelow(f.id, page); cuts {
				t.Errorf("the writer sleeps %s, and the kernel gets the smaller size", name)
			}
		})
	}
}

// Nothing shows that the caller is in lseek, and has the lock for which the writer's next call sleeps.
func TestAQueryDoesNotWaitForGoodForAWriter(t *testing.T) {
	withSharedFile(t, func(f *fixture, page uint64) {
		f.writeBy(writeThread, 3*page, "record", fuse.WRITE_LOCKOWNER, 0)
		f.activity = func(thread uint32) procfs.Activity { return either(thread == writeThread, procfs.Asleep, procfs.Idle) }
		f.resizeElsewhere(100)
		f.kernel.dirLock <- struct{}{}
		seek, began := f.request(statThread), time.Now()
		defer f.QuerySize(seek, f.h)()
		if f.ReplyAttr(seek, new(f.file.attr)); seek.SizeError != nil || time.Since(began) > 2*writerPatience {
			t.Errorf("%v after %v", seek.SizeError, time.Since(began))
		}
		<-f.kernel.dirLock
	})
}
