package keeper

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/iothread"
	"github.com/distrifs/distrifs/internal/succession"
)

// A killed worker does not exit while one of its notifications waits in the kernel for a request that
// only a successor can answer. But a thread with SIGKILL pending never returns from its system call.
// So the worker has halted once every thread has begun to exit, is such a notifier, or was killed in a
// call to the cache disk. The exit itself is not waited for, because freeing a large heap takes long.

// halted reports whether a worker will never again change the store or use the FUSE device.
func (r *region) halted(generation uint64) bool {
	pid, held := r.holder(generation)
	if !held || pid == 0 {
		return !held
	}
	if main := readThread(pid, pid); !main.dead && !main.killed {
		return false
	}
	threads, err := procfs.AllThreads(pid)
	if err != nil {
		return false
	}
	var killed []uint64
	for _, entry := range threads {
		switch t := readThread(pid, entry.PID); {
		case t.dead, t.killed && t.diskOnly:
		case t.killed:
			killed = append(killed, t.id)
		default:
			return false
		}
	}
	notifying := map[uint64]bool{}
	for _, id := range succession.NotifierTable(r.store()).All() {
		notifying[id] = true
	}
	for _, id := range killed {
		if !notifying[id] {
			return false
		}
	}
	again, held := r.holder(generation) // the number might have been another process's by now
	return !held || again == pid
}

// openWitness returns a descriptor that becomes readable when a worker is killed, even if it cannot
// exit. That is a pidfd of its second thread, the Go runtime's monitor, which sends no
// notifications. Another thread would only delay the news by idlePoll. It returns nil before Linux
// 6.9.
func openWitness(pid int) *os.File {
	threads, _ := procfs.AllThreads(pid) // in order of creation
	if main := readThread(pid, pid); len(threads) < 2 || main.dead || main.killed {
		return nil
	}
	fd, err := unix.PidfdOpen(threads[1].PID, unix.PIDFD_THREAD|unix.PIDFD_NONBLOCK)
	if err != nil {
		return nil
	}
	return os.NewFile(uintptr(fd), "pidfd")
}

// staysQuiet waits for a witness, and reports whether idlePoll has passed without news. It waits in
// Go's poller, because a blocking system call keeps the runtime's monitor awake for a while.
func staysQuiet(witness *os.File) bool {
	raw, err := witness.SyscallConn()
	if err != nil || witness.SetReadDeadline(time.Now().Add(idlePoll)) != nil {
		return false
	}
	return errors.Is(raw.Read(func(fd uintptr) bool {
		n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return n > 0
	}), os.ErrDeadlineExceeded)
}

// thread is what /proc says of a thread. The zero value stands for a live or unknown one.
type thread struct {
	id           uint64 // in its own PID namespace
	dead, killed bool
	diskOnly     bool // it belongs to package iothread
}

func readThread(pid, tid int) (t thread) {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return t
	}
	task, err := process.Thread(tid)
	if err != nil {
		return t
	}
	const exiting = 0x4 // PF_EXITING
	if stat, err := task.Stat(); err == nil && stat.Flags&exiting != 0 {
		return thread{dead: true}
	}
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/status", pid, tid)) // procfs omits the pending signals
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) < 2 {
			continue
		}
		switch fields[0] {
		case "Name:":
			t.diskOnly = fields[1] == iothread.Name
		case "NSpid:":
			t.id, _ = strconv.ParseUint(fields[len(fields)-1], 10, 32)
		case "SigPnd:":
			pending, _ := strconv.ParseUint(fields[1], 16, 64)
			t.killed = pending&(1<<(unix.SIGKILL-1)) != 0
		}
	}
	return t
}
