//go:build kubernetes

package kubernetes

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/csi/test/load"
	"github.com/distrifs/distrifs/test/cluster"
)

// labValues point the chart at the lab's own images.
const labValues = `
controller: {hostNetwork: true}
sidecars:
  provisioner: localhost/csi-provisioner:lab
  resizer: localhost/csi-resizer:lab
  snapshotter: localhost/csi-snapshotter:lab
  registrar: localhost/csi-node-driver-registrar:lab
  livenessProbe: localhost/livenessprobe:lab
`

func claim(name, more string) string {
	return fmt.Sprintf(`---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s}, spec: {
  accessModes: [ReadWriteMany], resources: {requests: {storage: 64Mi}}, %s}}
`, name, more)
}

// pod runs the load, or else sleeps, as an ordinary user.
func pod(name, claim string, readOnly, loaded bool) string {
	run := `command: [sleep, "3600"]`
	if loaded {
		run = fmt.Sprintf("args: [/data, %s], env: [{name: DISTRIFS_TEST_JOB, value: load}]", name)
	}
	return fmt.Sprintf(`---
{apiVersion: v1, kind: Pod, metadata: {name: %s}, spec: {
  hostNetwork: true, restartPolicy: Never, terminationGracePeriodSeconds: 1,
  securityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch},
  containers: [{name: main, image: "localhost/tools:lab", volumeMounts: [{name: data, mountPath: /data}], %s}],
  volumes: [{name: data, persistentVolumeClaim: {claimName: %s, readOnly: %v}}]}}
`, name, run, claim, readOnly)
}

// scene is the driver on the lab, with two pods under load.
type scene struct {
	lab
	*cluster.Cluster
	eio map[string]int // tolerated so far, by pod
}

func (s *scene) helm(verb, version, more string) {
	s.t.Helper()
	s.run(fmt.Sprintf("helm %s distrifs %s/%s/distrifs-csi-%[3]s.tgz --namespace distrifs %s", verb, *labDir, version, more))
	s.settles()
}

// settles waits until each of the driver's three pods is ready and has no predecessor.
func (s *scene) settles() {
	s.t.Helper()
	s.run("for it in deployment/distrifs-controller daemonset/distrifs-{node,keeper}; do kubectl -n distrifs rollout status $it --timeout 5m; done")
	s.await(`kubectl -n distrifs get pods -o jsonpath='{range .items[*]}{.metadata.deletionTimestamp}{.status.conditions[?(@.type=="Ready")].status} {end}'`, "True True True")
}

// goesOn waits for progress, and fails for any error except, after a crash, the writer's EIO.
func (s *scene) goesOn(crashed bool) {
	s.t.Helper()
	for name := range s.eio {
		before := s.report(name)
		var now load.Report
		cluster.Until(s.t, patience, name+" goes on", func() error {
			if now = s.report(name); len(now.Other) == 0 && now.Synced < before.Synced+10 {
				return fmt.Errorf("it reports %+v", now)
			}
			return nil
		})
		if len(now.Other) > 0 || now.EIO > s.eio[name] && !crashed {
			s.t.Fatalf("%s has had %d more EIO, and %.500q", name, now.EIO-s.eio[name], fmt.Sprint(now.Other))
		}
		s.eio[name] = now.EIO
	}
}

func (s *scene) report(name string) load.Report {
	return load.Parse(s.run("kubectl logs "+name) + "\n")
}

func (s *scene) pidOf(role string) int {
	s.t.Helper()
	pid, err := strconv.Atoi(s.run("pgrep -f '^/usr/bin/distrifs-csi " + role + " '"))
	s.check(err)
	return pid
}

// kill kills a container, and waits until the kubelet has restarted it.
func (s *scene) kill(role string) {
	s.t.Helper()
	pid := s.pidOf(role)
	s.check(load.KillContainer(pid))
	s.await(fmt.Sprintf("pgrep -f '^/usr/bin/distrifs-csi %s ' | grep -cvx %d", role, pid), "1")
	s.settles()
}

// signalWorker returns when the worker has ended.
func (s *scene) signalWorker(signal syscall.Signal) {
	s.t.Helper()
	pid := load.Children(s.pidOf("node"))[0]
	s.check(syscall.Kill(pid, signal))
	s.await(fmt.Sprint("! test -e /proc/", pid), "")
}

