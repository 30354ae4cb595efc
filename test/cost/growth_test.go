package cost

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// wantPredicted checks that the master has arrived at the attributes that a has computed itself.
func (c *cluster) wantPredicted(a *client.Client, name string) {
	c.t.Helper()
	got, err := a.Stat(c.t.Context(), name)
	expect.NoError(c.t, err)
	want, err := c.mount().Stat(c.t.Context(), name)
	expect.NoError(c.t, err)
	if got.Size != want.Size || got.Blocks != want.Blocks || got.Change != want.Change || !got.Mtime.Equal(want.Mtime) || !got.Ctime.Equal(want.Ctime) {
		c.t.Errorf("%s has %+v, but %+v at the master", name, got, want)
	}
}

func TestCostOfGrowingByTruncation(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a := t.Context(), c.owner()
		f := open(t, a, "/d/f", os.O_RDWR|os.O_CREATE)
		grow := func(from, to int) {
			for i := from; i < to; i++ {
				expect.NoError(t, f.Truncate(ctx, int64(i+1)*small))
				write(t, f, noise(i, small), i*small)
			}
		}
		c.costs("a new file", counts{
			operations: 2*files + 1, messages: 2, logSyncs: 2, writes: replicas * files, bytesWritten: replicas * files * small,
		}, func() { grow(0, files) })

		// The replicas are now longer than the file, so their tails are zeroed in steps that double.
		const kept, zeroings = 3, 5
		expect.NoError(t, f.Truncate(ctx, kept*small))
		c.costs("a shortened file", counts{
			operations: files, messages: zeroings, "SetAttr": zeroings, logSyncs: 2 * zeroings,
			syncs: replicas * zeroings, otherFrames: replicas * zeroings, reads: files, bytesRead: files * small,
		}, func() {
			for i := kept; i < files; i++ {
				expect.NoError(t, f.Truncate(ctx, int64(i+1)*small))
				wantBytes(t, f, make([]byte, small), i*small)
			}
		})
		c.wantPredicted(a, "/d/f")
		wantBytes(t, open(t, c.mount(), "/d/f", os.O_RDONLY), make([]byte, (files-kept)*small), kept*small)
	})
}

func TestFlushesOfPreallocation(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a := t.Context(), c.owner()
		c.flushes("small files", 2, func() {
			for i := range 160 {
				f := open(t, a, fmt.Sprint("/d/", i), os.O_RDWR|os.O_CREATE)
				expect.NoError(t, f.Allocate(ctx, 0, small, i%2 == 0))
				write(t, f, noise(i, small), 0)
				expect.NoError(t, f.Close())
			}
		})
		time.Sleep(time.Minute) // they enter the index
		f := open(t, a, "/d/log", os.O_RDWR|os.O_CREATE)
		c.flushes("steps", 2, func() {
			for i := range int64(files) {
				expect.NoError(t, f.Allocate(ctx, i*small, small, false))
			}
		})
	})
}

func TestCostOfPreallocation(t *testing.T) {
	for _, keepSize := range []bool{false, true} {
		run(t, func(t *testing.T, c *cluster) {
			ctx, a := t.Context(), c.owner()
			allocate := func(f *client.File, off, n int64) { expect.NoError(t, f.Allocate(ctx, off, n, keepSize)) }
			c.costs("small files", counts{
				"ReserveSpace": files, "Reserve": 1, operations: 3 * files, messages: files + 2, logSyncs: 3,
				writes: replicas * files, bytesWritten: replicas * files * small,
			}, func() {
				for i := range files {
					f := open(t, a, fmt.Sprint("/d/", i), os.O_RDWR|os.O_CREATE)
					allocate(f, 0, 3*small)
					write(t, f, noise(i, small), 0)
					expect.NoError(t, f.Close())
				}
			})
			f := open(t, a, "/d/log", os.O_RDWR|os.O_CREATE)
			c.costs("steps", counts{"ReserveSpace": files, operations: files, messages: 2, logSyncs: 2}, func() {
				for i := range int64(files) {
					allocate(f, i*small, small)
				}
			})
			c.wantPredicted(a, "/d/0")
			c.wantPredicted(a, "/d/log")
		})
	}
}
