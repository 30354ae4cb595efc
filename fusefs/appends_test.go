package fusefs

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

func TestMappableDescriptorsWithoutDirectMmap(t *testing.T) {
	f := newFixture(t)
	f.noDirectMmap = true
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

type pinCounter struct {
	file
	pins atomic.Int32
}

func (f *pinCounter) PinLease(context.Context) (func(), error) {
	f.pins.Add(1)
	return func() { f.pins.Add(-1) }, nil
}

// lockedKernel holds the inode lock until its context ends.
type lockedKernel struct {
	kernel
	locked context.Context
}

func (k lockedKernel) ExpireEntry(uint64, string) { <-k.locked.Done() }

func TestSplitAppendPinsTheLease(t *testing.T) {
	for _, end := range []string{"second write", "call returns", "deadlock"} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			locked, unlock := context.WithCancel(t.Context())
			defer unlock()
			_, fh := f.create("a", unix.O_RDWR)
			f.fileSystem.kernel = lockedKernel{f.kernel, locked}
			counter := &pinCounter{file: f.files.open[fh].file}
			f.files.open[fh].file = counter
			wantPins := func(want int32) {
				t.Helper()
				if synctest.Wait(); counter.pins.Load() != want {
					t.Fatalf("%s: %d pins, want %d", end, counter.pins.Load(), want)
				}
			}
			f.write(fh, 0, string(make([]byte, kernelPage-2)), unix.O_APPEND, 0)
			wantPins(0)
			f.write(fh, uint64(kernelPage-2), "ab", unix.O_APPEND, 0)
			wantPins(1)
			switch end {
			case "second write":
				f.write(fh, uint64(kernelPage), "cd", unix.O_APPEND, 0)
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