func (s *scene) replaceMasters() {
	for _, old := range slices.Clone(s.Masters) {
		s.NewMaster().Launch()
		s.WaitMasters()
		s.Tool("masters", "remove", old.Address).Must()
		old.Wait(cluster.StopLimit)
		s.WaitMasters()
	}
}

// pluginServes waits until the node plugin has the only worker.
func (s *scene) pluginServes() {
	s.t.Helper()
	cluster.Until(s.t, patience, "the node plugin serves the mount", func() error {
		if own, kept := load.Children(s.pidOf("node")), load.Children(s.pidOf("keeper")); len(own) != 1 || len(kept) != 0 {
			return fmt.Errorf("it has the workers %v, and the keeper %v", own, kept)
		}
		return nil
	})
}

func (s *scene) starts(pods string) {
	s.t.Helper()
	s.run("kubectl wait --timeout 5m --for condition=Ready pod " + pods)
}

func TestKubernetes(t *testing.T) {
	s := &scene{lab: startLab(t), eio: map[string]int{"one": 0, "two": 0}}
	s.Cluster = cluster.Start(t, cluster.Options{Secure: true, Masters: 3, ChunkSize: 4 << 20})
	s.Tool("mkdir", ":/k8s").Must()
	s.Tool("trash", "set", ":/k8s", "--keep", "1h").Must()
	token := regexp.MustCompile(`dfs1-\S+`).FindString(s.Tool("token", "create", "--role", "client", "--export", "/k8s", "--manage", "--uses", "1000", "--ttl", "8760h").Must())
	t.Log("install")
	s.helm("install", "0.5.0", fmt.Sprintf("--create-namespace --set 'masters={%s}' --set-file token=%s -f %s",
		s.MasterList(), s.write("token", token+"\n"), s.write("values.yaml", labValues)))

	t.Log("two pods on one volume")
	s.apply(claim("shared", "storageClassName: distrifs") + pod("one", "shared", false, true) + pod("two", "shared", false, true))
	s.starts("one two")
	s.goesOn(false)
	s.await("kubectl exec one -- ls -A /data", "one one.still two two.still")
	volume := "/k8s/" + s.run("kubectl get pvc shared -o jsonpath={.spec.volumeName}") + "/data"

	const deletePods = "kubectl -n distrifs delete pod --timeout 5m -l 'app.kubernetes.io/component in (%s)'"
	for _, step := range []struct {
		name    string
		crashes bool
		run     func()
	}{
		{"upgrade from 0.5.0", false, func() {
			s.addSnapshots()
			s.helm("upgrade", "2.0.0", "--reuse-values")
			s.await("kubectl -n distrifs exec daemonset/distrifs-node -- distrifs-csi --version", "distrifs-csi 2.0.0")
		}},
		{"delete the node plugin's pod", false, func() { s.run(fmt.Sprintf(deletePods, "node")) }},
		{"delete the keeper's pod", false, func() { s.run(fmt.Sprintf(deletePods, "keeper")) }},
		{"delete both at once", false, func() { s.run(fmt.Sprintf(deletePods, "node,keeper")) }},
		{"upgrade to an image that does not exist, and roll back", false, func() {
			s.run("helm upgrade distrifs " + *labDir + "/2.0.0/*.tgz --namespace distrifs --reuse-values --set image.tag=absent,image.pullPolicy=Never")
			s.await("kubectl -n distrifs get pods | grep -c ErrImageNeverPull", "3")
			s.goesOn(false)
			s.run("helm rollback distrifs --namespace distrifs")
		}},
		{"restart the kubelet", false, func() { s.restartKubelet() }},
		{"kill the leader", false, func() {
			leader := s.Leader()
			leader.Kill()
			s.goesOn(false)
			leader.Launch()
			s.WaitMasters()
		}},
		{"replace all masters", false, s.replaceMasters},
		{"delete the driver's pods, which were given the old masters", false, func() { s.run(fmt.Sprintf(deletePods, "node,controller")) }},
		{"stop the worker", false, func() { s.signalWorker(syscall.SIGTERM) }},
		{"kill the keeper's container", false, func() { s.kill("keeper") }},
		{"kill the node plugin's container", true, func() { s.kill("node") }},
		{"kill the worker", true, func() { s.signalWorker(syscall.SIGKILL) }},
	} {
		t.Log(step.name)
		step.run()
		s.settles()
		s.pluginServes()
		s.goesOn(step.crashes)
	}

	t.Log("expansion and statistics")
	s.run(`kubectl patch pvc shared -p '{"spec": {"resources": {"requests": {"storage": "128Mi"}}}}'`)
	s.await("kubectl get pvc shared -o jsonpath={.status.capacity.storage}", "128Mi")
	s.await("kubectl exec one -- stat -f -c '%b %S' /data | awk '{print $1 * $2}'", strconv.Itoa(128<<20))
	s.await(`kubectl get --raw /api/v1/nodes/lab/proxy/metrics | awk '/^kubelet_volume_stats_capacity_bytes.*"shared"/ {print $2 / 1048576}'`, "128")
	const abnormal = `kubectl get --raw /api/v1/nodes/lab/proxy/metrics | awk '/^kubelet_volume_stats_health_status_abnormal.*"%s"/ {print $2}'`
	s.await(fmt.Sprintf(abnormal, "shared"), "0")

	t.Log("a snapshot, clones, and a static read-only volume")
	s.run("kubectl exec one -- sh -c 'echo before >/data/note'")
	s.apply("{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: snap}, spec: {source: {persistentVolumeClaimName: shared}}}")
	s.await("kubectl get volumesnapshot snap -o jsonpath={.status.readyToUse}/{.status.restoreSize}", "true/128Mi")
	s.run("kubectl exec two -- sh -c 'echo after >/data/note'")
	s.Tool("mkdir", ":/k8s/sets").Must()
	s.Tool("cp", s.write("note", "static\n"), ":/k8s/sets/note").Must()
	s.check(s.Client().OS(t.Context()).Chmod("/k8s/sets/note", 0o644))
	like := func(mode string) *strings.Replacer {
		return strings.NewReplacer("64Mi", "128Mi", "ReadWriteMany", mode)
	}
	s.apply(like("ReadWriteOnce").Replace(claim("restored", "storageClassName: distrifs, dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: snap}")) +
		like("ReadWriteOncePod").Replace(claim("cloned", "storageClassName: distrifs, dataSource: {kind: PersistentVolumeClaim, name: shared}")) +
		claim("static", `storageClassName: "", volumeName: sets`) + `---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: sets}, spec: {
  accessModes: [ReadWriteMany], capacity: {storage: 1Gi}, csi: {driver: csi.distrifs.io, volumeHandle: /k8s/sets}}}
` + pod("restored", "restored", false, false) + pod("cloned", "cloned", false, false) + pod("static", "static", true, false))
	s.starts("restored cloned static")
	s.await("for pod in restored cloned static; do kubectl exec $pod -- cat /data/note; done", "before after static")
	s.await("(! kubectl exec static -- touch /data/new 2>&1) | grep -c Read-only", "1")
	for _, name := range []string{"restored", "cloned"} {
		dir, err := s.Client().Stat(t.Context(), "/k8s/"+s.run("kubectl get pvc "+name+" -o jsonpath={.spec.volumeName}")+"/data")
		s.check(err)
		if node, err := s.Client().GetXattr(t.Context(), client.Cred{}, dir.Inode, "trusted.distrifs.claim"); string(node) != "lab" {
			t.Errorf("%s is claimed by %q: %v", name, node, err)
		}
	}
	s.Tool("mv", ":/k8s/sets", ":/k8s/moved").Must()
	s.await(fmt.Sprintf(abnormal, "static"), "1")
	s.Tool("mv", ":/k8s/moved", ":/k8s/sets").Must()
	s.goesOn(false)

	t.Log("deletion")
	reports := map[string]load.Report{"one": s.report("one"), "two": s.report("two")}
	s.run("kubectl delete --timeout 5m pods --all; kubectl delete --timeout 5m volumesnapshot snap; kubectl delete --timeout 5m pvc --all")
	s.await("kubectl get pv -o name", "persistentvolume/sets")
	s.await("findmnt -n -t fuse.distrifs || true", "")
	if left := strings.TrimSpace(s.Tool("ls", ":/k8s").Must()); left != "sets" {
		t.Errorf("the export still has %q", left)
	}
	s.Tool("trash", "restore", ":"+volume).Must()
	for name, report := range reports {
		s.check(report.Verify(s.Tool("cat", ":"+volume+"/"+name).Must()))
		t.Logf("%s synced %d records, with %d EIO in the crashes", name, report.Synced, report.EIO)
	}
	s.run("helm uninstall distrifs --namespace distrifs")
	s.await("kubectl -n distrifs get pods -o name", "")
	s.Tool("fsck").Must()
}
