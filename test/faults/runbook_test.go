package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestRunbookRollingRestart(t *testing.T) {
	cluster.WithRaceDetector(t)
	t.Parallel()
	c := cluster.Start(t, group())
	load := c.Load(c.Mount(), c.Mount())
	load.Progress()
	leader := c.Leader()
	for _, p := range slices.Concat(c.Others(leader), []*cluster.Process{leader}, c.Chunkservers) {
		p.Stop()
		p.Launch()
		c.WaitMasters()
		c.WaitAlive()
		load.Progress()
	}
	c.Restart()
	c.WaitMasters()
	load.Verify()
	finish(t, c, load)
}

func TestRunbookRestoreAfterLosingTheMajority(t *testing.T) {
	testsize.Timers(t)
	cluster.WithRaceDetector(t)
	t.Parallel()
	// Each function runs while the group is whole, and returns how to get the source after the loss.
	for name, prepare := range map[string]func(*testing.T, *cluster.Cluster, *cluster.Process) (source func() string){
		"backup": func(_ *testing.T, c *cluster.Cluster, _ *cluster.Process) func() string {
			file := filepath.Join(c.Dir, "monday.backup")
			c.Tool("backup", file).Must()
			return func() string { return file }
		},
		"a follower's scheduled backup": func(t *testing.T, c *cluster.Cluster, follower *cluster.Process) func() string {
			dir := filepath.Join(c.Dir, "scheduled")
			follower.Stop()
			follower.Args = append(follower.Args, "--backup-dir", dir, "--backup-every", "1s")
			follower.Launch()
			var files []string
			cluster.Until(t, cluster.StartLimit, "the follower has taken backups", func() (err error) {
				if files, err = filepath.Glob(dir + "/distrifs-*.backup"); len(files) < 2 {
					return fmt.Errorf("there are %v (%v)", files, err)
				}
				return nil
			})
			return func() string { return files[len(files)-1] }
		},
		"a survivor's directory": func(_ *testing.T, c *cluster.Cluster, survivor *cluster.Process) func() string {
			return func() string {
				c.Command(c.Dir, "cp", "-a", survivor.Dir, "copy").Must()
				return filepath.Join(c.Dir, "copy")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := cluster.Start(t, group("--lease-time", "3s", "--dead-after", "4s"))
			m := c.Mount()
			load := c.Load(m)
			load.Progress()
			load.Stop(m)
			m.Stop()
			c.WaitMasters()
			survivor := c.Others(c.Leader())[0]
			source := prepare(t, c, survivor)
			lost := c.Others(survivor)
			for _, p := range lost {
				p.Kill()
				expect.NoError(t, os.RemoveAll(p.Dir))
			}
			await(t, c, "no quorum", "masters", "list")

			restored := lost[0]
			c.Tool("restore", source(), "--dir", restored.Dir).Must()
			if i := slices.Index(restored.Args, "--join"); i >= 0 {
				restored.Args = slices.Delete(restored.Args, i, i+2)
			}
			restored.Launch()
			await(t, c, "0 lost", "fsck")
			// The operator has forgotten to stop the survivor.
			if code := survivor.Wait(cluster.StartLimit); code == 0 || !strings.Contains(survivor.Output(), "has replaced this one") {
				t.Errorf("the survivor exited with %d:\n%s", code, survivor.Output())
			}
			m.Launch()
			m.WaitReady()
			load.Start(m)
			load.Verify()

			rejoin(t, lost[1], c.MasterList())
			c.NewMaster().Launch()
			c.WaitMasters(c.Others(survivor)...)
			restored.Kill()
			load.Verify()
			restored.Launch()

			rejoin(t, survivor, c.MasterList())
			c.WaitMasters()
			finish(t, c, load)
		})
	}
}
