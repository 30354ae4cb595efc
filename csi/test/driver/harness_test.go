package driver

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/distrifs/distrifs/csi/test/load"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/test/cluster"
)

const (
	export = "/k8s"
	mib    = 1 << 20
)

func init() {
	cluster.WithoutRaceDetector()
	cluster.Register("load", load.Run)
}

func TestMain(m *testing.M) {
	cluster.ShippedTimers()
	cluster.Main(m)
}

// built is in bin/, so that the tests need not remove it.
var built = sync.OnceValues(func() (string, error) {
	path, err := filepath.Abs("../../../bin/test/distrifs-csi")
	if err != nil {
		return "", err
	}
	if out, err := exec.Command("go", "build", "-o", path, "../../cmd/distrifs-csi").CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return path, nil
})

func program(t *testing.T) string {
	t.Helper()
	path, err := built()
	check(t, err)
	return path
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantCode(t *testing.T, what string, err error, code codes.Code, text string) {
	t.Helper()
	if status.Code(err) != code || !strings.Contains(status.Convert(err).Message(), text) {
		t.Errorf("%s: got %v, want %v with %q", what, err, code, text)
	}
}

// site is a secure cluster with the driver's controller.
type site struct {
	*cluster.Cluster
	csi.ControllerClient
	t          *testing.T
	masters    string // as at the installation
	tokenFile  string
	home       *host // of the controller
	controller *pod
}

func newSite(t *testing.T, masterArgs ...string) *site {
	cluster.NeedsRoot(t, "to bind mounts")
	s := &site{t: t, Cluster: cluster.Start(t, cluster.Options{Secure: true, Memory: true, ChunkSize: 4 * mib, MasterArgs: masterArgs})}
	s.masters = s.MasterList()
	s.Tool("mkdir", ":"+export).Must()
	s.tokenFile = s.newToken("--manage", "--uses", "10")
	s.home = s.newHost("home")
	s.startController()
	s.ControllerClient = csi.NewControllerClient(endpoint(s.home.path("controller.sock")))
	return s
}

func (s *site) newToken(flags ...string) (file string) {
	out := s.Tool(append([]string{"token", "create", "--role", "client", "--export", export}, flags...)...).Must()
	start := strings.Index(out, "dfs1-")
	file = filepath.Join(s.t.TempDir(), "token")
	check(s.t, os.WriteFile(file, []byte(strings.Fields(out[start:])[0]+"\n"), 0o600))
	return file
}

func (s *site) startController() {
	s.controller = s.home.start("controller", s.home.clusterFlags("controller.sock")...)
}

func (s *site) ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), cluster.StopLimit)
	s.t.Cleanup(cancel)
	return ctx
}

var manyWriters = withFlags()

func withFlags(flags ...string) *csi.VolumeCapability {
	return &csi.VolumeCapability{
		AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{MountFlags: flags}},
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER},
	}
}

func request(name string, bytes int64) *csi.CreateVolumeRequest {
	return &csi.CreateVolumeRequest{Name: name, CapacityRange: &csi.CapacityRange{RequiredBytes: bytes}, VolumeCapabilities: []*csi.VolumeCapability{manyWriters}}
}

// try repeats a request as the provisioner does, until it has a final answer.
func (s *site) try(req *csi.CreateVolumeRequest) (id string, err error) {
	s.t.Helper()
	cluster.Until(s.t, cluster.StartLimit, req.Name+" is created or refused", func() error {
		var reply *csi.CreateVolumeResponse
		reply, err = s.CreateVolume(s.ctx(), req)
		if id = reply.GetVolume().GetVolumeId(); status.Code(err) == codes.Aborted || status.Code(err) == codes.Unavailable {
			return err
		}
		return nil
	})
	return id, err
}

func (s *site) create(req *csi.CreateVolumeRequest) string {
	s.t.Helper()
	id, err := s.try(req)
	check(s.t, err)
	return id
}

