package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// CanSlowSyncs reports whether SlowSyncs works here.
func CanSlowSyncs() bool {
	_, err := exec.LookPath("strace")
	return err == nil && os.Geteuid() == 0
}

// SlowSyncs delays each sync of the running process, as a throttled disk would, until cure is called
// or the process ends.
func (p *Process) SlowSyncs(by time.Duration) (cure func()) {
	p.t.Helper()
	const calls = "fsync,fdatasync,syncfs"
	pid := strconv.Itoa(p.Pid())
	tracer := exec.Command("strace", "-f", "-qq", "-o", os.DevNull, "-e", "trace="+calls,
		"-e", fmt.Sprintf("inject=%s:delay_enter=%d", calls, by.Microseconds()), "-p", pid)
	if err := tracer.Start(); err != nil {
		p.t.Fatal(err)
	}
	cure = func() {
		_ = tracer.Process.Signal(syscall.SIGTERM) // it may have ended with the process
		_ = tracer.Wait()
	}
	p.t.Cleanup(cure)
	Until(p.t, StartLimit, "strace has attached to "+p.Name, func() error {
		status, err := os.ReadFile("/proc/" + pid + "/status")
		if err == nil && strings.Contains(string(status), "TracerPid:\t0\n") {
			err = fmt.Errorf("process %s has no tracer", pid)
		}
		return err
	})
	return cure
}
