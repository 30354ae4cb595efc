package stale

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func (c *cluster) wantRefused() {
	c.Helper()
	if s, alive := c.status(); s.StaleDirectory == "" || alive != 0 {
		c.Fatalf("verdict %q, %d chunkservers alive", s.StaleDirectory, alive)
	}
	if err := c.mkdir("/refused"); proto.KindOf(err) != proto.WrongCluster || !strings.Contains(err.Error(), "older copy") {
		c.Fatalf("mkdir on a stale master: %v", err)
	}
}

func (c *cluster) wantHealthy() {
	c.Helper()
	if s, alive := c.status(); alive != 3 || s.Chunks.Missing != 0 || len(s.Refused) != 0 {
		c.Fatalf("status: %v", s)
	}
	c.write("/fresh", 0, "fresh")
	c.wantFile("/fresh", "fresh")
	c.wantFile("/old", "old")
}

func copyRunning(c *cluster) *disk.Mem { return c.masterDisk.CrashClone(0) }

func copyStopped(c *cluster) *disk.Mem {
	c.StopMaster()
	defer c.startMaster(c.masterDisk)
	return copyRunning(c)
}

func copyCheckpoint(c *cluster) *disk.Mem {
	time.Sleep(11 * time.Minute) // for the periodic checkpoint
	return c.removeLog(copyRunning(c))
}

func (c *cluster) removeLog(d *disk.Mem) *disk.Mem {
	expect.NoError(c, d.Remove("/m/master-00000000000000000001.log"))
	return d
}

// G1, G10
func TestStaleCopyIsRefusedAndChangesNothing(t *testing.T) {
	copies := map[string]func(*cluster) *disk.Mem{"running": copyRunning, "stopped": copyStopped, "checkpoint": copyCheckpoint}
	changes := map[string]func(*cluster){
		"data":     func(c *cluster) { c.write("/secret", 0, "secret") },
		"metadata": func(c *cluster) { expect.NoError(c, c.mkdir("/dir")) },
		"deletion": func(c *cluster) {
			cl := c.connect()
			defer cl.Close()
			expect.NoError(c, cl.Remove(c.Context(), "/doomed"))
		},
	}
	for kind, makeCopy := range copies {
		for name, change := range changes {
			t.Run(kind+"/"+name, func(t *testing.T) {
				inCluster(t, func(c *cluster) {
					backup, newest := makeCopy(c), c.masterDisk
					change(c)
					for range 4 { // its epoch and its log index overtake the true ones
						c.startMaster(backup)
						c.wantRefused()
					}
					c.startMaster(newest)
					c.wantHealthy()
				})
			})
		}
	}
}

func TestStaleCopyIsRefusedAfterAPowerCut(t *testing.T) {
	inCluster(t, func(c *cluster) {
		backup, newest := copyRunning(c), c.masterDisk
		expect.NoError(c, c.mkdir("/dir"))
		settle()
		for i, d := range c.disks {
			c.disks[i] = d.CrashClone(0)
		}
		c.stopServers(0, 1, 2)
		for i := range 3 {
			c.startMaster(backup) // nobody is there to object
			expect.NoError(c, c.mkdir(fmt.Sprint("/a/b/c/", i)))
		}
		c.startServers(0, 1, 2)
		c.wantRefused()
		c.startMaster(newest)
		c.wantHealthy()
	})
}

// Chunkservers that have only run the first release have stored no position.
func TestUnissuedReplicasRevealAStaleCopy(t *testing.T) {
	inCluster(t, func(c *cluster) {
		backup, newest := copyRunning(c), c.masterDisk
		c.write("/secret", 0, "secret")
		c.stopServers(0, 1, 2)
		for _, d := range c.disks {
			expect.NoError(c, d.Remove("/c/position"))
		}
		c.startMaster(backup)
		c.startServers(0, 1, 2)
		c.wantRefused()
		c.startMaster(newest)
		c.wantHealthy()
		c.wantFile("/secret", "secret")
	})
}

func TestLaggingChunkserverDoesNotFollowAStaleCopy(t *testing.T) {
	for _, makeCopy := range []func(*cluster) *disk.Mem{copyRunning, copyStopped} {
		inCluster(t, func(c *cluster) {
			c.stopServers(2)
			backup, newest := makeCopy(c), c.masterDisk
			c.write("/secret", 0, "secret")
			c.stopServers(0, 1)
			c.startMaster(backup)
			c.startServers(2)
			c.wantFile("/old", "old") // the same as a current master with two dead chunkservers
			cl := c.connect()
			expect.NoError(c, cl.Remove(c.Context(), "/old"))
			expect.NoError(c, cl.Close())
			time.Sleep(5 * time.Minute)
			c.startServers(0, 1)
			time.Sleep(15 * time.Second)
			c.wantRefused()
			c.stopServers(0, 1)
			c.startMaster(newest)
			c.wantFile("/old", "old") // the deletion did not reach the replica
			c.startServers(0, 1)
			c.wantHealthy()
		})
	}
}

