package stale

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// image returns what a power cut would leave of a chunkserver's disks now.
func (c *cluster) image(i int) *disk.Mem { return c.disks[i].CrashClone(uint64(i)) }

// cutPower stops chunkservers at one instant.
func (c *cluster) cutPower(which ...int) {
	left := c.disks
	for _, i := range which {
		left[i] = c.image(i)
	}
	c.stopServers(which...)
	c.disks = left
}

// openOld returns a client that has /old open for writing. All other replicas are durably at rest.
func (c *cluster) openOld() (*client.Client, *client.File) {
	c.Helper()
	time.Sleep(time.Minute)
	for _, d := range c.disks { // as the kernel's write-back would
		f, err := d.OpenFile("/c/superblock", os.O_RDONLY, 0)
		expect.NoError(c, err)
		expect.NoError(c, f.SyncAll(), f.Close())
	}
	cl := c.connect()
	f, err := cl.OpenFile(c.Context(), "/old", os.O_WRONLY, 0)
	expect.NoError(c, err)
	return cl, f
}

// overwrite syncs with fdatasync, of which the master hears nothing.
func (c *cluster) overwrite(f *client.File, content string) {
	c.Helper()
	_, err := f.WriteAt([]byte(content), 0)
	expect.NoError(c, err, f.SyncData(c.Context()))
}

func (c *cluster) wantUnreadable(name string) {
	c.Helper()
	cl := c.connect()
	defer cl.Close()
	f, err := cl.Open(c.Context(), name)
	expect.NoError(c, err)
	ctx, cancel := context.WithTimeout(c.Context(), 40*time.Second)
	defer cancel()
	got := make([]byte, 3)
	if n, _ := f.ReadAtContext(ctx, got, 0); n > 0 {
		c.Errorf("%s holds %q, want an error", name, got[:n])
	}
}

// wantOnEach reads a file from one chunkserver at a time.
func (c *cluster) wantOnEach(name, want string) {
	c.Helper()
	time.Sleep(time.Minute)
	c.stopServers(0, 1, 2)
	for i := range c.disks {
		c.startServers(i)
		c.wantFile(name, want)
		c.stopServers(i)
	}
}

// The image lacks only the last synced write, and no step of the incarnation shows that.
func TestRecentImageServesNoOldBytes(t *testing.T) {
	type scenario struct{ dirty, closed, masterRestarts, othersLosePower bool }
	for bits := range 16 {
		s := scenario{bits&1 != 0, bits&2 != 0, bits&4 != 0, bits&8 != 0}
		t.Run(fmt.Sprintf("%+v", s), func(t *testing.T) {
			inCluster(t, func(c *cluster) {
				imaged := bits % len(c.disks)
				others := []int{(imaged + 1) % 3, (imaged + 2) % 3}
				cl, f := c.openOld()
				defer cl.Close()
				c.overwrite(f, "mid")
				time.Sleep(time.Minute + time.Second) // between two steps
				if s.dirty {
					c.overwrite(f, "MID")
				}
				image := c.image(imaged)
				c.overwrite(f, "new")
				if s.closed {
					expect.NoError(c, f.Close(), cl.Close())
				}
				if s.othersLosePower {
					c.cutPower(0, 1, 2)
				}
				c.stopServers(0, 1, 2)
				c.disks[imaged] = image
				if s.masterRestarts {
					c.startMaster(c.masterDisk)
				}

				for range 2 { // a clean stop does not end the doubt
					c.startServers(imaged)
					c.wantUnreadable("/old")
					c.wantFile("/doomed", "doomed")
					c.stopServers(imaged)
				}
				c.startServers(imaged)
				c.startServers(others...)
				c.wantFile("/old", "new")
				c.wantOnEach("/old", "new")
			})
		})
	}
}

// Only the file that was being written needs a second replica, and the third is not waited for.
func TestPowerCutNeedsNoOperator(t *testing.T) {
	for _, returning := range [][]int{{2, 1, 0}, {1, 2}} {
		inCluster(t, func(c *cluster) {
			cl, f := c.openOld()
			defer cl.Close()
			c.overwrite(f, "new")
			_, err := f.WriteAt([]byte("new"), 0)
			expect.NoError(c, err)
			c.cutPower(0, 1, 2)
			c.startMaster(c.masterDisk.CrashClone(0))
			for _, i := range returning {
				c.startServers(i)
				c.wantFile("/doomed", "doomed")
			}
			time.Sleep(time.Minute)
			c.wantFile("/old", "new")
		})
	}
}

func TestAcceptTakesTheNewestCopyAfterARestart(t *testing.T) {
	for newest := range 3 {
		inCluster(t, func(c *cluster) {
			var copies [3]*disk.Mem
			cl, f := c.openOld()
			for age := 2; age >= 0; age-- {
				c.overwrite(f, strings.Repeat(fmt.Sprint(age), 3))
				i := (newest + age) % 3
				copies[i] = c.image(i)
			}
			c.overwrite(f, "new")
			expect.NoError(c, f.Close(), cl.Close())
			time.Sleep(time.Minute)
			c.stopServers(0, 1, 2)
			c.disks = copies
			c.startServers(0, 1, 2)
			c.stopServers(0, 1, 2)
			c.startMaster(c.masterDisk)
			c.startServers(0, 1, 2)
			time.Sleep(2 * time.Minute)

			cl = c.connect()
			defer cl.Close()
			_, err := cl.FsckWith(c.Context(), &pb.FsckRequest{Accept: true}, func(*pb.FsckFinding) {})
			expect.NoError(c, err)
			c.wantOnEach("/old", "000")
		})
	}
}
