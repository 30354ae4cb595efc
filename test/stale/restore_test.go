package stale

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func (c *cluster) startRestored() {
	c.startMaster(c.restore(copyRunning(c)))
	time.Sleep(15 * time.Second)
}

// Without leases, a client sends its writes without asking the master.
func TestClientWithoutLeasesCannotWriteAfterARestore(t *testing.T) {
	testsize.Long(t)
	inCluster(t, func(c *cluster) {
		c.noLeases = true
		c.startMaster(c.masterDisk)
		earlier := c.connect()
		defer earlier.Close()
		f, err := earlier.OpenFile(c.Context(), "/old", os.O_RDWR, 0)
		expect.NoError(c, err)
		_, err = f.WriteAt([]byte("old"), 0)
		expect.NoError(c, errors.Join(err, f.Sync(c.Context())))
		c.startRestored()
		if _, err = f.WriteAt([]byte("bad"), 0); errors.Join(err, f.Sync(c.Context())) == nil {
			c.Error("the write succeeded")
		}
		c.wantFile("/old", "old")

		later := c.connect()
		defer later.Close()
		f, err = later.OpenFile(c.Context(), "/old", os.O_RDWR, 0)
		expect.NoError(c, err)
		for _, text := range []string{"one", "two"} { // a restart repeats the fence
			_, err = f.WriteAt([]byte(text), 0)
			expect.NoError(c, errors.Join(err, f.Sync(c.Context())))
			c.wantFile("/old", text)
			c.stopServers(0, 1, 2)
			c.startServers(0, 1, 2)
		}
	})
}

// The master takes the ids of the lost history for freed ones once it has reused their slots.
func TestDiskThatMissedARestoreIsReconciled(t *testing.T) {
	inCluster(t, func(c *cluster) {
		restart := func(dirs ...string) {
			c.stopServers(0, 1, 2)
			c.dirs = dirs
			c.startServers(0, 1, 2)
		}
		restart("/c", "/d")
		backup := copyRunning(c)
		restart("/c")
		c.write("/secret", 0, "secret")
		restart("/d")
		c.startMaster(c.restore(backup))
		time.Sleep(15 * time.Second)
		for i := range 3 {
			c.write(fmt.Sprint("/new", i), 0, "new")
		}
		for range 2 {
			restart("/c", "/d")
			time.Sleep(time.Minute)
			c.wantHealthy()
			c.wantFile("/new0", "new")
			for i, d := range c.disks {
				if files, err := d.ReadDir("/c/quarantine"); len(files) != 1 {
					c.Errorf("chunkserver %d quarantined %d files (%v)", i, len(files), err)
				}
			}
		}
	})
}

func TestNewerBackupTakesChunksBackFromQuarantine(t *testing.T) {
	inCluster(t, func(c *cluster) {
		older := copyRunning(c)
		c.write("/kept", 0, "kept")
		newer := copyRunning(c)
		c.write("/unknown", 0, "unknown")
		restore := func(backup *disk.Mem, quarantined int) {
			c.startMaster(c.restore(backup))
			time.Sleep(15 * time.Second)
			c.wantHealthy()
			for i, d := range c.disks {
				if files, err := d.ReadDir("/c/quarantine"); len(files) != quarantined {
					c.Errorf("chunkserver %d has %d files in quarantine (%v), want %d", i, len(files), err, quarantined)
				}
			}
		}
		restore(older, 2)
		restore(newer, 2) // now /unknown, and the file that wantHealthy wrote in between
		c.wantFile("/kept", "kept")
		c.stopServers(0, 1, 2)
		c.startServers(0, 1, 2)
		c.wantHealthy()
		c.wantFile("/kept", "kept")
	})
}
