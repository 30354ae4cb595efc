package driver

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/distrifs/distrifs/csi/test/load"
	"github.com/distrifs/distrifs/test/cluster"
)

// application is a load on a volume.
type application struct {
	t   *testing.T
	job *cluster.Job
	eio int // tolerated so far
}

// goesOn waits for progress, and fails for any error except, after a crash, the writer's EIO.
func (a *application) goesOn(step string, crashed bool) {
	a.t.Helper()
	before := load.Parse(a.job.Output())
	var now load.Report
	cluster.Until(a.t, cluster.StopLimit, "the application goes on after "+step, func() error {
		if now = load.Parse(a.job.Output()); len(now.Other) == 0 && now.Synced < before.Synced+3 {
			return fmt.Errorf("it reports %+v", now)
		}
		return nil
	})
	if len(now.Other) > 0 || now.EIO > a.eio && !crashed {
		a.t.Fatalf("after %s: %d more EIO, and %.500q", step, now.EIO-a.eio, fmt.Sprint(now.Other))
	}
	a.eio = now.EIO
}

func (p *pod) serves(workers int) {
	p.t.Helper()
	cluster.Until(p.t, cluster.StopLimit, fmt.Sprintf("the %s has %d workers", p.role, workers), func() error {
		if got := load.Children(p.pid); len(got) != workers {
			return fmt.Errorf("it has %v", got)
		}
		return nil
	})
}

func TestApplicationsOutliveTheDriver(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	h, keeper, plugin := s.newNode("a")
	ids := []string{s.create(request("one", 8*mib)), s.create(request("two", 8*mib))}
	var apps []*application
	for n, id := range ids {
		apps = append(apps, &application{t: t, job: s.Job("load", h.publish(id, fmt.Sprint("pod", n), false), "log")})
	}
	for _, step := range []struct {
		name    string
		crashes bool
		run     func()
	}{
		{"the start", false, func() {}},
		{"an upgrade of the plugin", false, func() {
			old := plugin
			plugin = h.startPlugin().ready()
			old.terminate().exits()
		}},
		{"a restart of the plugin", false, func() {
			plugin.terminate().exits()
			apps[0].goesOn("the plugin's exit", false)
			plugin = h.startPlugin().ready()
		}},
		{"a restart of the keeper", false, func() {
			keeper.terminate().exits()
			keeper = h.startKeeper()
		}},
		{"a kill of the keeper", false, func() {
			keeper.kill()
			keeper = h.startKeeper()
		}},
		{"the deletion of both pods", false, func() {
			keeper.terminate().exits()
			plugin.terminate().logs("waiting for another pod")
			apps[0].goesOn("the signal", false)
			keeper = h.startKeeper()
			plugin.exits()
			keeper.terminate().logs("waiting for another pod")
			plugin = h.startPlugin().ready()
			keeper.exits()
			keeper = h.startKeeper()
		}},
		{"a broken upgrade and its rollback", false, func() {
			broken := h.startPlugin("--mount-program", "/bin/false")
			broken.logs("cannot take over")
			if _, err := os.Stat(broken.readyFile); err == nil {
				t.Error("the broken plugin is ready")
			}
			broken.terminate().exits()
			check(t, h.bind(ids[0], "pod0", false)) // the old plugin has its socket back
		}},
		{"an upgrade while the master is down", false, func() {
			s.Master.Stop()
			old := plugin.terminate()
			plugin = h.startPlugin()
			old.logs("waiting for another pod")
			s.Master.Launch()
			plugin.ready()
			old.exits()
		}},
		{"a plain kill of the workers", false, func() {
			old := load.Children(plugin.pid)
			for _, pid := range old {
				check(t, syscall.Kill(pid, syscall.SIGTERM))
			}
			cluster.Until(t, cluster.StopLimit, "the workers are replaced", func() error {
				if now := load.Children(plugin.pid); slices.ContainsFunc(now, func(pid int) bool { return slices.Contains(old, pid) }) {
					return fmt.Errorf("they are %v", now)
				}
				return nil
			})
		}},
		{"a kill of the plugin", true, func() {
			plugin.kill()
			apps[0].goesOn("the kill", true)
			apps[1].goesOn("the kill", true)
			plugin = h.startPlugin().ready()
		}},
		{"a kill of the workers", true, func() {
			for _, pid := range load.Children(plugin.pid) {
				check(t, syscall.Kill(pid, syscall.SIGKILL))
			}
		}},
		{"a kill of the plugin, then of the keeper", true, func() {
			plugin.kill()
			keeper.serves(2)
			plugin = h.startPlugin("--mount-program", "/bin/false") // it only holds the descriptors
			plugin.logs("cannot take over")
			keeper.kill()
			keeper = h.startKeeper()
			old := plugin
			plugin = h.startPlugin().ready()
			old.terminate().exits()
		}},
	} {
		step.run()
		for _, app := range apps {
			app.goesOn(step.name, step.crashes)
		}
		plugin.serves(len(ids))
	}

	for n, app := range apps {
		app.job.Kill()
		h.release(ids[n], fmt.Sprint("pod", n))
		check(t, load.Parse(app.job.Output()).Verify(s.Tool("cat", ":"+ids[n]+"/log").Must()))
	}
	plugin.serves(0)
	plugin.terminate().exits()
	keeper.terminate().exits()
}

