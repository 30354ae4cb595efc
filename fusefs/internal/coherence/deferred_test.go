package coherence

import (
	"context"
	"errors"
	"maps"
	"testing"
	"testing/synctest"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/succession"
)

// leaselessFile has write-backs that wait for their result.
type leaselessFile struct {
	File
	result chan error
}

func (f leaselessFile) MergeMappedAt(context.Context, int64, func(client.LeaseGeneration) ([]byte, error)) error {
	return <-f.result
}

func (leaselessFile) ReadAtContext(_ context.Context, p []byte, _ int64) (int, error) {
	return len(p), nil
}

// deferWriteBack has a write-back answered by a recall. pending counts its records in shared memory.
func (f *fixture) deferWriteBack() (result chan error, pending func() int) {
	f.deferredPages = succession.NewTable(make([]byte, 8*kernelPage), 8*succession.DeferredBytes+kernelPage)
	result, pending = make(chan error), func() int { return len(maps.Collect(f.deferredPages.All())) }
	f.file.shared, f.h.file = true, leaselessFile{f.file, result}
	r, in, nothing := f.request(0), writeIn(f.id, 0, 0), func() error { return nil }
	in.WriteFlags = fuse.WRITE_CACHE
	r.Deferred = func() {}
	waitsFor(f.t, func() {
		_, err := f.Write(r, f.h, in, []byte("new"), nothing, nothing)
		f.want("write back", err, 0)
	}, func() { f.Revoke(f.t.Context(), f.Inode(f.id), nil)() })
	return result, pending
}

func TestRequestsFollowADeferredWriteBack(t *testing.T) { // G3
	for name, request := range map[string]func(*fixture){
		"read": func(f *fixture) { f.readPage(0, 0) },
		"direct read": func(f *fixture) {
			in := readIn(f.id, 0, 1, 0)
			in.ReadFlags = fuse.READ_LOCKOWNER
			_, err := f.Read(f.request(8), f.h, in, make([]byte, 1))
			f.want("read", err, 0)
		},
		"write":        func(f *fixture) { f.writeBy(9, 1, "w", 0, 0) },
		"direct write": func(f *fixture) { f.writeBy(9, 1, "w", fuse.WRITE_LOCKOWNER, 0) },
		"truncation":   func(f *fixture) { f.truncate(9, 1) },
		"unlock":       func(f *fixture) { f.Unlocking(f.request(9), false) },
		"handover":     func(f *fixture) { f.want("drain", f.DrainDeferred(f.t.Context()), 0) },
	} {
		t.Run(name, func(t *testing.T) {
			withSharedFile(t, func(f *fixture, _ uint64) {
				result, pending := f.deferWriteBack()
				if pending() != 1 {
					t.Error("a crash would lose the stores")
				}
				waitsFor(f.t, func() { request(f) }, func() { result <- nil })
				if pending() != 0 || f.deferrable.Load() != 0 || f.DeferredError(f.h) != nil {
					t.Errorf("%d write-backs and %d bytes are left", pending(), f.deferrable.Load())
				}
			})
		})
	}
}

func TestEachHandleReportsAFailedDeferredWriteBackOnce(t *testing.T) { // L10
	withSharedFile(t, func(f *fixture, _ uint64) {
		failure, other := errors.New("no lease"), f.Open(f.request(9), f.id, f.file, unix.O_RDWR)
		result, _ := f.deferWriteBack()
		result <- failure
		synctest.Wait()
		for _, h := range []*Handle{f.h, other} {
			if first, second := f.DeferredError(h), f.DeferredError(h); first != failure || second != nil {
				t.Errorf("a handle reports %v and then %v", first, second)
			}
		}
		if err := f.DeferredError(f.Open(f.request(9), f.id, f.file, unix.O_RDWR)); err != nil {
			t.Errorf("a later handle reports %v", err)
		}
	})
}
