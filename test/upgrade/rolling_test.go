//go:build release

package upgrade

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// Under load, one process at a time: upgrade with the master first, roll back, upgrade with the
// master last, raise the feature level, and grow to three masters.
func TestRollingUpgrade(t *testing.T) {
	c, first := releasedCluster(t)
	second := releasedMount(c)
	want := c.Shell(filepath.Join(first.Path, "tree"), manifest)
	current := filepath.Dir(cluster.Binary(t, "distrifs"))
	l := c.Load(first, second)
	l.Verify()

	mounts := map[*cluster.Process]*cluster.Mount{first.Process: first, second.Process: second}
	replace := func(p *cluster.Process, binaries string) {
		t.Logf("restarting %s from %s", p.Name, binaries)
		p.UseBinaries(binaries)
		if m := mounts[p]; m != nil {
			l.Stop(m)
			m.Remount()
			l.Start(m)
		} else {
			p.Stop()
			p.Launch()
			c.WaitAlive()
		}
		l.Verify()
	}
	wantRefusal := func(mention string) {
		t.Helper()
		if out, err := c.Tool("feature-level", "2").Wait(cluster.StopLimit); err == nil || !strings.Contains(out, mention) {
			t.Fatalf("raising the level: %v: %s; want a refusal that names %s", err, out, mention)
		}
	}

	order := []*cluster.Process{c.Master, c.Chunkservers[0], first.Process, c.Chunkservers[1], c.Chunkservers[2], second.Process}
	wantRefusal("master")
	replace(c.Master, current)
	for _, p := range order[1:] {
		wantRefusal(p.Address)
		replace(p, current)
	}
	wantLevel(t, c, 1)
	c.Master.Kill() // the release must replay this version's log
	c.Master.UseBinaries(*release)
	c.Master.Launch()
	c.WaitAlive()
	l.Verify()
	replace(c.Master, current) // and then read its checkpoint
	for _, p := range order {
		replace(p, *release)
	}
	wantManifest(t, c, first, want)
	for _, p := range slices.Backward(order) {
		replace(p, current)
	}
	untilSuccess(t, c, "feature-level", "2")
	l.Verify()

	c.Master.Stop()
	c.Master.UseBinaries(*release)
	c.Master.Launch()
	if code := c.Master.Wait(cluster.StopLimit); code != 1 || !strings.Contains(c.Master.Output(), "format 7") {
		t.Fatalf("the released master at level 2: exit code %d", code)
	}
	c.Master.UseBinaries(current)
	c.Master.Launch()
	c.WaitAlive()
	wantLevel(t, c, 2)
	replace(second.Process, *release) // released clients keep working

	joiner := c.NewMaster()
	joiner.Launch()
	if code := joiner.Wait(cluster.StopLimit); code != 1 || !strings.Contains(joiner.Output(), second.Path) {
		t.Fatalf("joining beside a released mount: exit code %d: %s", code, joiner.Output())
	}
	wantLevel(t, c, 2)
	replace(second.Process, current)
	joiner.Launch()
	c.NewMaster().Launch()
	c.WaitMasters()
	wantLevel(t, c, 4)
	undo := c.FailOver(cluster.KillLeader)
	l.Verify()
	undo()

	l.Stop(first)
	l.Stop(second)
	for _, m := range c.Mounts {
		m.Remount()
		wantManifest(t, c, m, want)
	}
	l.Finish()
	untilSuccess(t, c, "fsck")
}
