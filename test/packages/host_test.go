package packages

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// patience bounds every wait; the machine may be busy with other tests.
var patience = 2 * time.Minute

// host is a container that runs systemd. See the script boot.
type host struct {
	*cluster.Host
	dir    string // its files
	cgroup string

	init   *os.Process
	exited chan struct{}
}

// newHosts boots hosts that know each other by name and have the files of dist in /root.
func newHosts(t *testing.T, dist string, names ...string) (hosts []*host) {
	network, err := cluster.NewNetwork(t)
	expect.NoError(t, err)
	dir := t.TempDir()
	expect.NoError(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "")) // an overlay cannot write below its own lower layer
	t.Cleanup(func() { expect.NoError(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	for _, name := range names {
		hosts = append(hosts, &host{Host: network.Host(t, name), dir: filepath.Join(dir, name), cgroup: newCgroup(t)})
	}
	for _, h := range hosts {
		table := "127.0.0.1 localhost\n"
		for _, other := range hosts {
			address := other.Address
			if other == h {
				address = "127.0.1.1" // as Debian's installer writes it
			}
			table += address + " " + other.Name + "\n"
		}
		expect.NoError(t, os.CopyFS(filepath.Join(h.dir, "root/root"), os.DirFS(dist)))
		expect.NoError(t, os.WriteFile(filepath.Join(h.dir, "hosts"), []byte(table), 0o644))
		t.Cleanup(func() { h.destroy(t) })
		h.boot(t)
	}
	return hosts
}

// newCgroup makes a cgroup below the test's own, for a host's systemd to manage.
func newCgroup(t *testing.T) string {
	table, err := mounts.Read()
	expect.NoError(t, err)
	i := slices.IndexFunc(table, func(m mounts.Mount) bool { return m.Type == "cgroup2" })
	own, err := os.ReadFile("/proc/self/cgroup")
	expect.NoError(t, err)
	_, path, found := strings.Cut(string(own), "0::")
	if i < 0 || !found {
		t.Fatal("systemd needs a mounted cgroup2 hierarchy")
	}
	path, _, _ = strings.Cut(path, "\n")
	dir, err := os.MkdirTemp(filepath.Join(table[i].Path, path), "distrifs-test-")
	expect.NoError(t, err)
	expect.NoError(t, os.Chmod(dir, 0o755))
	_ = os.WriteFile(dir+"/cgroup.subtree_control", []byte("+memory"), 0) // where it is available
	t.Cleanup(func() { cluster.Until(t, patience, "the cgroup is removed", func() error { return removeCgroup(dir) }) })
	return dir
}

func removeCgroup(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return !e.IsDir() }) {
		err = errors.Join(err, removeCgroup(filepath.Join(dir, e.Name())))
	}
	return errors.Join(err, unix.Rmdir(dir))
}

// boot returns once systemd has finished starting the enabled services.
func (h *host) boot(t *testing.T) {
	t.Helper()
	// A cgroup that systemd has used may not hold processes itself, so each boot gets a new one.
	dir, err := os.MkdirTemp(h.cgroup, "boot-")
	expect.NoError(t, err)
	expect.NoError(t, os.Chmod(dir, 0o755))
	cgroup, err := os.Open(dir)
	expect.NoError(t, err)
	defer cgroup.Close()
	console, err := os.Create(filepath.Join(h.dir, "console"))
	expect.NoError(t, err)
	defer console.Close()

	cmd := exec.Command("nsenter", "--net="+h.NamespacePath(), "unshare", "--cgroup", "setpriv", "--pdeathsig", "KILL", "./boot", h.dir, h.Name)
	cmd.Stdout, cmd.Stderr = console, console
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC,
		UseCgroupFD: true, CgroupFD: int(cgroup.Fd()), Setsid: true,
	}
	started, exited := make(chan error), make(chan struct{})
	go func() {
		runtime.LockOSThread() // the host dies with this thread, even if the test crashes
		err := cmd.Start()
		if started <- err; err == nil {
			_ = cmd.Wait() // it ends by a signal
		}
		close(exited)
	}()
	expect.NoError(t, <-started)
	h.init, h.exited = cmd.Process, exited
	cluster.Until(t, patience, h.Name+" has booted", func() error {
		if !h.running() {
			text, _ := os.ReadFile(console.Name())
			t.Fatalf("%s did not boot: %s", h.Name, text)
		}
		if _, err := os.Stat(fmt.Sprintf("/proc/%d/root/run/systemd/private", h.init.Pid)); err != nil || !h.isolated() {
			return errors.New("systemd has not started")
		}
		return nil
	})
	h.await(t, "systemctl is-active multi-user.target")
}

// isolated reports whether the host has left this machine's root directory. Until then, a command
// for the host would change this machine.
func (h *host) isolated() bool {
	inside, insideErr := os.Stat(fmt.Sprintf("/proc/%d/root/", h.init.Pid))
	own, ownErr := os.Stat(filepath.Join(h.dir, "root"))
	return insideErr == nil && ownErr == nil && os.SameFile(inside, own)
}

func (h *host) running() bool {
	select {
	case <-h.exited:
		return false
	default:
		return h.init != nil
	}
}

// powerOff shuts the host down in order.
func (h *host) powerOff(t *testing.T) {
	t.Helper()
	const poweroff = syscall.Signal(34 + 4) // SIGRTMIN+4
	expect.NoError(t, h.init.Signal(poweroff))
	select {
	case <-h.exited:
	case <-time.After(patience):
		t.Fatalf("%s did not shut down", h.Name)
	}
}

func (h *host) destroy(t *testing.T) {
	if !h.running() {
		return
	}
	if t.Failed() {
		log, _ := h.try("journalctl --no-pager --no-hostname -n 60")
		t.Logf("journal of %s:\n%s", h.Name, log)
	}
	expect.NoError(t, h.init.Kill())
	<-h.exited
}

// try runs a script in root's home directory.
func (h *host) try(script string) (string, error) {
	if !h.running() || !h.isolated() {
		return "", fmt.Errorf("%s is not running", h.Name)
	}
	cmd := exec.Command("nsenter", "--target", strconv.Itoa(h.init.Pid), "--mount", "--uts", "--ipc", "--net", "--pid", "--root",
		"timeout", strconv.Itoa(int(patience.Seconds())), "bash", "-euo", "pipefail", "-c", "cd; "+script)
	cmd.Env = []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin", "HOME=/root", "LANG=C.UTF-8"}
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %s: %w\n%s", h.Name, script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

func (h *host) run(t *testing.T, script string) string {
	t.Helper()
	out, err := h.try(script)
	expect.NoError(t, err)
	return out
}

// expect checks a script's whole output.
func (h *host) expect(t *testing.T, script, want string) {
	t.Helper()
	if got := h.run(t, script); got != want {
		t.Errorf("%s: %s:\ngot  %q\nwant %q", h.Name, script, got, want)
	}
}

// await repeats a script until it succeeds.
func (h *host) await(t *testing.T, script string) {
	t.Helper()
	cluster.Until(t, patience, script, func() error {
		_, err := h.try(script)
		if err != nil {
			time.Sleep(200 * time.Millisecond) // each try starts several processes
		}
		return err
	})
}
