package stale

import (
	"os"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// Starts that never reach the master carry a copy's start number past the one in the log.
func TestRestartedCopyOfAChunkserverServesNoOldBytes(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.stopServers(0)
		backup := c.disks[0].CrashClone(0)
		c.startServers(0)
		cl := c.connect()
		f, err := cl.OpenFile(c.Context(), "/old", os.O_WRONLY, 0)
		expect.NoError(c, err)
		_, err = f.WriteAt([]byte("new"), 0)
		expect.NoError(c, err)
		expect.NoError(c, f.Close())
		expect.NoError(c, cl.Close())

		c.StopMaster()
		c.disks[0] = backup
		for range 4 {
			c.stopServers(0)
			c.startServers(0)
		}
		c.startMaster(c.masterDisk)
		time.Sleep(time.Minute)
		c.stopServers(1, 2)
		c.wantFile("/old", "new")
	})
}
