package meta

import (
	"testing/synctest"

	"github.com/distrifs/distrifs/internal/disk"
)

// crash replaces the master by one that starts from what a power cut left of its
// disk. The chunkservers connect to it; clients have to resume.
func (c *cluster) crash(seed uint64) {
	c.t.Helper()
	synctest.Wait() // or it might send commands that the copy of its log does not account for
	c.restartOn(c.disk.CrashClone(seed))
}

// restartOn replaces the master by one with that disk.
func (c *cluster) restartOn(disk *disk.Mem) {
	c.t.Helper()
	c.halt()
	c.disk = disk
	c.start()
	for _, n := range c.nodes {
		n.start()
	}
	synctest.Wait()
}

// halt stops the master and all chunkservers at one instant, by closing the connection that they
// share. If they died in turn, the master would go on with the survivors in between.
func (c *cluster) halt() {
	c.conn.Close()
	c.master.Close()
	for _, n := range c.nodes {
		n.kill()
	}
}
