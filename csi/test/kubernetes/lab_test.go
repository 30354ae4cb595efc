//go:build kubernetes

package kubernetes

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/csi/test/load"
	"github.com/distrifs/distrifs/test/cluster"
)

var labDir = flag.String("lab", "", "`directory` that the script run has filled")

const (
	address    = "10.96.0.1" // on the loopback device of the private network
	patience   = 5 * time.Minute
	containerd = "/run/containerd/containerd.sock"
)

func init() {
	cluster.WithoutRaceDetector()
	cluster.Register("load", load.Run)
}

func TestMain(m *testing.M) {
	cluster.ShippedTimers()
	cluster.Main(m)
}

// lab is a Kubernetes cluster of one node.
type lab struct {
	t       *testing.T
	kubelet *exec.Cmd
}

func (l lab) check(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// try runs a script, and returns its standard output.
func try(script string) (string, error) {
	out, err := exec.Command("bash", "-c", "set -euo pipefail; "+script).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %w\n%s%s", script, err, out, exit.Stderr)
	}
	return string(out), err
}

func (l lab) run(script string) string {
	l.t.Helper()
	out, err := try(script)
	l.check(err)
	return strings.TrimSpace(out)
}

// await repeats a script until it succeeds and prints the given words.
func (l lab) await(script, want string) {
	l.t.Helper()
	cluster.Until(l.t, patience, fmt.Sprintf("%s prints %q", script, want), func() error {
		out, err := try(script)
		if got := strings.Join(strings.Fields(out), " "); err == nil && got != want {
			err = fmt.Errorf("it prints %q", got)
		}
		if err != nil {
			time.Sleep(time.Second) // kubectl is costly
		}
		return err
	})
}

func (l lab) write(name, text string) string {
	path := filepath.Join("/run/lab", name)
	l.check(os.MkdirAll(filepath.Dir(path), 0o700))
	l.check(os.WriteFile(path, []byte(text), 0o700))
	return path
}

func (l lab) apply(manifest string) {
	l.t.Helper()
	l.run("kubectl apply -f " + l.write("manifest.yaml", manifest))
}

// daemon starts a program, which ends with the PID namespace.
func (l lab) daemon(commandLine string) *exec.Cmd {
	words := strings.Fields(commandLine)
	log, err := os.OpenFile(filepath.Join(*labDir, filepath.Base(words[0])+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	l.check(err)
	defer log.Close()
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Stdout, cmd.Stderr = log, log
	l.check(cmd.Start())
	return cmd
}

func startLab(t *testing.T) lab {
	l := lab{t: t}
	if host, _ := os.Hostname(); *labDir == "" || host != "lab" || os.Getppid() != 1 {
		t.Fatal("runs only through make test-kubernetes")
	}
	l.startControlPlane()
	t.Cleanup(func() {
		try("cp -rL /var/log/pods " + *labDir + "; kubectl get events,pods,pv,pvc -A -o wide >" + *labDir + "/objects.log")
	})
	l.kubelet = l.startNode()
	l.await("kubectl get node lab -o jsonpath='{.status.conditions[?(@.type==\"Ready\")].status} {.spec.taints}'", "True")
	l.await("kubectl get serviceaccount default -o name", "serviceaccount/default")
	return l
}

// restrictCriticalPods admits them only to a namespace that has a quota for them.
const restrictCriticalPods = `
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
  - name: ResourceQuota
    configuration:
      apiVersion: apiserver.config.k8s.io/v1
      kind: ResourceQuotaConfiguration
      limitedResources:
        - resource: pods
          matchScopes: [{scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}]
`

func (l lab) startControlPlane() {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	l.check(err)
	der, err := x509.MarshalECPrivateKey(key)
	l.check(err)
	signer := l.write("accounts.key", string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der})))
	password := rand.Text()
	const ca = "/run/lab/pki/apiserver.crt"
	config := l.write("kubeconfig", `{"apiVersion": "v1", "kind": "Config", "current-context": "lab",
		"clusters": [{"name": "lab", "cluster": {"server": "https://`+address+`", "certificate-authority": "`+ca+`"}}],
		"users": [{"name": "lab", "user": {"token": "`+password+`"}}],
		"contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "lab"}}]}`)
	l.t.Setenv("KUBECONFIG", config)

	l.daemon("etcd --data-dir /var/lib/etcd --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379")
	l.daemon("kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir /run/lab/pki --secure-port 443 --bind-address " + address +
		" --advertise-address " + address + " --service-cluster-ip-range 10.96.0.0/24 --allow-privileged --authorization-mode RBAC" +
		" --kubelet-preferred-address-types InternalIP --service-account-issuer https://kubernetes.default.svc" +
		" --service-account-key-file " + signer + " --service-account-signing-key-file " + signer +
		" --admission-control-config-file " + l.write("admission.yaml", restrictCriticalPods) +
		" --token-auth-file " + l.write("users.csv", password+",admin,admin,system:masters\n"))
	l.await("kubectl get --raw /readyz", "ok")
	l.daemon("kube-controller-manager --leader-elect=false --secure-port 0 --kubeconfig " + config + " --root-ca-file " + ca +
		" --service-account-private-key-file " + signer + " --flex-volume-plugin-dir /run/lab/flex")
	l.daemon("kube-scheduler --leader-elect=false --secure-port 0 --kubeconfig " + config)
}

