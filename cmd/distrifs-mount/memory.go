package main

import (
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/cmd/internal/machine"
)

// The live heap of a mount is usually small, and its garbage is large buffers that are pooled until
// the next collection, so it should collect seldom. A high GOGC would do that, but also multiply the
// memory of full caches. A ballast adds a constant to the heap's target instead.
const (
	ballastSize = 32 << 20 // bytes
	maxHeap     = 2 << 30  // bytes
	firstHeap   = 16 << 20 // bytes that populateHeap maps
)

// minMemoryLimit is the least that the option may say; it catches a missing unit.
const minMemoryLimit = 64 << 20

// effectiveMemoryLimit returns the bytes to size the buffers for, or 0 if only the machine limits them.
func (s *settings) effectiveMemoryLimit() (int64, error) {
	if given := int64(*s.memoryLimit); given >= minMemoryLimit {
		return given, nil
	} else if given != 0 {
		return 0, cli.Usagef("memory-limit is %v, but must be at least 64MiB", s.memoryLimit)
	}
	if limit := machine.Memory(); limit < machine.RAM() {
		return limit, nil
	}
	return 0, nil
}

// tuneMemory paces the collector where the environment does not. The caller keeps the ballast alive.
// It is never touched, so it takes no memory, but it would distort a user's GOGC or GOMEMLIMIT.
func tuneMemory(limit int64, log *slog.Logger) (ballast []byte) {
	heap := min(maxHeap, machine.RAM()/4)
	if limit > 0 {
		// The other half is for the program, sockets, and peaks of live data.
		heap = min(heap, limit/2)
		log.Info("sizing buffers for a memory limit", "limit", new(cli.Size(limit)))
	}
	if os.Getenv("GOMEMLIMIT") != "" {
		return nil
	}
	if os.Getenv("GOGC") == "" {
		ballast = make([]byte, ballastSize)
	}
	debug.SetMemoryLimit(heap + int64(len(ballast)))
	return ballast
}

// populateHeap faults in the memory that the heap takes before its first collection. Otherwise the
// first requests pay for these page faults. With populateProgram, it speeds up short bursts of
// metadata calls on a new mount by a tenth.
func populateHeap() {
	heap := make([]byte, firstHeap)
	for i := 0; i < len(heap); i += os.Getpagesize() {
		heap[i] = 1
	}
	runtime.GC() // so that the next collection is the one that frees it:
	runtime.KeepAlive(heap)
	runtime.GC() // the runtime keeps as much memory as was in use at the last one
}

// populateProgram maps all of the executable. Under memory pressure the kernel evicts unmapped pages
// first, and requests would then wait for the disk.
func populateProgram() error { return adviseProgram(unix.MADV_POPULATE_READ) }

// shrink gives back the memory that a process needed only to start. The out-of-memory killer counts
// the mapped pages of the executable too, and those are most of it.
func shrink() {
	freeHeap()
	_ = adviseProgram(unix.MADV_DONTNEED) // without /proc it stays larger
}

// These run once, because they map megabytes of the executable themselves, and shrink is called again
// just when memory is short.
var (
	freeHeap  = sync.OnceFunc(debug.FreeOSMemory)
	ownRanges = sync.OnceValues(func() ([][2]uintptr, error) {
		maps, err := os.ReadFile("/proc/self/smaps")
		return programRanges(string(maps), reflect.ValueOf(programRanges).Pointer()), err
	})
)

// adviseProgram calls madvise(2) for the pages of the executable that equal its file.
func adviseProgram(advice uintptr) error {
	ranges, err := ownRanges()
	if err != nil {
		return err
	}
	for _, r := range ranges {
		if _, _, errno := unix.Syscall(unix.SYS_MADVISE, r[0], r[1]-r[0], advice); errno != 0 {
			return errno
		}
	}
	return nil
}

// programRanges returns the start and end of the mappings of the file that holds code. It leaves
// out the writable ones, and those that a loader or a debugger has written to. See
// proc_pid_smaps(5).
func programRanges(smaps string, code uintptr) [][2]uintptr {
	var at [2]uintptr
	var file, program string
	clean := map[string][][2]uintptr{}
	for line := range strings.Lines(smaps) {
		switch fields := strings.Fields(line); {
		case len(fields) >= 5 && strings.Contains(fields[0], "-"): // "55d0-55f0 r-xp 0000 fe:00 1234 /path"
			_, err := fmt.Sscanf(fields[0], "%x-%x", &at[0], &at[1])
			if file = fields[3] + " " + fields[4]; at[0] <= code && code < at[1] {
				program = file
			}
			if err != nil || fields[4] == "0" || strings.Contains(fields[1], "w") {
				file = ""
			}
		case len(fields) > 1 && (fields[0] == "Anonymous:" || fields[0] == "Swap:") && fields[1] != "0":
			file = ""
		case strings.HasPrefix(line, "VmFlags:") && file != "": // a mapping's last line
			clean[file] = append(clean[file], at)
		}
	}
	return clean[program]
}