func TestClientSurvivesAStaleCopy(t *testing.T) {
	for _, onlyWitness := range []bool{false, true} {
		inCluster(t, func(c *cluster) {
			cl := c.connect()
			defer cl.Close()
			backup, newest := copyRunning(c), c.masterDisk
			if onlyWitness {
				c.stopServers(0, 1, 2)
				expect.NoError(c, cl.MkdirAll(c.Context(), "/dir", 0o755))
				settle()
			} else {
				expect.NoError(c, c.mkdir("/dir"))
			}
			c.startMaster(backup)
			done := make(chan error, 1)
			go func() { done <- cl.RenamePath(c.Context(), "/old", "/dir/old") }()
			if onlyWitness {
				c.startServers(0, 1, 2)
			}
			settle()
			c.wantRefused()
			c.startMaster(newest)
			expect.NoError(c, <-done)
			c.wantFile("/dir/old", "old")
		})
	}
}

func TestClientOfAStaleCopyDoesNotStopTheTrueMaster(t *testing.T) {
	inCluster(t, func(c *cluster) {
		backup, newest := copyRunning(c), c.masterDisk
		expect.NoError(c, c.mkdir("/dir"))
		c.startMaster(backup)
		defer c.connect().Close()
		c.startMaster(newest)
		c.wantHealthy()
	})
}

func TestEmptyMasterDirectoryChangesNothing(t *testing.T) {
	inCluster(t, func(c *cluster) {
		newest := c.masterDisk
		c.startMaster(disk.NewMem())
		if s, alive := c.status(); alive != 0 || len(s.Refused) != 3 || !strings.Contains(s.StaleDirectory, "mount the master's disk") {
			c.Errorf("status: %v", s)
		}
		// The chunkserver on the same host has lost its disk too, and joins the new cluster.
		c.stopServers(0)
		c.StartChunkserver(0, chunk.Config{Dirs: c.dirs, FS: disk.NewMem(), Dial: c.Dial, Logger: c.log})
		settle()
		if err := c.mkdir("/made"); !strings.Contains(fmt.Sprint(err), "mount the master's disk") {
			c.Errorf("mkdir: %v", err)
		}
		c.stopServers(0)
		c.startMaster(newest)
		c.startServers(0)
		c.wantHealthy()
	})
}

func TestCurrentCopyIsAccepted(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.StopMaster()
		c.startMaster(c.removeLog(copyRunning(c)))
		c.wantHealthy()
		c.StopMaster()
		expect.NoError(c, disk.ReplaceFile(c.masterDisk, "/m/epochs", []byte("damaged"), 0o600))
		c.startMaster(copyRunning(c))
		c.wantHealthy()
	})
}

func TestRestoredStaleCopyMixesNoFiles(t *testing.T) {
	for _, makeCopy := range []func(*cluster) *disk.Mem{copyCheckpoint, copyStopped} {
		inCluster(t, func(c *cluster) {
			backup := makeCopy(c)
			c.write("/secret", 0, "secret")
			earlier := c.connect()
			defer earlier.Close()
			c.stopServers(2)
			c.startMaster(backup)
			c.wantRefused()
			backup = c.restore(backup)
			c.startMaster(backup)
			operator := c.connect()
			status, _ := c.status()
			expect.NoError(c, operator.WriteOff(c.Context(), status.Restore.Waiting...))
			expect.NoError(c, operator.Close())
			time.Sleep(10 * time.Second)
			c.write("/new", 3, "x") // reuses the chunk slot of /secret
			later := c.connect()
			defer later.Close()
			c.startMaster(backup) // the restore has no further effect
			expect.NoError(c, later.MkdirAll(c.Context(), "/later", 0o755))
			c.startServers(2)
			if err := earlier.MkdirAll(c.Context(), "/earlier", 0o755); err == nil {
				c.Error("a client of the lost history is served")
			}
			c.wantHealthy()
			for i, d := range c.disks {
				if files, err := d.ReadDir("/c/quarantine"); len(files) != 1 {
					c.Errorf("chunkserver %d quarantined %d files (%v)", i, len(files), err)
				}
			}
			c.stopServers(0, 1)
			c.wantFile("/new", "\x00\x00\x00x")
		})
	}
}
