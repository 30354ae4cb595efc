package cost

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/memcluster"
)

// runDegraded writes n files of a size, loses a chunkserver, and runs a test. That gets the disks
// of the survivors, followed by that of the replacement, which it starts by calling repair.
func runDegraded(t *testing.T, n, size int, test func(t *testing.T, c *cluster, m *client.Client, disks []*disk.Mem, repair func())) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{Cluster: memcluster.New(t, 4<<20), t: t, log: disk.NewMem(), spent: counts{}}
		c.startMaster()
		disks := []*disk.Mem{disk.NewMem(), disk.NewMem(), disk.NewMem(), disk.NewMem()}
		start := func(i int) { c.StartChunkserver(i, chunk.Config{Dirs: []string{"/disk"}, FS: disks[i], Dial: c.dial}) }
		for i := range replicas {
			start(i)
		}
		time.Sleep(5 * time.Second)
		m := c.mount()
		for i := range n {
			writeFile(t, m, fmt.Sprint("/", i), noise(i, size))
		}
		time.Sleep(2 * time.Minute) // the replicas are synced and indexed
		c.StopChunkserver(0)
		time.Sleep(time.Minute)
		test(t, c, m, disks[1:], func() { start(replicas) })
	})
}

// countOps counts the operations on some disks that match.
func countOps(disks []*disk.Mem, match func(op disk.Op, name string) bool) *atomic.Int64 {
	var n atomic.Int64
	for _, d := range disks {
		d.SetHook(func(op disk.Op, name string) error {
			if match(op, name) {
				n.Add(1)
			}
			return nil
		})
	}
	return &n
}

// copiesOn counts the replicas below a directory.
func copiesOn(t *testing.T, d *disk.Mem, dir string) (n int) {
	entries, err := d.ReadDir(dir)
	expect.NoError(t, err)
	for _, e := range entries {
		if e.IsDir() {
			n += copiesOn(t, d, dir+"/"+e.Name())
		} else if strings.HasPrefix(e.Name(), "chunk-") {
			n++
		}
	}
	return n
}

func TestRepairOfSmallReplicasSharesFlushes(t *testing.T) {
	const n = 100
	runDegraded(t, n, 4096, func(t *testing.T, c *cluster, _ *client.Client, disks []*disk.Mem, repair func()) {
		repair()
		flushes := countOps(disks, func(op disk.Op, name string) bool {
			return op == disk.OpSyncAll || op == disk.OpSyncDir && name != "/disk" ||
				op == disk.OpSync && (strings.Count(name, "/") > 2 || strings.Contains(name, "index"))
		})
		time.Sleep(20 * time.Second)
		// Each survivor commits its index, and syncs versions as the source and as the other member.
		// The replacement syncs data and names.
		if copies, want := copiesOn(t, disks[2], "/disk"), int64(2*3+2); copies != n || flushes.Load() > want {
			t.Errorf("%d copies took %d flushes, want %d and at most %d", copies, flushes.Load(), n, want)
		}
	})
}

func TestRepairReadsEachByteOnce(t *testing.T) {
	const chunks, piece = 4, 512 << 10
	runDegraded(t, 1, chunks*chunkSize, func(t *testing.T, c *cluster, m *client.Client, disks []*disk.Mem, repair func()) {
		idle := open(t, m, "/0", os.O_RDWR)
		diskReads := countOps(disks, func(op disk.Op, name string) bool { return op == disk.OpRead && strings.Contains(name, "chunk-") })
		repair()
		time.Sleep(20 * time.Second) // less than until the next routine comparison
		if copies := copiesOn(t, disks[2], "/disk"); copies != chunks || diskReads.Load() != chunks*chunkSize/piece {
			t.Errorf("%d copies took %d disk reads", copies, diskReads.Load())
		}
		expect.NoError(t, idle.Close())
	})
}
