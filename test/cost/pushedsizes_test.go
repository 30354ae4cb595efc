package cost

import (
	"context"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// sizeTaker is a kernel that knows one size, and takes a while to change it.
type sizeTaker struct{ size, calls atomic.Uint64 }

const takingTime = time.Second

func (*sizeTaker) DropAttrs(proto.InodeID) bool      { return false }
func (*sizeTaker) DropPages(proto.InodeID)           {}
func (*sizeTaker) DropNames(proto.InodeID, []string) {}

func (*sizeTaker) HasPages(proto.InodeID) bool { return false }

func (k *sizeTaker) RaiseSize(_ context.Context, _ proto.InodeID, size, _ uint64) {
	time.Sleep(takingTime)
	k.size.Store(max(k.size.Load(), size))
	k.calls.Add(1)
}

func (c *cluster) mountKernel() (*client.Client, *sizeTaker) {
	mounted, kernel := c.mount(), &sizeTaker{}
	mounted.SetCaches(kernel)
	settle()
	return mounted, kernel
}

func TestOnlyAMountWithTheFileOpenCostsAPush(t *testing.T) {
	for _, noLeases := range []bool{false, true} {
		run(t, func(t *testing.T, c *cluster) {
			writer, program := c.mount(func(o *client.Options) { o.NoLeases = noLeases }), c.mount()
			reader, kernel := c.mountKernel()
			writeFile(t, writer, "/f", []byte("x"))
			w, size := open(t, writer, "/f", os.O_RDWR), 1
			syncs := func(what string, grow int, pushes int) {
				t.Helper()
				settle()
				c.take()
				for range 5 {
					size += grow
					write(t, w, []byte("x"), size-1)
					expect.NoError(t, w.Sync(t.Context()))
					if pushes == 5 && kernel.size.Load() != uint64(size) {
						t.Errorf("%s: the kernel has %d of %d bytes", what, kernel.size.Load(), size)
					}
				}
				if got := c.take()["PushSize"]; got > pushes {
					t.Errorf("%s, no leases %v: %d pushes, want %d", what, noLeases, got, pushes)
				}
			}
			syncs("alone", 1, 0)
			_, err := reader.Stat(t.Context(), "/f")
			expect.NoError(t, err)
			syncs("cached by a mount", 1, 0)
			open(t, program, "/f", os.O_RDONLY)
			syncs("open in a program", 1, 0)
			r := open(t, reader, "/f", os.O_RDONLY)
			syncs("open in a mount", 1, 5)
			syncs("overwritten", 0, 0)
			expect.NoError(t, r.Close())
			syncs("just closed", 1, 1)
			syncs("closed", 1, 0)
		})
	}
}

// Each writer waits for all mounts at once, and a mount takes the sizes of many writers in one step.
func TestWritersOfOneFileShareTheirPushes(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const writers = 8
		writeFile(t, c.mount(), "/f", nil)
		var files []*client.File
		var kernels []*sizeTaker
		for range writers {
			mounted, kernel := c.mountKernel()
			files, kernels = append(files, open(t, mounted, "/f", os.O_RDWR)), append(kernels, kernel)
		}
		for i, f := range files {
			write(t, f, noise(0, small), i*chunkSize)
		}
		var all sync.WaitGroup
		for i, f := range files {
			all.Go(func() {
				expect.NoError(t, f.Sync(t.Context()))
				for other, kernel := range kernels {
					if size := kernel.size.Load(); other != i && size < uint64(i*chunkSize+small) {
						t.Errorf("mount %d has %d bytes after the sync of mount %d", other, size, i)
					}
				}
			})
		}
		all.Wait()
		for i, kernel := range kernels {
			if calls := kernel.calls.Load(); calls > 2 {
				t.Errorf("mount %d has taken %d sizes", i, calls)
			}
		}
	})
}
