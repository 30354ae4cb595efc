package coherence

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/syncx"
)

// slowFile has reads and writes that wait for a test.
type slowFile struct {
	File
	read, write chan struct{}
	reads       atomic.Int32
}

func (f *slowFile) ReadWithin(ctx context.Context, p []byte, off, window int64) (int, error) {
	f.reads.Add(1)
	<-f.read
	return len(p), nil
}

func (f *slowFile) PlaceAt(ctx context.Context, p []byte, off int64) (int, error) {
	<-f.write
	return f.File.PlaceAt(ctx, p, off)
}

func (f *slowFile) MergeMappedAt(context.Context, int64, func(client.LeaseGeneration) ([]byte, error)) error {
	<-f.write
	return nil
}

func (f *fixture) slowDown() *slowFile {
	slow := &slowFile{File: f.file, read: make(chan struct{}), write: make(chan struct{})}
	f.h.file = slow
	return slow
}

func TestAReadWaitsForWrites(t *testing.T) { // G3
	for _, flags := range []uint32{0, fuse.WRITE_LOCKOWNER} {
		withSharedFile(t, func(f *fixture, _ uint64) {
			slow := f.slowDown()
			close(slow.read)
			go f.writeBy(9, 5, "new", flags, 0)
			synctest.Wait()
			waitsFor(t, func() { f.readPage(0, 0) }, func() { close(slow.write) })
			if left := f.nodes.nodes[f.id].pages.requests; slow.reads.Load() != 1 || len(left) > 0 {
				t.Errorf("%d reads, and %d requests are kept", slow.reads.Load(), len(left))
			}
		})
	}
}

// A READ may arrive before a WRITE that the kernel sent earlier. Its page must not outlast that. G3
func TestAWriteDropsThePageOfAReadInProgress(t *testing.T) {
	for _, flags := range []uint32{0, fuse.WRITE_LOCKOWNER} {
		withSharedFile(t, func(f *fixture, _ uint64) {
			slow := f.slowDown()
			close(slow.write)
			f.kernel.before = func(int64) { <-slow.read } // the page is locked
			f.kernel.inFlight = func(request uint64) bool { return request == 8 && !syncx.IsClosed(slow.read) }
			go f.readPage(0, 0)
			f.activity = func(uint32) procfs.Activity { return procfs.Blocked }
			synctest.Wait()
			began := time.Now()
			time.AfterFunc(retryPatience/2, func() { close(slow.read) })
			if f.writeBy(9, 5, "new", flags, 0); time.Since(began) < retryPatience/2 {
				t.Error("the WRITE does not wait for the drop")
			}
		})
	}
}

// A read-ahead may keep other pages locked until a write-back ends, which waits for the recall.
func TestRecallOutlastsPagesThatWaitForAWriteBack(t *testing.T) {
	for _, shared := range []bool{true, false} {
		withSharedFile(t, func(f *fixture, _ uint64) {
			slow, blocked := f.slowDown(), make(chan struct{})
			close(blocked)
			f.file.shared = shared
			f.kernel.before = func(off int64) {
				if off >= 0 {
					<-slow.write
				}
			}
			go f.writeBy(0, 0, "new", fuse.WRITE_CACHE, 0)
			synctest.Wait()
			time.AfterFunc(time.Minute, func() { close(slow.write) })
			f.Revoke(t.Context(), f.Inode(f.id), blocked)()
			if waited := syncx.IsClosed(slow.write); waited == shared { // an exclusive lease needs all pages
				t.Errorf("with a shared lease: %v; the recall waited for the write-back: %v", shared, waited)
			}
			time.Sleep(2 * time.Minute)
		})
	}
}

// Before Linux 5.16, the reply to COPY_FILE_RANGE does neither.
func TestCopyRaisesTheSizeAndCancelsOlderAttributes(t *testing.T) { // G3
	withSharedFile(t, func(f *fixture, page uint64) {
		var notified []int64
		f.kernel.before = func(off int64) { notified = append(notified, off) }
		f.want("copy", f.Extended(f.request(7), f.h, page), 0)
		if len(notified) != 1 || notified[0] != -1 || f.kernel.extended > 3*page {
			t.Errorf("a copy within the file: notifications at %v, size %d", notified, f.kernel.extended)
		}
		f.file.resize(4*page + 5)
		if f.want("copy", f.Extended(f.request(7), f.h, 4*page+5), 0); f.kernel.extended != 4*page+5 || notified[1] != 0 {
			t.Errorf("a copy beyond the end: notifications at %v, size %d", notified, f.kernel.extended)
		}
	})
}

// The READ has fetched the page from before the write, and keeps it locked until its reply.
func TestWriteWaitsForASlowReadAmongMany(t *testing.T) { // G3
	withSharedFile(t, func(f *fixture, page uint64) {
		const slowRead = 100
		var replied atomic.Bool
		f.kernel.inFlight = func(request uint64) bool { return request == slowRead && !replied.Load() }
		read := func(thread uint32, off uint64) {
			_, err := f.Read(f.request(thread), f.h, readIn(f.id, off, uint32(page), 0), make([]byte, page))
			f.want("read", err, 0)
		}
		for range 2 * maxRecentReads {
			read(8, 0)
		}
		read(slowRead, page)
		read(8, 0)
		unlocked := make(chan struct{})
		f.kernel.before = func(int64) { <-unlocked }
		f.activity = func(uint32) procfs.Activity { return procfs.Blocked }
		var written atomic.Bool
		go func() {
			f.writeBy(writeThread, page, "a", 0, 0)
			written.Store(true)
		}()
		if time.Sleep(retryPatience / 2); written.Load() {
			t.Error("the write returns while the READ brings older data")
		}
		replied.Store(true)
		close(unlocked)
		if time.Sleep(time.Second); !written.Load() {
			t.Error("the write goes on waiting")
		}
	})
}

// The page could undo the write. G3
func TestADirectWriteFailsIfItCannotDropItsPages(t *testing.T) {
	withSharedFile(t, func(f *fixture, page uint64) {
		unlocked := make(chan struct{})
		f.kernel.before = func(int64) { <-unlocked }
		go f.writeBy(8, 0, "a", fuse.WRITE_LOCKOWNER, 0)
		synctest.Wait()
		f.writeBy(9, page, "b", fuse.WRITE_LOCKOWNER, unix.EIO)
		close(unlocked)
		f.writeBy(9, page, "b", fuse.WRITE_LOCKOWNER, 0)
	})
}

// Otherwise its stores could reach what another client writes after the truncation. G3
func TestATruncationWaitsForWriteBacks(t *testing.T) {
	withSharedFile(t, func(f *fixture, _ uint64) {
		slow := f.slowDown()
		go f.writeBy(0, 0, "new", fuse.WRITE_CACHE, 0)
		synctest.Wait()
		waitsFor(t, func() { f.BeginTruncate(f.request(writeThread), f.id, 0)() }, func() { close(slow.write) })
	})
}
