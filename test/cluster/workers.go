package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/fusefs"
)

// Worker returns the process that does the work: of a mount, the keeper's child. It does not ask the
// mount, which may not answer. Between two workers it returns the keeper. It ends a mount's restarts
// in the background, which would outdate the result.
func (p *Process) Worker() int {
	p.stopRestarts()
	return p.worker()
}

func (p *Process) worker() int {
	pid := p.Pid()
	if filepath.Base(p.program) != "distrifs-mount" {
		return pid
	}
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		// State, parent and process group. The unmounter of auto_unmount has a group of its own.
		if stat, _ := readStat(path); len(stat) > 2 && stat[1] == strconv.Itoa(pid) && stat[2] == stat[1] && !isKilled(stat) {
			child, _ := strconv.Atoi(strings.Split(path, "/")[2])
			return child
		}
	}
	return pid
}

// isKilled also knows a worker whose first thread cannot exit, because it waits in a notification for a
// page that only a successor can write back.
func isKilled(stat []string) bool {
	const pendingSignals = 28
	pending, _ := strconv.ParseUint(stat[pendingSignals], 10, 64)
	return stat[0] == "Z" || pending&(1<<(syscall.SIGKILL-1)) != 0
}

func hasEnded(pid int) error {
	if stat, err := readStat(fmt.Sprintf("/proc/%d/stat", pid)); err == nil && stat[0] != "Z" {
		return fmt.Errorf("process %d is in state %s", pid, stat[0])
	}
	return nil
}

// Restart runs distrifs-mount --restart, and returns what that has printed.
func (m *Mount) Restart() (output string, err error) {
	m.stopRestarts()
	return m.c.Command("/", Binary(m.t, "distrifs-mount"), "--restart", m.Path).Wait(2 * StartLimit)
}

// Crash kills the mount's worker, and returns when another has started.
func (m *Mount) Crash() {
	m.t.Helper()
	m.background.disturb(m.Process, syscall.SIGKILL)
	victim := m.awaitWorker(0)
	if err := syscall.Kill(victim, syscall.SIGKILL); err != nil {
		m.t.Fatalf("kill the worker of %s: %v", m.Name, err)
	}
	m.awaitWorker(victim)
}

func (m *Mount) awaitWorker(other int) (pid int) {
	m.t.Helper()
	Until(m.t, StartLimit, m.Name+" has a worker", func() error {
		if pid = m.Worker(); pid == m.Pid() || pid == other {
			return fmt.Errorf("it has none; its output: %s", m.Output())
		}
		return nil
	})
	return pid
}

// Install makes the mount's next run start from a path of its own, which a test may then replace.
func (m *Mount) Install() (path string) {
	m.t.Helper()
	path = filepath.Join(m.c.Dir, m.Name+".bin", "distrifs-mount")
	if err := errors.Join(os.Mkdir(filepath.Dir(path), 0o755), os.Symlink(m.program, path)); err != nil {
		m.t.Fatal(err)
	}
	m.program = path
	return path
}

func (p *Process) stopRestarts() {
	p.mu.Lock()
	stop := p.restarts
	p.mu.Unlock()
	if stop != nil {
		stop()
	}
}

// keepRestarting restarts the mount amid background activity, or as often as DISTRIFS_TEST_RESTARTS
// says. No test may notice that, unless it counts requests or signals the worker.
func (m *Mount) keepRestarting() {
	if m.background != nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.restarts = m.background.restarts(m)
		return
	}
	pause, err := time.ParseDuration(os.Getenv("DISTRIFS_TEST_RESTARTS"))
	if err != nil {
		return
	}
	ctx := m.t.Context()
	go func() {
		for time.Sleep(pause); ctx.Err() == nil; time.Sleep(pause) {
			_, _ = fusefs.Restart(m.Path) // the test may have stopped it, or the master
		}
	}()
}
