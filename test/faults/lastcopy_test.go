package faults

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// putFiles stores local files under a policy, and returns a function that reads them back.
func putFiles(c *cluster.Cluster, name string, policy ...string) (verify func()) {
	local := filepath.Join(c.Dir, "local", name)
	c.Shell(c.Dir, "mkdir -p "+local+"; for i in $(seq 8); do head -c 1M /dev/urandom >"+local+"/$i; done")
	c.Tool("mkdir", ":/"+name).Must()
	c.Tool(append([]string{"policy", "set", ":/" + name}, policy...)...).Must()
	c.Tool("cp", "-r", local, ":/"+name+"/").Must()
	return func() {
		c.Tool("cp", "-r", ":/"+name+"/"+name, local+".back").Must()
		c.Command(c.Dir, "diff", "-r", local, local+".back").Must()
	}
}

// A chunkserver starts with a read-only disk that has last replicas, and shards that cannot be computed
// from the others. Its second disk is the only place for them.
func TestLastCopiesLeaveAReadOnlyDisk(t *testing.T) {
	t.Run("clean", func(t *testing.T) { testLastCopiesLeaveAReadOnlyDisk(t, (*cluster.Process).Stop) })
	t.Run("unclean", func(t *testing.T) { testLastCopiesLeaveAReadOnlyDisk(t, (*cluster.Process).Kill) })
}

func testLastCopiesLeaveAReadOnlyDisk(t *testing.T, end func(*cluster.Process)) {
	c := cluster.Start(t, cluster.Options{Chunkservers: 3, Racks: 3, ChunkSize: 1 << 20, DiskBytes: diskBytes, Background: -1})
	disk, p := withFaultyDisk(t, c)
	single := putFiles(c, "single", "--replicas", "1", "--min-replicas", "1")
	coded := putFiles(c, "coded", "--erasure", "2+1", "--after", "0s")
	cluster.Until(t, limit, "the files are encoded", func() error {
		if out, _ := c.Tool("files", ":/coded").Wait(limit); strings.Count(out, "2+1 shards") != 8 {
			return errors.New(out)
		}
		return nil
	})
	recent := putFiles(c, "recent", "--replicas", "1", "--min-replicas", "1")
	c.Chunkservers[2].Stop()
	end(p)
	disk.Become(cluster.ReadOnlyDisk)
	p.Launch()
	isSick(t, c, p, disk)
	cluster.Until(t, limit, "the disk is not needed", func() error {
		out, _ := c.Tool("files", ":/").Wait(limit)
		if strings.Contains(out, "FAILING") || strings.Contains(out, "UNREPORTED") || strings.Contains(out, p.Address+") DOWN") {
			return errors.New(out)
		}
		return nil
	})
	disk.Become(cluster.FailingDisk)
	coded()
	c.Chunkservers[2].Launch()
	single()
	recent()
}

func TestBareMountPointOfAChunkserverStaysEmpty(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Chunkservers: 2, Memory: true, Background: -1})
	p := c.Chunkservers[0]
	startBare := func() {
		p.Stop()
		expect.NoError(t, os.Rename(p.Dir, p.Dir+".disk"))
		p.Launch()
		await(t, c, "mount its disks", "health")
		if _, err := os.Stat(p.Dir); !os.IsNotExist(err) {
			t.Fatalf("the chunkserver has created its directory: %v", err)
		}
	}
	wantServers := func(want int) {
		t.Helper()
		cluster.Until(t, limit, "the chunkserver is registered", func() error {
			status, err := c.Status()
			if err == nil && (len(status.Nodes) != want || len(status.Refused) > 0) {
				err = fmt.Errorf("chunkservers: %v, refused: %v", status.Nodes, status.Refused)
			}
			return err
		})
	}
	startBare()
	expect.NoError(t, os.Rename(p.Dir+".disk", p.Dir))
	wantServers(2)

	startBare()
	expect.NoError(t, os.Mkdir(p.Dir, 0o700))
	c.Command(c.Dir, cluster.Binary(t, "distrifs-chunkd"), "--format", "--dir", p.Dir).Must()
	wantServers(3)
}

// The two disks of a dead host go to two hosts. Following the refusal brings all files back.
func TestDisksOfOneChunkserverOnTwoHosts(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, Background: -1})
	p, second := c.Chunkservers[0], filepath.Join(c.Dir, "second")
	one, both := p.Args, append(slices.Clone(p.Args), "--dir", second)
	restart := func(args []string) {
		p.Stop()
		p.Args = args
		p.Launch()
		c.WaitAlive()
	}
	restart(both)
	verify := putFiles(c, "files", "--replicas", "1", "--min-replicas", "1")
	restart(one)

	other := c.AddChunkserver()
	c.WaitAlive()
	other.Stop()
	other.Args[slices.Index(other.Args, "--dir")+1] = second
	for range 2 {
		refusals := strings.Count(other.Output(), "attach all their disks")
		other.Launch()
		cluster.Until(t, limit, "the second disk is refused", func() error {
			if out := other.Output(); strings.Count(out, "attach all their disks") == refusals {
				return errors.New(out)
			}
			return nil
		})
		other.Stop()
	}
	await(t, c, "attach all their disks", "health")
	c.Chunkservers = c.Chunkservers[:1]
	p.Stop()
	p.Args = both
	p.Launch()
	await(t, c, " 0 lost", "fsck")
	verify()
}