// Only when every holder dies at once is the connection lost. The next pod must get a new one.
func TestNewPodAfterAllHoldersDied(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	h := s.newHost("a")
	plugin := h.startPlugin().ready()
	id := s.create(request("one", 8*mib))
	old := h.publish(id, "old", false)
	s.Shell(old, "echo kept >f; sync f .")
	plugin.kill()
	if err := syscall.Statfs(old, new(syscall.Statfs_t)); !errors.Is(err, syscall.ENOTCONN) && !errors.Is(err, syscall.ECONNABORTED) {
		t.Fatalf("without a keeper: %v", err)
	}
	h.startPlugin().ready()
	check(t, h.bind(id, "new", false))
	s.expect(h.path("new"), "cat f", "kept")
	h.wantAbnormal(id, "old", true)
	h.wantAbnormal(id, "new", false)
	h.release(id, "old", "new")
}

// wantAbnormal checks both ways in which a kubelet asks about a pod's mount.
func (h *host) wantAbnormal(id, name string, want bool) {
	t := h.site.t
	t.Helper()
	stats, err := h.NodeGetVolumeStats(h.site.ctx(), &csi.NodeGetVolumeStatsRequest{VolumeId: id, VolumePath: h.path(name)})
	check(t, err)
	health, err := h.NodeGetVolumeHealth(h.site.ctx(), &csi.NodeGetVolumeHealthRequest{VolumeId: id, VolumePublishPath: h.path(name)})
	check(t, err)
	condition := string(stats.ProtoReflect().GetUnknown()) // field 2, whose field 1 is "abnormal"
	if condition[0] != 2<<3|2 || (condition[2:4] == "\x08\x01") != want || (len(health.VolumeHealth.HealthStatuses) > 0) != want || stats.Usage[0].Total == 0 {
		t.Errorf("%s has the condition %q, the usage %v and the health %v", name, condition, stats.Usage, health)
	}
}

func TestDriverFollowsReplacedMasters(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	h, _, plugin := s.newNode("a")
	first := s.create(request("first", mib))
	running := h.publish(s.create(request("running", mib)), "running", false)
	old, next := s.Master, s.NewMaster()
	next.Launch()
	s.WaitMasters()
	s.Tool("masters", "remove", old.Address).Must()
	old.Wait(cluster.StopLimit)
	for _, node := range []*host{h, s.home} {
		cluster.Until(t, cluster.StopLimit, node.name+" has saved the new master", func() error {
			if saved := s.Shell(node.path("state"), "cat masters-* || true"); !strings.Contains(saved, next.Address) {
				return fmt.Errorf("it has %q", saved)
			}
			return nil
		})
	}
	s.Shell(h.publish(first, "first", false), "echo kept >f")

	s.controller.terminate().exits()
	s.startController()
	h.startPlugin().ready()
	plugin.terminate().exits()
	s.expect(h.publish(s.create(fromVolume(request("second", mib), first)), "second", false), "cat f", "kept")
	s.Shell(running, "echo new >f; sync f")
}

