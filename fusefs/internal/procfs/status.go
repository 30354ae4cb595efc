package procfs

import (
	"bytes"
	"errors"
	"os"
	"strconv"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Status is what /proc/TID/status tells about a thread.
type Status struct {
	pending uint64   // signals sent and not yet taken, bit n-1 for signal n
	masked  uint64   // signals that are blocked, ignored or have a handler
	pids    []uint32 // in each pid namespace, from that of /proc inwards

	process      uint32
	capabilities CapabilitySet  // effective, in namespace
	namespace    *userNamespace // read only for a thread with fileCapabilities
	kernel       bool           // a thread of the kernel

	FSUID, FSGID uint32
	Groups       []uint32
	Ambiguous    bool    // it may have called under other IDs; see Identifier.Views
	Mappings     int     // of the filesystem in its mount namespace
	Unmapped     *Status // the thread's own status, if this one is translated by an ID mapping
}

// harmless signals do not end a process that has no handler for them.
const harmless = 1<<(unix.SIGCHLD-1) | 1<<(unix.SIGCONT-1) | 1<<(unix.SIGSTOP-1) | 1<<(unix.SIGTSTP-1) |
	1<<(unix.SIGTTIN-1) | 1<<(unix.SIGTTOU-1) | 1<<(unix.SIGURG-1) | 1<<(unix.SIGWINCH-1)

// dying tells whether a pending signal will end the thread's process. When a
// process is killed, the kernel puts SIGKILL (which nothing masks) into the set of each of its
// threads. A thread cannot exit while it waits for a reply, so one that is missing is only hidden.
func (s *Status) dying() Answer {
	return answer(s != nil, s != nil && s.pending&^s.masked&^harmless != 0)
}

// procVerified is set once checkProc has succeeded.
var procVerified atomic.Bool

// procForeign is set if the mount was made in another PID namespace.
var procForeign atomic.Bool

// checkProc fails if /proc belongs to an outer pid namespace, where the thread numbers of requests
// name other processes.
func checkProc() error {
	if procForeign.Load() {
		return errors.New("the mount belongs to another pid namespace")
	}
	if procVerified.Load() {
		return nil
	}
	text, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return err
	}
	if len(parseStatus(text).pids) > 1 {
		return errors.New("/proc belongs to another pid namespace")
	}
	procVerified.Store(true)
	return nil
}

// Status returns a thread's credentials, or nil.
func (Threads) Status(thread uint32) *Status {
	if checkProc() != nil {
		return nil
	}
	dir := "/proc/" + strconv.FormatUint(uint64(thread), 10)
	text, err := os.ReadFile(dir + "/status")
	status := parseStatus(text)
	if err == nil && status.HasFileCapabilities() == Yes {
		status.namespace, err = readUserNamespace(dir)
	}
	if err != nil {
		return nil
	}
	return &status
}

func parseStatus(text []byte) (status Status) {
	for line := range bytes.Lines(text) {
		key, value, _ := bytes.Cut(line, []byte{':'})
		value = bytes.TrimSpace(value)
		switch string(key) {
		case "SigPnd", "ShdPnd":
			status.pending |= parseBits(value)
		case "SigBlk", "SigIgn", "SigCgt":
			status.masked |= parseBits(value)
		case "CapEff":
			status.capabilities = CapabilitySet(parseBits(value))
		case "Tgid":
			if ids := parseIDs(value); len(ids) == 1 {
				status.process = ids[0]
			}
		case "NSpid":
			status.pids = parseIDs(value)
		case "Uid": // real, effective, saved, filesystem
			if ids := parseIDs(value); len(ids) == 4 {
				status.FSUID = ids[3]
			}
		case "Gid":
			if ids := parseIDs(value); len(ids) == 4 {
				status.FSGID = ids[3]
			}
		case "Kthread":
			status.kernel = string(value) == "1"
		case "Groups":
			status.Groups = parseIDs(value)
		}
	}
	return status
}

func parseBits(hex []byte) uint64 {
	set, err := strconv.ParseUint(string(hex), 16, 64)
	if err != nil {
		return 0
	}
	return set
}

func parseIDs(list []byte) (ids []uint32) {
	for _, field := range bytes.Fields(list) {
		if id, err := strconv.ParseUint(string(field), 10, 32); err == nil {
			ids = append(ids, uint32(id))
		}
	}
	return ids
}
