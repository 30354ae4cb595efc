//go:build machines

package machines

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// limit bounds every command and every wait.
const limit = 5 * time.Minute

var (
	shutdownEnd     = regexp.MustCompile(`reboot: Power down|Reached target shutdown.target`)
	shutdownTrouble = regexp.MustCompile(`(?i)timed out|failed with result|failed unmounting|failed to unmount|ordering cycle|waiting for process|blocked for more|kernel panic`)
	// systemd races with itself to unmount its credentials, and a container's journal holds /var.
	harmless = regexp.MustCompile(`.*(run-credentials-systemd| var\.mount).*`)
)

// A machine is what a host runs on: a guest or a container.
type machine interface {
	createDisks(*testing.T)
	// start returns the process that the machine ends with.
	start(*testing.T) *exec.Cmd
	// command prepares a script for root's shell.
	command(ctx context.Context, script string) *exec.Cmd
	// systemLog returns at least systemd's warnings, from all boots.
	systemLog(*testing.T) string
	// dropUnsynced makes the kill that follows a power cut.
	dropUnsynced(*testing.T)
	// release cleans up after the machine has ended.
	release(*testing.T)
}

// A host is a server or a client.
type host struct {
	machine
	name, dir string

	process *os.Process     // nil once the machine is released
	power   context.Context // ends with the process
}

// local runs a script outside the hosts.
func local(t *testing.T, dir, script string, args ...string) string {
	t.Helper()
	cmd := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// until repeats a probe until it succeeds, slowly, because a command is costly for the guest.
func until(t *testing.T, probe func() error) {
	t.Helper()
	deadline := time.Now().Add(limit)
	for tries := 1; ; tries++ {
		err := probe()
		if err == nil {
			return
		}
		if tries%15 == 0 {
			t.Logf("still waiting: %v", err)
		}
		if time.Now().After(deadline) {
			t.Fatalf("after %v: %v", limit, err)
		}
		time.Sleep(3 * time.Second)
	}
}

// renew makes the host, which is off, a new machine with the same name and address.
func (h *host) renew(t *testing.T) {
	expect.NoError(t, os.RemoveAll(h.dir), os.MkdirAll(h.dir, 0o700))
	h.createDisks(t)
}

// commission boots a new machine, and installs the load and the package of a version.
func (h *host) commission(t *testing.T, version string) {
	t.Helper()
	boot(t, h)
	h.upload(t, "load")
	h.install(t, version)
}

func (h *host) install(t *testing.T, version string) {
	t.Helper()
	h.upload(t, version+"/distrifs_*.deb")
	h.run(t, "dpkg -i distrifs_*_amd64.deb")
}

func (h *host) switchOn(t *testing.T) {
	cmd := h.start(t)
	power, exited := context.WithCancel(context.Background())
	h.process, h.power = cmd.Process, power
	go func() {
		cmd.Wait()
		exited()
	}()
}

func (h *host) isOn() bool { return h.power != nil && h.power.Err() == nil }

// boot switches hosts on and waits until systemd has finished, whatever the result.
func boot(t *testing.T, hosts ...*host) {
	t.Helper()
	start := time.Now()
	for _, h := range hosts {
		h.switchOn(t)
	}
	for _, h := range hosts {
		h.await(t, "[[ $(systemctl is-system-running) =~ running|degraded ]]")
		h.run(t, "systemctl start systemd-journald; journalctl --flush") // a container does neither by itself
		t.Logf("%s is up after %.0f s", h.name, time.Since(start).Seconds())
	}
}

// shutDown stops hosts together. systemd ends a hang by itself, so only its log reveals one.
func shutDown(t *testing.T, hosts ...*host) {
	t.Helper()
	start := time.Now()
	var offsets []int
	for _, h := range hosts {
		offsets = append(offsets, len(h.systemLog(t)))
	}
	for _, h := range hosts {
		go h.shell(h.power, "kill -RTMIN+4 1").Run() // poweroff; the reply may be lost
	}
	for i, h := range hosts {
		select {
		case <-h.power.Done():
		case <-time.After(limit):
			t.Fatalf("%s hangs at shutdown:\n%s", h.name, h.systemLog(t)[offsets[i]:])
		}
		log := harmless.ReplaceAllString(h.systemLog(t)[offsets[i]:], "")
		if shutdownTrouble.MatchString(log) || !shutdownEnd.MatchString(log) {
			t.Errorf("%s did not shut down cleanly:\n%s", h.name, log)
		}
		h.process = nil
		h.release(t)
		t.Logf("%s is off after %.0f s", h.name, time.Since(start).Seconds())
	}
}

func cutPower(t *testing.T, hosts ...*host) {
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(h *host) bool { return h.process == nil })
	for _, h := range hosts {
		h.dropUnsynced(t)
		h.process.Kill()
	}
	for _, h := range hosts {
		<-h.power.Done()
		h.process = nil
		h.release(t)
	}
}

func (h *host) shell(ctx context.Context, script string) *exec.Cmd {
	cmd := h.command(ctx, "set -eo pipefail; cd\n"+script)
	cmd.WaitDelay = 5 * time.Second
	return cmd
}

func (h *host) try(script string, input io.Reader) (string, error) {
	ctx, cancel := context.WithTimeout(h.power, limit)
	defer cancel()
	cmd := h.shell(ctx, script)
	cmd.Stdin = input
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s# %s\n%s%w", h.name, script, out, err)
	}
	return strings.TrimSpace(string(out)), err
}

func (h *host) run(t *testing.T, script string) string {
	t.Helper()
	out, err := h.try(script, nil)
	expect.NoError(t, err)
	return out
}

func (h *host) expect(t *testing.T, script, want string) {
	t.Helper()
	expect.NoError(t, h.compare(script, want))
}

func (h *host) compare(script, want string) error {
	got, err := h.try(script, nil)
	if err == nil && got != want {
		return fmt.Errorf("%s# %s\ngot  %q\nwant %q", h.name, script, got, want)
	}
	return err
}

func (h *host) await(t *testing.T, script string) {
	t.Helper()
	until(t, func() error {
		if !h.isOn() {
			t.Fatalf("%s is off; see %s/console", h.name, h.dir)
		}
		_, err := h.try(script, nil)
		return err
	})
}

// upload copies the built file that matches the pattern to root's home directory.
func (h *host) upload(t *testing.T, pattern string) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(*buildDir, pattern))
	if len(paths) != 1 {
		t.Fatalf("%s matches %q, want one file", pattern, paths)
	}
	f, err := os.Open(paths[0])
	expect.NoError(t, err)
	defer f.Close()
	_, err = h.try(fmt.Sprintf("rm -f %s; cat >%s; chmod +x %[2]s; sync %[2]s", filepath.Base(pattern), filepath.Base(paths[0])), f)
	expect.NoError(t, err)
}
