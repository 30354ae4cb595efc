//go:build linux

package proc

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
)

// Roles of the processes of a cluster.
const (
	RoleMaster      = "master"
	RoleChunkserver = "chunkserver"
	RoleMount       = "mount"
)

// Process is the record of a process in cluster.json.
type Process struct {
	Role    string `json:"role"`
	Index   int    `json:"index"`
	Pid     int    `json:"pid"`
	Started uint64 `json:"started"`        // clock ticks since boot; detects a reused pid
	Address string `json:"address"`        // host:port; of a mount, its mountpoint
	HTTP    string `json:"http,omitempty"` // host:port of its metrics and, of a master, the web page
	Log     string `json:"log,omitempty"`
}

func (p Process) String() string {
	if p.Role == RoleChunkserver || p.Role == RoleMaster && p.Index > 0 {
		return fmt.Sprintf("%s %d", p.Role, p.Index)
	}
	return p.Role
}

// PollInterval is how often to check a condition that sends no notification.
const PollInterval = 20 * time.Millisecond

// KillGrace is how long a process may take to exit after SIGKILL.
const KillGrace = 10 * time.Second

// StartTime returns when a process started, in clock ticks since boot. ok is false if the pid is
// unused or a zombie.
func StartTime(pid int) (ticks uint64, ok bool) {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return 0, false
	}
	stat, err := process.Stat()
	// The main thread of a killed process can be a zombie while other threads still hold its files
	// and locks.
	if err != nil || (stat.State == "Z" || stat.State == "X") && stat.NumThreads <= 1 {
		return 0, false
	}
	return stat.Starttime, true
}

// Alive reports whether the recorded process still runs.
func (p Process) Alive() bool {
	if p.Pid <= 1 {
		return false
	}
	started, ok := StartTime(p.Pid)
	return ok && started == p.Started
}

// Signal sends sig to the recorded process and never to another: os.FindProcess pins the pid's
// current owner before its start time is checked.
func (p Process) Signal(sig syscall.Signal) error {
	pinned, err := os.FindProcess(p.Pid)
	if err != nil {
		return err
	}
	defer pinned.Release()
	if !p.Alive() {
		return os.ErrProcessDone
	}
	return pinned.Signal(sig)
}

// awaitExit waits up to limit for the process to end.
func (p Process) awaitExit(limit time.Duration) bool {
	for deadline := time.Now().Add(limit); p.Alive(); time.Sleep(PollInterval) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

// Stop sends SIGTERM, then SIGKILL after grace, and waits for the process to exit.
func (p Process) Stop(grace time.Duration) error {
	if err := p.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop %s, pid %d: %w", p, p.Pid, err)
	}
	if p.awaitExit(grace) {
		return nil
	}
	if err := p.Signal(syscall.SIGKILL); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill %s, pid %d: %w", p, p.Pid, err)
	}
	if !p.awaitExit(KillGrace) {
		return fmt.Errorf("%s (pid %d) did not exit after SIGKILL and is stuck in the kernel; see /proc/%d/stack", p, p.Pid, p.Pid)
	}
	return nil
}