func (s *site) remove(id string) {
	s.t.Helper()
	for range 2 {
		_, err := s.DeleteVolume(s.ctx(), &csi.DeleteVolumeRequest{VolumeId: id})
		check(s.t, err)
	}
}

// names lists a directory of the cluster.
func (s *site) names(dir string) string {
	s.t.Helper()
	return strings.Join(strings.Fields(s.Tool("ls", ":"+dir).Must()), " ")
}

// host is a Kubernetes node.
type host struct {
	csi.NodeClient
	site      *site
	name, dir string
	pods      []*pod

	blockedLog bool // of the pods that start from now on
}

func (s *site) newHost(name string) *host {
	dir, err := os.MkdirTemp("", "csi") // short, for the sockets
	check(s.t, err)
	check(s.t, os.Chmod(dir, 0o755))
	h := &host{site: s, name: name, dir: dir}
	h.NodeClient = csi.NewNodeClient(endpoint(h.path("csi.sock")))
	s.t.Cleanup(func() {
		for _, p := range h.pods {
			if !p.job.Done() {
				load.KillContainer(p.pid)
			}
			if s.t.Failed() {
				s.t.Logf("%s on %s:\n%s", p.role, name, p.job.Output())
			}
		}
		table, _ := mounts.Read()
		for _, m := range slices.Backward(table.Below(dir)) {
			syscall.Unmount(m.Path, syscall.MNT_FORCE|syscall.MNT_DETACH)
		}
		os.RemoveAll(dir)
	})
	return h
}

// newNode returns a host with a keeper and a node plugin.
func (s *site) newNode(name string) (h *host, keeper, plugin *pod) {
	h = s.newHost(name)
	return h, h.startKeeper(), h.startPlugin().ready()
}

func (h *host) path(name string) string { return filepath.Join(h.dir, name) }

// endpoint is the path of a driver's socket. Each call has its own connection, as the kubelet's do.
// gRPC notices in the background that a process has ended, so a kept connection could still take a
// call that is meant for the successor.
type endpoint string

func (e endpoint) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	soon := backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1, MaxDelay: 20 * time.Millisecond}
	conn, err := grpc.NewClient("unix://"+string(e), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)), grpc.WithConnectParams(grpc.ConnectParams{Backoff: soon, MinConnectTimeout: time.Minute}))
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.Invoke(ctx, method, req, reply, opts...)
}

func (endpoint) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unimplemented, "the driver has no streaming RPCs")
}

func (h *host) clusterFlags(socket string) []string {
	return []string{"--masters", h.site.masters, "--token-file", h.site.tokenFile, "--node-name", h.name, "--socket", h.path(socket)}
}

// pod is a process of the driver.
type pod struct {
	t               *testing.T
	role, readyFile string
	job             *cluster.Job
	pid             int
}

func (h *host) start(role string, flags ...string) *pod {
	t := h.site.t
	command := append([]string{program(t), role, "--state-dir", h.path("state")}, flags...)
	if h.blockedLog {
		command = cluster.WithBlockedLog(t, command...)
	}
	job := h.site.Command("/", command[0], command[1:]...)
	h.pods = append(h.pods, &pod{t: t, role: role, job: job, pid: job.Pid()})
	return h.pods[len(h.pods)-1]
}

func (h *host) startKeeper() *pod {
	p := h.start("keeper", "--mount-program", cluster.Binary(h.site.t, "distrifs-mount"))
	p.logs("keeping the mounts")
	return p
}

func (h *host) startPlugin(flags ...string) *pod {
	ready := h.path(fmt.Sprint("ready", len(h.pods)))
	p := h.start("node", slices.Concat(h.clusterFlags("csi.sock"),
		[]string{"--ready-file", ready, "--mount-program", cluster.Binary(h.site.t, "distrifs-mount")}, flags)...)
	p.readyFile = ready
	return p
}

func (p *pod) ready() *pod {
	p.t.Helper()
	cluster.Until(p.t, cluster.StartLimit, "the plugin is ready", func() error { _, err := os.Stat(p.readyFile); return err })
	return p
}

