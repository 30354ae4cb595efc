package filelock

import (
	"errors"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxProcesses bounds the processes that one report looks up.
const maxProcesses = 4096

// Report lists what this client holds and waits for, for an administrator. It reads /proc, which may
// block, so that taking a lock never has to.
func (t *Table) Report() *pb.LockReport {
	report := &pb.LockReport{}
	t.mu.Lock()
	for ino, f := range t.files {
		for _, l := range t.appendLocks(nil, ino) {
			report.Entries = append(report.Entries, &pb.LockReport_Entry{Lock: l, AgeMs: age(f.owners[Owner{l.Owner, l.Flock}].since)})
		}
	}
	for _, w := range t.waiters {
		report.Entries = append(report.Entries, &pb.LockReport_Entry{Lock: toWire(w.ino, w.lock), Waiting: true, AgeMs: age(w.since)})
	}
	t.mu.Unlock()
	processes := map[uint32]process{}
	for _, e := range report.Entries {
		p, known := processes[e.Lock.Process]
		if !known && len(processes) < maxProcesses {
			p = inspect(e.Lock.Process)
			processes[e.Lock.Process] = p
		}
		// A process that is younger than the lock has merely got the number of the one that took it.
		if e.ProcessExited = p.exited || p.name != "" && p.age+time.Second < time.Duration(e.AgeMs)*time.Millisecond; !e.ProcessExited {
			e.ProcessName = p.name
		}
	}
	return report
}

func age(since time.Time) uint64 { return uint64(max(0, time.Since(since).Milliseconds())) }

// process is zero if nothing is known.
type process struct {
	name   string
	age    time.Duration
	exited bool
}

// inspect looks a process of this PID namespace up.
func inspect(pid uint32) process {
	if int32(pid) <= 0 {
		return process{}
	}
	if errors.Is(syscall.Kill(int(pid), 0), syscall.ESRCH) {
		return process{exited: true}
	}
	if self, _ := os.Readlink("/proc/self"); self != strconv.Itoa(os.Getpid()) { // /proc is of another namespace
		return process{}
	}
	found, err := procfs.NewProc(int(pid))
	if err != nil {
		return process{}
	}
	stat, err := found.Stat()
	if err != nil {
		return process{}
	}
	const tick = time.Second / 100 // USER_HZ
	return process{name: printable.Valid(stat.Comm), age: boottime.Uptime() - time.Duration(stat.Starttime)*tick}
}