// addSnapshots installs what a plain Kubernetes lacks for VolumeSnapshots.
func (l lab) addSnapshots() {
	l.run("kubectl create -f " + *labDir + "/crds; kubectl wait --for condition=established crd --all")
	l.daemon(*labDir + "/snapshot-controller --feature-gates CSIVolumeGroupSnapshot=false --kubeconfig " + os.Getenv("KUBECONFIG"))
}

// restartKubelet returns when the new one has registered the driver.
func (l *lab) restartKubelet() {
	l.check(l.kubelet.Process.Kill())
	l.kubelet.Wait()
	l.run("kubectl delete csinode lab")
	l.kubelet = l.daemon(strings.Join(l.kubelet.Args, " "))
	l.await("kubectl get csinode lab -o jsonpath={.spec.drivers[*].name}", "csi.distrifs.io")
}

func (l lab) startNode() (kubelet *exec.Cmd) {
	// As rootless, runc accepts that it cannot make cgroups.
	runc := l.write("runc", "#!/bin/sh\nexec "+l.run("command -v runc")+" --rootless=true \"$@\"\n")
	l.write("cni/lab.conflist", `{"cniVersion": "0.4.0", "name": "lab", "plugins": [{"type": "loopback"}]}`)
	l.daemon("containerd --config " + l.write("containerd.toml", `version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.btrfs",
  "io.containerd.snapshotter.v1.devmapper", "io.containerd.snapshotter.v1.zfs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:lab"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
cni = {conf_dir = "/run/lab/cni", bin_dir = "/run/lab/cni"}
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {BinaryName = "`+runc+`"}
`))
	l.await("ctr --address "+containerd+" version >/dev/null", "")
	l.run("for image in " + *labDir + "/images/*.tar; do ctr --address " + containerd + " --namespace k8s.io images import $image; done")
	// With protectKernelDefaults, the kubelet fails rather than write a sysctl.
	return l.daemon("kubelet --kubeconfig " + os.Getenv("KUBECONFIG") + " --node-ip " + address + " --config " + l.write("kubelet.yaml", `
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix://`+containerd+`
address: `+address+`
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
protectKernelDefaults: true
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
failCgroupV1: false
makeIPTablesUtilChains: false
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100
oomScoreAdj: 0
resolvConf: ""
volumePluginDir: /run/lab/flex
volumeStatsAggPeriod: 5s
featureGates: {CSIVolumeHealth: true}
`))
}
