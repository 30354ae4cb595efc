package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// groupWithDisk returns a group under load whose leader keeps its directory where prepare says.
func groupWithDisk(t *testing.T, prepare func(*cluster.Cluster) string) (*cluster.Cluster, *cluster.Process, *cluster.Load) {
	cluster.NeedsRoot(t, "to mount a disk")
	o := group()
	o.Masters = 2
	c := cluster.Start(t, o)
	p := c.NewMaster()
	p.Dir = filepath.Join(prepare(c), "master")
	p.Args[1] = p.Dir
	p.Launch()
	c.WaitMasters()
	load := c.Load(c.Mount())
	load.Progress()
	c.Tool("masters", "transfer", p.Address).Must()
	return c, p, load
}

// replace is the runbook for a new machine that takes the place of a faulty one.
func replace(c *cluster.Cluster, faulty *cluster.Process) {
	c.Tool("masters", "remove", faulty.Address).Must()
	c.NewMaster().Launch()
	c.WaitMasters(c.Others(faulty)...)
}

func TestLeaderWithAFullDiskStepsAside(t *testing.T) {
	cluster.WithRaceDetector(t)
	t.Parallel()
	c, p, load := groupWithDisk(t, func(c *cluster.Cluster) string {
		disk := filepath.Join(c.Dir, "disk")
		c.OwnDisk(disk, 64<<20)
		return disk
	})
	c.Shell(p.Dir, "! cat /dev/zero >../filler")
	// The log has space prepared, which these records use up. None of them may be refused.
	cluster.Until(t, cluster.StartLimit, "the full disk is reported", func() error {
		c.Shell(c.Mounts[0].Path, `touch big; for i in $(seq 10); do setfattr -n user.big -v $(printf %060000d $i) big; sync big; done`)
		if out := c.Tool("masters", "list").Must(); !strings.Contains(out, p.Address+": its disk is full") {
			return fmt.Errorf("the list is\n%s", out)
		}
		return nil
	})
	c.Leader(p)
	load.Verify()
	replace(c, p)
	if code := p.Wait(cluster.StopLimit); code != 0 {
		t.Errorf("the removed master's exit code is %d", code)
	}
	finish(t, c, load)
}

func TestLeaderWithAHangingDiskStepsAside(t *testing.T) {
	cluster.WithRaceDetector(t)
	t.Parallel()
	var disk *cluster.FaultyDisk
	c, p, load := groupWithDisk(t, func(c *cluster.Cluster) string {
		disk = c.FaultyDisk("disk", 64<<20)
		return disk.Path
	})
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	defer release()
	disk.Become(cluster.HangingDisk(released))
	await(t, c, p.Address+": its disk does not respond", "masters", "list")
	c.Leader(p)
	load.Verify()
	replace(c, p)
	release()
	if code := p.Wait(cluster.StopLimit); code != 0 {
		t.Errorf("the removed master's exit code is %d", code)
	}
	finish(t, c, load)
}

func TestLeaderWithAFailingDiskExits(t *testing.T) {
	cluster.WithRaceDetector(t)
	t.Parallel()
	var disk *cluster.FaultyDisk
	c, p, load := groupWithDisk(t, func(c *cluster.Cluster) string {
		disk = c.FaultyDisk("disk", 64<<20)
		return disk.Path
	})
	disk.Become(cluster.FailingDisk)
	if code := p.Wait(cluster.StopLimit); code != 1 || !strings.Contains(p.Output(), "check the disk") {
		t.Errorf("exit code %d: %s", code, p.Output())
	}
	load.Verify()
	disk.Become(cluster.NoFault)
	p.Launch()
	c.WaitMasters()
	finish(t, c, load)
}

func TestRunbookReplaceAMaster(t *testing.T) {
	cluster.WithRaceDetector(t)
	t.Parallel()
	c := cluster.Start(t, group())
	load := c.Load(c.Mount())
	load.Progress()
	killAsLeader := func(p *cluster.Process) {
		c.Tool("masters", "transfer", p.Address).Must()
		p.Kill()
		load.Progress()
	}

	t.Log("the first master is wiped, and restarted as always: without --join")
	killAsLeader(c.Master)
	expect.NoError(t, os.RemoveAll(c.Master.Dir))
	wantRefusal(t, c.Master, "it is empty", "--join")
	load.Progress()
	rejoin(t, c.Master, c.MasterList())
	c.WaitMasters()

	t.Log("a master's log is damaged")
	damaged := c.Masters[1]
	killAsLeader(damaged)
	c.Shell(damaged.Dir, `for f in master-*.log; do printf %064d 0 | dd of=$f bs=1 seek=200 conv=notrunc status=none; done`)
	wantRefusal(t, damaged, damaged.Dir, "--join")
	rejoin(t, damaged, c.MasterList())
	c.WaitMasters()

	t.Log("a master's machine is lost, and returns after it was replaced")
	lost := c.Masters[2]
	killAsLeader(lost)
	replace(c, lost)
	lost.Launch()
	if code := lost.Wait(cluster.StopLimit); code != 0 {
		t.Errorf("the removed master's exit code is %d", code)
	}

	// None of the original directories is left, and each new one can serve.
	for _, p := range c.Others(nil) {
		c.Tool("masters", "transfer", p.Address).Must()
		load.Verify()
	}
	finish(t, c, load)
}
