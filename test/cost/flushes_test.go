package cost

import (
	"fmt"
	"os"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// flushes counts the syncs on one disk that fn and the background sync make for chunks, their
// directories and the index.
func (c *cluster) flushes(what string, limit int64, fn func()) {
	c.t.Helper()
	var n atomic.Int64
	c.disks[0].SetHook(func(op disk.Op, name string) error {
		if op == disk.OpSyncAll || op == disk.OpSyncDir && name != "/disk" ||
			op == disk.OpSync && (strings.Contains(name, "chunk-") || name == "/disk/index") {
			n.Add(1)
		}
		return nil
	})
	defer c.disks[0].SetHook(nil)
	fn()
	time.Sleep(7 * time.Second)
	c.t.Logf("%s: %d flushes", what, n.Load())
	if n.Load() > limit {
		c.t.Errorf("%s costs %d flushes, want at most %d", what, n.Load(), limit)
	}
}

func TestFlushesOfSmallFiles(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a := c.owner()
		c.flushes("160 files at 20 a second", 2, func() {
			for i := range 160 {
				writeFile(t, a, fmt.Sprint("/d/", i), noise(i, small))
				time.Sleep(50 * time.Millisecond)
			}
		})
		time.Sleep(time.Minute) // they enter the index
		f := open(t, a, "/d/0", os.O_RDWR)
		overwrite := func() {
			write(t, f, noise(1, small), 0)
			expect.NoError(t, f.Sync(t.Context()))
		}
		c.flushes("a synced write to an idle file", 3, overwrite)
		overwrite()
		c.flushes("a synced write to a busy file", 1, overwrite)
		expect.NoError(t, f.Close())
	})
}

func TestFlushesOfASyncOfTheMount(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a, mem := c.owner(), c.disks[0]
		writeSmallFiles(t, a, "/d", 200)
		var separate atomic.Int64
		mem.SetHook(func(op disk.Op, name string) error {
			if op == disk.OpSync && strings.Contains(name, "chunk-") {
				separate.Add(1)
			}
			return nil
		})
		expect.NoError(t, a.Sync(t.Context()))
		time.Sleep(7 * time.Second)
		if own, shared := separate.Load(), mem.Calls(disk.OpSyncAll); own > 7 || shared != 1 {
			t.Errorf("%d syncs of files and %d of the filesystem, want at most 7 and 1", own, shared)
		}
	})
}

// Each cold file then costs one disk read, and no seek.
func TestSmallFilesLieTogether(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a, mem := c.owner(), c.disks[0]
		for i := range files {
			writeFile(t, a, fmt.Sprint("/d/", i), noise(i, 16<<10))
		}
		names, err := disk.ReadNames(mem, "/disk/00")
		expect.NoError(t, err)
		if len(names) != files {
			t.Fatalf("the first directory has %d of %d replicas", len(names), files)
		}
		content, err := disk.ReadFile(mem, path.Join("/disk/00", names[0]), 2*chunkSize)
		expect.NoError(t, err)
		if end := len(strings.TrimRight(string(content), "\x00")); end > 20<<10 {
			t.Errorf("a replica of 16 KiB extends to offset %d", end)
		}
	})
}