// Leases and sessions outlast this test, so a call that waited for a dead process would never return.
func TestDeadNodeDelaysNoOtherVolume(t *testing.T) {
	t.Parallel()
	s := newSite(t, "--lease-time", "10m", "--session-timeout", "30m")
	h, _, _ := s.newNode("alive")
	dead, keeper, plugin := s.newNode("dead")
	theirs, ours := s.create(request("theirs", 8*mib)), s.create(request("ours", 8*mib))
	s.Shell(dead.publish(theirs, "pod", false), "echo data >f")
	dir := h.publish(ours, "pod", false)
	s.Shell(dir, "echo data >f")
	s.snapshot(ours, "before")
	keeper.kill()
	plugin.kill()
	s.controller.kill()
	s.startController()

	for _, id := range []string{ours, theirs} {
		_, err := s.ControllerExpandVolume(s.ctx(), &csi.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: &csi.CapacityRange{RequiredBytes: 16 * mib}})
		check(t, err)
	}
	s.remove(s.create(request("new", 8*mib)))
	restored := s.create(fromSnapshot(request("restored", 16*mib), s.snapshot(ours, "after")))
	s.expect(h.publish(restored, "restored", false), "echo more >g; cat f", "data")
	s.Shell(dir, "head -c 10M /dev/zero >g; sync g")
}

func TestUnstagingReportsUnsavedData(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	h, _, _ := s.newNode("a")
	id := s.create(request("one", 8*mib))
	_, err := h.NodeStageVolume(s.ctx(), &csi.NodeStageVolumeRequest{VolumeId: id, StagingTargetPath: h.staging(id), VolumeCapability: withFlags("io-timeout=2s")})
	check(t, err)
	s.Shell(h.staging(id), "echo unsynced >f")
	for _, server := range s.Chunkservers {
		server.Kill()
	}
	wantCode(t, "unstaging", h.unstage(id), codes.Internal, "could not be flushed")
	check(t, h.unstage(id)) // the kubelet's next attempt
}

func TestUnstagingEndsInAnOutageAndLosesNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	h, _, _ := s.newNode("a")
	id := s.create(request("one", 8*mib))
	_, err := h.NodeStageVolume(s.ctx(), &csi.NodeStageVolumeRequest{VolumeId: id, StagingTargetPath: h.staging(id), VolumeCapability: withFlags()})
	check(t, err)
	for _, server := range s.Chunkservers {
		server.Pause()
	}
	s.Shell(h.staging(id), "exec >f; printf unsaved")
	check(t, h.unstage(id))
	for _, server := range s.Chunkservers {
		server.Resume()
	}
	s.expect(h.publish(id, "next", false), "cat f", "unsaved")
}

func TestDriverGoesOnWithABlockedLog(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	h := s.newHost("a")
	s.controller.kill()
	s.home.blockedLog, h.blockedLog = true, true
	s.startController()
	keeper := h.start("keeper", "--mount-program", cluster.Binary(t, "distrifs-mount"))
	plugin := h.startPlugin().ready()
	id := s.create(request("one", 8*mib))
	s.expect(h.publish(id, "pod", false), "echo text >file; sync file; cat file", "text")
	plugin.terminate().exits()
	keeper.serves(1)
	plugin = h.startPlugin().ready()
	s.expect(h.path("pod"), "cat file", "text")
	h.release(id, "pod")
	s.remove(id)
	for _, p := range []*pod{plugin, keeper, s.controller} {
		p.terminate().exits()
	}
}
