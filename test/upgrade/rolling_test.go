//go:build release

package upgrade

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
)

// rollout is a released cluster with two mounts under load, whose processes change version.
type rollout struct {
	*site
	load          *cluster.Load
	first, second *cluster.Mount
	current       string             // directory with today's programs
	want          string             // manifest
	from          proto.FeatureLevel // the release's newest level
}

func startRollout(t *testing.T, l layout) *rollout {
	r := &rollout{site: releasedSite(t, l), current: filepath.Dir(cluster.Binary(t, "distrifs"))}
	r.first, r.second = r.populate(), r.releasedMount()
	r.want, r.from = r.manifest(r.first), r.level()
	r.load = r.Load(r.first, r.second)
	r.load.Verify()
	return r
}

// replace restarts a process from another directory of programs, and verifies the load.
func (r *rollout) replace(p *cluster.Process, binaries string) {
	r.t.Helper()
	r.t.Logf("restarting %s from %s", p.Name, binaries)
	p.UseBinaries(binaries)
	if i := slices.IndexFunc(r.Mounts, func(m *cluster.Mount) bool { return m.Process == p }); i >= 0 {
		r.load.Stop(r.Mounts[i])
		r.Mounts[i].Remount()
		r.load.Start(r.Mounts[i])
	} else {
		p.Stop()
		p.Launch()
		r.WaitAlive()
		if r.group {
			r.WaitMasters()
		}
	}
	r.load.Verify()
}

// wantRaiseRefused checks that a released peer blocks the next level, if there is one.
func (r *rollout) wantRaiseRefused(mention string) {
	r.t.Helper()
	if r.from < newestLevel {
		r.wantRefusal(mention, "feature-level", fmt.Sprint(r.from+1))
	}
}

// wantNoRollback checks that the released master refuses a directory with a raised level.
func (r *rollout) wantNoRollback(p *cluster.Process) {
	r.t.Helper()
	p.Stop()
	logged := len(p.Output())
	p.UseBinaries(*releaseDir)
	p.Launch()
	if code := p.Wait(cluster.StopLimit); code != 1 || !strings.Contains(p.Output()[logged:], "newer format") {
		r.t.Fatalf("the released %s after the raise: exit code %d: %s", p.Name, code, p.Output()[logged:])
	}
	p.UseBinaries(r.current)
	p.Launch()
	r.WaitAlive()
}

// finish checks a failover, and then all data with empty caches.
func (r *rollout) finish() {
	r.t.Helper()
	undo := r.FailOver(cluster.KillLeader)
	r.load.Verify()
	undo()
	for _, m := range r.Mounts {
		r.load.Stop(m)
	}
	for _, m := range r.Mounts {
		m.Remount()
		r.wantManifest(m, r.want)
	}
	r.load.Finish()
	r.useLevels(r.first, r.from)
	r.untilSuccess("fsck")
}

// Under load, one process at a time: upgrade with the master first, roll back, upgrade with the
// master last, raise the feature level, and grow to three masters.
func TestRollingUpgrade(t *testing.T) {
	r := startRollout(t, loopbackLayout)
	order := []*cluster.Process{r.Master, r.Chunkservers[0], r.first.Process, r.Chunkservers[1], r.Chunkservers[2], r.second.Process}
	r.wantRaiseRefused("master")
	r.replace(r.Master, r.current)
	for _, p := range order[1:] {
		r.wantRaiseRefused(p.Address)
		r.replace(p, r.current)
	}
	r.wantLevel(r.from)
	r.Master.Kill() // the release must replay this version's log
	r.Master.UseBinaries(*releaseDir)
	r.Master.Launch()
	r.WaitAlive()
	r.load.Verify()
	r.replace(r.Master, r.current) // and then read its checkpoint
	for _, p := range order {
		r.replace(p, *releaseDir)
	}
	r.wantManifest(r.first, r.want)
	for _, p := range slices.Backward(order) {
		r.replace(p, r.current)
	}

	if r.from < newestLevel {
		r.raiseLevel(newestLevel)
		r.load.Verify()
		r.wantNoRollback(r.Master)
	}
	r.replace(r.second.Process, *releaseDir) // released clients keep working
	r.NewMaster().Launch()
	r.NewMaster().Launch()
	r.WaitMasters()
	r.wantLevel(newestLevel)
	r.finish()
}

// A secure cluster with three masters and coded files is upgraded, rolled back and upgraded again
// under load. In each mixed group, both versions lead.
func TestRollingUpgradeOfThreeMasters(t *testing.T) {
	r := startRollout(t, groupLayout)
	others := append(slices.Clone(r.Chunkservers), r.first.Process, r.second.Process)
	lead := func(p *cluster.Process) {
		if r.Leader() != p {
			r.untilSuccess("masters", "transfer", p.Address)
		}
		r.load.Verify()
	}
	roll := func(processes []*cluster.Process, binaries string) {
		for _, p := range processes {
			r.replace(p, binaries)
		}
	}

	roll(others, r.current)
	last := r.Masters[2]
	for _, p := range r.Masters[:2] {
		lead(last)
		r.replace(p, r.current)
		lead(p)
		r.wantRaiseRefused(last.Address)
	}
	undo := r.FailOver(cluster.KillLeader)
	r.load.Verify()
	undo()
	r.replace(last, r.current)
	r.wantLevel(r.from)

	roll(r.servers(), *releaseDir)
	roll(others[len(r.Chunkservers):], *releaseDir)
	r.wantManifest(r.first, r.want)

	// The procedure of docs/UPGRADING.md. The leader is of the release for as long as possible.
	leader := r.Leader()
	for _, p := range slices.Concat(r.Chunkservers, r.Others(leader), []*cluster.Process{leader}) {
		if p.UseBinaries(r.current); slices.Contains(r.Masters, p) {
			r.UpgradeHost(p, nil, "")
		} else {
			r.UpgradeHost(nil, p, "")
		}
		r.load.Verify()
	}
	roll(others[len(r.Chunkservers):], r.current)
	if r.from < newestLevel {
		r.raiseLevel(newestLevel)
		r.load.Verify()
		r.WaitMasters()
		r.wantNoRollback(r.Leader())
		r.WaitMasters()
	}
	r.finish()
}
