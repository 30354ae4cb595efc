package procfs

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"strconv"
	"strings"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Status is what /proc/TID/status tells about a thread.
type Status struct {
	pending uint64   // signals sent and not yet taken, bit n-1 for signal n
	masked  uint64   // signals that are blocked, ignored or have a handler
	pids    []uint32 // in each pid namespace, from that of /proc inwards

	name            string
	process, parent uint32
	capabilities    CapabilitySet  // effective, in namespace
	namespace       *userNamespace // read only for a thread with fileCapabilities
	kernel          bool           // a thread of the kernel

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

func pathOf(thread uint32, file string) string {
	return "/proc/" + strconv.FormatUint(uint64(thread), 10) + "/" + file
}

// read returns a file of a thread, or nothing if that is gone or hidden.
func read(thread uint32, file string) (text []byte) {
	if checkProc() == nil {
		text, _ = os.ReadFile(pathOf(thread, file))
	}
	return text
}

// Status returns a thread's credentials, or nil.
func (Threads) Status(thread uint32) *Status {
	var err error
	status := parseStatus(read(thread, "status"))
	if status.HasFileCapabilities() == Yes {
		status.namespace, err = readUserNamespace(thread)
	}
	if err != nil || status.process == 0 {
		return nil
	}
	return &status
}

// Process describes the process of a calling thread. The zero value is an unknown one.
type Process struct {
	PID, Parent uint32
	Name        string // any bytes that the process has chosen
}

// ProcessOf looks a thread up. It reads no file that would wait for the thread's memory or locks.
func ProcessOf(thread uint32) Process {
	if checkProc() != nil {
		return Process{}
	}
	status := parseStatus(read(thread, "status"))
	p := Process{cmp.Or(status.process, thread), status.parent, status.name}
	if p.PID != thread { // threads have names of their own
		p.Name = strings.TrimSuffix(string(read(p.PID, "comm")), "\n")
	}
	return p
}

func parseStatus(text []byte) (status Status) {
	for line := range bytes.Lines(text) {
		key, value, _ := bytes.Cut(bytes.TrimSuffix(line, []byte("\n")), []byte(":\t"))
		switch string(key) {
		case "Name":
			status.name = string(value)
		case "SigPnd", "ShdPnd":
			status.pending |= parseBits(value)
		case "SigBlk", "SigIgn", "SigCgt":
			status.masked |= parseBits(value)
		case "CapEff":
			status.capabilities = CapabilitySet(parseBits(value))
		case "Tgid":
			status.process = parseID(value, 0)
		case "PPid":
			status.parent = parseID(value, 0)
		case "NSpid":
			status.pids = parseIDs(value)
		case "Uid": // real, effective, saved, filesystem
			status.FSUID = parseID(value, 3)
		case "Gid":
			status.FSGID = parseID(value, 3)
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

// parseID returns 0 if the list is too short.
func parseID(list []byte, index int) uint32 {
	if ids := parseIDs(list); index < len(ids) {
		return ids[index]
	}
	return 0
}

func parseIDs(list []byte) (ids []uint32) {
	for _, field := range bytes.Fields(list) {
		if id, err := strconv.ParseUint(string(field), 10, 32); err == nil {
			ids = append(ids, uint32(id))
		}
	}
	return ids
}
