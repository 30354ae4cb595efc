package faults

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
)

// One of a chunkserver's two disks fails while files are written and read. Programs notice nothing, an operator
// sees the disk in the status, its chunks are soon elsewhere, and the chunkserver goes on with the
// other disk.
func TestSickDisk(t *testing.T) {
	for name, fault := range map[string]cluster.Fault{"it answers EIO": cluster.FailingDisk, "it is read-only": cluster.ReadOnlyDisk} {
		t.Run(name, func(t *testing.T) {
			c := start(t)
			disk, p := withFaultyDisk(t, c)
			m := c.Mount()
			workOn(c, m, "before")
			isUsed(t, disk)
			disk.Become(fault)
			workOn(c, m, "during")
			isSick(t, c, p, disk)
			isWhole(c, m, "before", "during")
			if !p.Running() {
				t.Error("the chunkserver has ended")
			}
		})
	}
}

// A disk that hangs holds up nobody for long, nor the chunkserver's other disk, and serves again when it goes on.
func TestHangingDisk(t *testing.T) {
	c := start(t)
	disk, p := withFaultyDisk(t, c)
	m := c.Mount()
	workOn(c, m, "before")
	isUsed(t, disk)
	hangs := make(chan struct{})
	disk.Become(cluster.HangingDisk(hangs))
	workOn(c, m, "during")
	isSick(t, c, p, disk)
	c.WaitAlive()
	close(hangs)
	isWhole(c, m, "before", "during")
	if !p.Running() {
		t.Error("the chunkserver has ended")
	}
}

// With as many chunkservers as replicas, only the server's other disk can take the chunks.
func TestHungDiskIsRepairedOnItsOwnServer(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Chunkservers: 3, ChunkSize: 1 << 20, DiskBytes: diskBytes})
	disk, p := withFaultyDisk(t, c)
	m := c.Mount()
	workOn(c, m, "before")
	isUsed(t, disk)
	hangs := make(chan struct{})
	cure := sync.OnceFunc(func() { close(hangs) })
	defer cure()
	disk.Become(cluster.HangingDisk(hangs))
	workOn(c, m, "during")
	isSick(t, c, p, disk)
	cluster.Until(t, limit, "the chunks are repaired while the disk hangs", func() error {
		if status, err := c.Status(); err != nil || status.Chunks.UnderReplicated > 0 {
			return fmt.Errorf("chunks %v, repair %v, %v", status.GetChunks(), status.GetRepair(), err)
		}
		return nil
	})
	cure()
	isWhole(c, m, "before", "during")
}

func start(t *testing.T) *cluster.Cluster {
	return cluster.Start(t, cluster.Options{Chunkservers: 4, ChunkSize: 1 << 20, DiskBytes: diskBytes})
}

const diskBytes = 256 << 20 // of each chunkserver

// withFaultyDisk gives the first chunkserver a second, larger disk, which gets most new chunks.
func withFaultyDisk(t *testing.T, c *cluster.Cluster) (*cluster.FaultyDisk, *cluster.Process) {
	disk, p := c.FaultyDisk("disk", 2*diskBytes), c.Chunkservers[0]
	p.Stop()
	p.Args = append(p.Args, "--dir", disk.Path)
	p.Launch()
	cluster.Until(t, limit, "the master knows the disk", func() error {
		_, err := diskStatus(c, p, disk)
		return err
	})
	return disk, p
}

// workOn makes a folder with files, some of them synced, and reads them back past the kernel's cache.
func workOn(c *cluster.Cluster, m *cluster.Mount, folder string) {
	c.Shell(m.Path, fmt.Sprintf(`mkdir %[1]s
for i in $(seq 60); do
	head -c 150000 /dev/urandom >%[1]s/$i
	[ $((i %% 10)) != 0 ] || sync %[1]s/$i
	sha256sum %[1]s/$i >>%[1]s/sums
	dd if=%[1]s/$i iflag=direct bs=1M status=none | cmp - %[1]s/$i
done`, folder))
}

// isWhole waits until nothing lacks a replica, and has everything looked at.
func isWhole(c *cluster.Cluster, m *cluster.Mount, folders ...string) {
	c.WaitHealthy(limit)
	c.Tool("fsck").Must()
	for _, folder := range folders {
		m.DropCaches()
		c.Shell(m.Path, "sha256sum --quiet -c "+folder+"/sums")
	}
}

// isSick waits until an operator sees that something is wrong with a disk.
func isSick(t *testing.T, c *cluster.Cluster, p *cluster.Process, disk *cluster.FaultyDisk) {
	t.Helper()
	cluster.Until(t, limit, "the disk is out of service", func() error {
		if status, err := diskStatus(c, p, disk); err != nil || !status.Sick || status.Fault == "" {
			return fmt.Errorf("the status is %v, %v", status, err)
		}
		return nil
	})
}

// isUsed makes sure that there are chunks on a disk.
func isUsed(t *testing.T, disk *cluster.FaultyDisk) {
	t.Helper()
	chunks := 0
	err := filepath.WalkDir(disk.Behind, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && strings.HasPrefix(d.Name(), "chunk-") {
			chunks++
		}
		return err
	})
	if err != nil || chunks == 0 {
		t.Fatalf("%d chunks are on the disk, so this shows nothing; %v", chunks, err)
	}
}

func diskStatus(c *cluster.Cluster, p *cluster.Process, disk *cluster.FaultyDisk) (*pb.DiskStatus, error) {
	status, err := c.Status()
	if err != nil {
		return nil, err
	}
	for _, n := range status.Nodes {
		for _, d := range n.Disks {
			if n.Address == p.Address && d.Path == disk.Path {
				return d, nil
			}
		}
	}
	return nil, fmt.Errorf("%s is not in the status", disk.Path)
}
