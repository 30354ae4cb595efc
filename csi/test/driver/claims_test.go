package driver

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/distrifs/distrifs/csi/test/load"
	"github.com/distrifs/distrifs/test/cluster"
)

func inMode(mode csi.VolumeCapability_AccessMode_Mode, flags ...string) *csi.VolumeCapability {
	c := withFlags(flags...)
	c.AccessMode.Mode = mode
	return c
}

var oneNode = inMode(csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER)

// expire stops a plugin's only worker until its session has ended, and returns it.
func (s *site) expire(plugin *pod, mountpoint string) (worker int) {
	plugin.serves(1)
	worker = load.Children(plugin.pid)[0]
	check(s.t, syscall.Kill(worker, syscall.SIGSTOP))
	cluster.Until(s.t, cluster.StopLimit, "the session has expired", func() error {
		if sessions := s.Tool("sessions").Must(); strings.Contains(sessions, mountpoint) {
			return fmt.Errorf("there are:\n%s", sessions)
		}
		return nil
	})
	return worker
}

func TestReadWriteOnceLastsAsLongAsItsMount(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	a, _, plugin := s.newNode("a")
	b, _, _ := s.newNode("b")
	id := s.create(request("db", 8*mib))
	check(t, a.publishAs(oneNode, id, "pod", false))
	for _, step := range []struct {
		name string
		run  func()
	}{
		{"the start", func() {}},
		{"an upgrade", func() {
			old := plugin
			plugin = a.startPlugin().ready()
			old.terminate().exits()
		}},
		{"a crash of the worker", func() { check(t, syscall.Kill(load.Children(plugin.pid)[0], syscall.SIGKILL)) }},
		{"a crash of the master", func() { s.Master.Kill(); s.Master.Launch() }},
	} {
		step.run()
		wantCode(t, "another node after "+step.name, b.publishAs(oneNode, id, "pod", false), codes.FailedPrecondition, `using the volume ("a")`)
		s.Shell(a.path("pod"), "echo line >>log; sync log")
	}

	// Its node may have more pods, also with other options, unless the volume is ReadWriteOncePod.
	check(t, a.publishAs(inMode(csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, "noexec"), id, "second", false))
	a.release(id, "pod", "second")
	onePod := inMode(csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER)
	for range 2 {
		check(t, b.publishAs(onePod, id, "pod", false))
	}
	s.expect(b.path("pod"), "wc -l <log", "4")
	wantCode(t, "a second pod", b.publishAs(onePod, id, "second", false), codes.FailedPrecondition, "ReadWriteOncePod")
	wantCode(t, "a pod on another node", a.publishAs(onePod, id, "pod", false), codes.FailedPrecondition, `("b")`)
}

func TestNodeThatLostItsClaimWritesNoMore(t *testing.T) {
	t.Parallel()
	s := newSite(t, "--lease-time", "2s", "--session-timeout", "4s")
	a, _, plugin := s.newNode("a")
	b, _, _ := s.newNode("b")
	id := s.create(request("db", 8*mib))
	check(t, a.publishAs(oneNode, id, "old", false))

	// If no other node came meanwhile, it has its claim again.
	check(t, syscall.Kill(s.expire(plugin, a.staging(id)), syscall.SIGCONT))
	s.Shell(a.path("old"), "echo first >log; sync log .")
	wantCode(t, "another node", b.publishAs(oneNode, id, "pod", false), codes.FailedPrecondition, "another node")

	worker := s.expire(plugin, a.staging(id))
	late := s.Command("/", "sh", "-c", `! echo late >>"$0/log" && ! mkdir "$0/late"`, a.path("old"))
	check(t, b.publishAs(oneNode, id, "pod", false))
	s.Shell(b.path("pod"), "echo second >>log")
	b.release(id, "pod")
	check(t, syscall.Kill(worker, syscall.SIGCONT))
	late.Must()
	plugin.logs("has lost its volume")
	a.wantAbnormal(id, "old", true)

	check(t, a.bindAs(oneNode, id, "new", false))
	s.expect(a.path("new"), "ls; cat log", "log first second")
}
