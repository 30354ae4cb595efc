package coherence

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

type pinCounter struct {
	File
	pins atomic.Int32
}

func (f *pinCounter) PinLease(context.Context) (func(), error) {
	f.pins.Add(1)
	return func() { f.pins.Add(-1) }, nil
}

// lockedKernel holds the inode lock until its context ends.
type lockedKernel struct {
	Kernel
	locked context.Context
}

func (k lockedKernel) ExpireEntry(uint64, string) bool {
	<-k.locked.Done()
	return false
}

func TestSplitAppendPinsTheLease(t *testing.T) {
	for _, end := range []string{"second write", "call returns", "deadlock"} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			locked, unlock := context.WithCancel(t.Context())
			defer unlock()
			f.Tracker.kernel = lockedKernel{f.kernel, locked}
			counter := &pinCounter{File: f.file}
			f.h.file = counter
			wantPins := func(want int32) {
				t.Helper()
				if synctest.Wait(); counter.pins.Load() != want {
					t.Fatalf("%s: %d pins, want %d", end, counter.pins.Load(), want)
				}
			}
			f.write(0, string(make([]byte, kernelPage-2)), unix.O_APPEND, 0)
			wantPins(0)
			f.write(uint64(kernelPage-2), "ab", unix.O_APPEND, 0)
			wantPins(1)
			switch end {
			case "second write":
				f.write(uint64(kernelPage), "cd", unix.O_APPEND, 0)
			case "call returns":
				unlock()
			case "deadlock":
				time.Sleep(maxAppendPin)
			}
			wantPins(0)
			unlock()
			wantPins(0)
		})
	}
}

// With weakExpiry nothing says when the call is over, and the notification would return at once.
func TestSplitAppendPinsTheLeaseWithoutTheInodeLock(t *testing.T) {
	page := uint64(kernelPage)
	for name, end := range map[string]func(*fixture){
		"second write": func(f *fixture) { f.write(2*page, "cd", unix.O_APPEND, 0) },
		"close":        func(f *fixture) { f.Release(f.h) },
		"timeout":      func(*fixture) { time.Sleep(maxAppendPin) },
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.weakExpiry = true
			counter := &pinCounter{File: f.file}
			f.h.file = counter
			for _, pageEnd := range []uint64{page, 2 * page} { // the first was no half of an append
				f.write(pageEnd-2, "ab", unix.O_APPEND, 0)
				if synctest.Wait(); counter.pins.Load() != 1 {
					t.Fatalf("%s: %d pins after a write up to %d", name, counter.pins.Load(), pageEnd)
				}
			}
			end(f)
			if synctest.Wait(); counter.pins.Load() != 0 {
				t.Errorf("%s: the pin stays", name)
			}
			time.Sleep(time.Minute)
		})
	}
}

// remoteAttrs needs an RPC for attributes, which an interruption ends.
type remoteAttrs struct{ *fakeFile }

func (r remoteAttrs) GetAttr(ctx context.Context, _ proto.InodeID) (client.Attr, error) {
	return r.attr, ctx.Err()
}

func TestALockThatIsInterruptedTooLateStillOrdersAppends(t *testing.T) {
	f := newFixture(t)
	f.Tracker.leases = remoteAttrs{f.file}
	h := f.Create(f.request(0), f.id, f.file, unix.O_WRONLY|unix.O_APPEND)
	f.file.resize(100)
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	if f.Locked(&Request{Context: ctx}, h, client.SeenLeased); f.kernel.extended != 100 {
		t.Errorf("the kernel would append at %d, want 100", f.kernel.extended)
	}
}