func (p *pod) logs(text string) {
	p.t.Helper()
	cluster.Until(p.t, cluster.StartLimit, "the "+p.role+" logs "+text, func() error {
		if out := p.job.Output(); !strings.Contains(out, text) {
			return fmt.Errorf("it has logged:\n%s", out)
		}
		return nil
	})
}

// terminate signals only the first process, as a container runtime does.
func (p *pod) terminate() *pod {
	check(p.t, syscall.Kill(p.pid, syscall.SIGTERM))
	return p
}

// exits waits for a clean exit, and then kills the workers that the pod had last, as a container
// runtime does.
func (p *pod) exits() {
	p.t.Helper()
	var workers []*os.Process // by pidfd, so never another process
	cluster.Until(p.t, cluster.StopLimit, "the "+p.role+" has exited", func() error {
		if p.job.Done() {
			return nil
		}
		for _, pid := range load.Children(p.pid) {
			worker, _ := os.FindProcess(pid)
			workers = append(workers, worker)
		}
		return fmt.Errorf("it has logged:\n%s", p.job.Output())
	})
	for _, worker := range workers {
		worker.Kill()
		worker.Release()
	}
	p.job.Must()
}

func (p *pod) kill() {
	p.t.Helper()
	check(p.t, load.KillContainer(p.pid))
	p.job.Wait(cluster.StopLimit)
}

func (h *host) staging(id string) string {
	path := h.path("staged" + strings.ReplaceAll(id, "/", "_"))
	if err := os.Mkdir(path, 0o750); !os.IsExist(err) {
		check(h.site.t, err)
	}
	return path
}

// publish mounts a volume for a pod, and returns its directory.
func (h *host) publish(id, name string, readOnly bool) string {
	h.site.t.Helper()
	check(h.site.t, h.publishAs(manyWriters, id, name, readOnly))
	return h.path(name)
}

func (h *host) publishAs(how *csi.VolumeCapability, id, name string, readOnly bool) error {
	_, err := h.NodeStageVolume(h.site.ctx(), &csi.NodeStageVolumeRequest{VolumeId: id, StagingTargetPath: h.staging(id), VolumeCapability: how})
	if err != nil {
		return err
	}
	return h.bindAs(how, id, name, readOnly)
}

func (h *host) bind(id, name string, readOnly bool) error {
	return h.bindAs(manyWriters, id, name, readOnly)
}

func (h *host) bindAs(how *csi.VolumeCapability, id, name string, readOnly bool) error {
	_, err := h.NodePublishVolume(h.site.ctx(), &csi.NodePublishVolumeRequest{
		VolumeId: id, StagingTargetPath: h.staging(id), TargetPath: h.path(name), VolumeCapability: how, Readonly: readOnly,
	})
	return err
}

func (h *host) unstage(id string) error {
	_, err := h.NodeUnstageVolume(h.site.ctx(), &csi.NodeUnstageVolumeRequest{VolumeId: id, StagingTargetPath: h.staging(id)})
	return err
}

// release unmounts a volume from the pods and from the node.
func (h *host) release(id string, names ...string) {
	h.site.t.Helper()
	for _, name := range names {
		_, err := h.NodeUnpublishVolume(h.site.ctx(), &csi.NodeUnpublishVolumeRequest{VolumeId: id, TargetPath: h.path(name)})
		check(h.site.t, err)
	}
	check(h.site.t, h.unstage(id))
}

// expect runs a script in a directory, and compares the words that it prints.
func (s *site) expect(dir, script, want string) {
	s.t.Helper()
	if got := strings.Join(strings.Fields(s.Shell(dir, script)), " "); got != want {
		s.t.Errorf("%s: got %q, want %q", script, got, want)
	}
}

// refuses runs a script that must fail with a message.
func (s *site) refuses(dir, script, message string) {
	s.t.Helper()
	if out := s.Shell(dir, "! ("+script+") 2>&1"); !strings.Contains(out, message) {
		s.t.Errorf("%s: got %q, want %q", script, out, message)
	}
}
