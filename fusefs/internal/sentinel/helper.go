package sentinel

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// HelperName is the name under which the mount's program is the helper.
const HelperName = "distrifs-sync"

const (
	helperTimeout = 20 * time.Second // of a job
	passedFile    = 3                // the descriptor of helper.file
)

// The helper reads one job from each line, and answers with a line that has a number or an error.
const (
	jobFormat                                    = "%s %s %d %d %d\n"
	jobArm, jobFail, jobProbe, jobTouch, jobStat = "arm", "fail", "probe", "touch", "stat"
	jobLookUp, jobLookUpAside, jobNothing        = "look-up", "look-up-aside", "nothing"
	jobLock                                      = "lock"
)

type job struct {
	kind, device string
	thread       uint32 // a caller of the mount

	// Of jobTouch and jobStat: the thread's descriptor, and its st_ino. Of jobLookUp: see lookUpName.
	// Of jobLock: the file's generation and node.
	fd     int
	number uint64
}

var errNoHelper = errors.New("cannot run " + HelperName)

func init() {
	if len(os.Args) != 1 || os.Args[0] != HelperName {
		return
	}
	_ = os.WriteFile("/proc/self/comm", []byte(HelperName), 0)
	for jobs := bufio.NewReader(os.Stdin); ; fmt.Println() {
		var j job
		if _, err := fmt.Fscanf(jobs, jobFormat, &j.kind, &j.device, &j.thread, &j.fd, &j.number); err != nil {
			os.Exit(0)
		}
		if result, err := work(j); err != nil {
			fmt.Print(err)
		} else {
			fmt.Print(result)
		}
	}
}

// work runs on the main thread, as init does, so its requests carry the ID of the process.
func work(j job) (uint64, error) {
	switch j.kind {
	case jobNothing:
		return 0, nil
	case jobProbe:
		return 0, probe(passedFile)
	case jobTouch, jobStat:
		return 0, touch(j)
	case jobLookUp, jobLookUpAside:
		return lookUp(j)
	}
	dir, err := reach(j.device, j.thread, true)
	if err != nil {
		return 0, err
	}
	defer unix.Close(dir)
	switch j.kind {
	case jobFail:
		return 0, failWriteBack(dir)
	case jobLock:
		return 0, takeLock(dir, j.number, uint32(j.fd))
	}
	return 0, dirty(dir, passedFile)
}

// helper starts the helper process on demand.
type helper struct {
	file   *os.File      // from newPin; for a probe, the root
	linger time.Duration // how long the process waits for another job
	pid    atomic.Uint32 // 0 unless it is at work

	mu      sync.Mutex
	process *exec.Cmd // may be nil
	socket  *os.File
	idle    *time.Timer
}

// run needs h.mu.
func (h *helper) run(j job) error {
	_, err := h.ask(j)
	return err
}

// warmUp returns once the process runs, which can take seconds on a slow host. h.mu is held.
func (h *helper) warmUp() {
	if h.process == nil {
		_ = h.run(job{kind: jobNothing, device: "-"}) // the next job fails too
	}
}

// ask is run for a job with a result.
func (h *helper) ask(j job) (uint64, error) {
	if h.process == nil {
		if err := h.start(); err != nil {
			return 0, fmt.Errorf("%w: %w", errNoHelper, err)
		}
	}
	h.pid.Store(uint32(h.process.Process.Pid))
	defer h.pid.Store(0)
	h.idle.Stop()
	defer h.idle.Reset(h.linger)
	_ = h.socket.SetDeadline(time.Now().Add(helperTimeout))
	_, _ = fmt.Fprintf(h.socket, jobFormat, j.kind, j.device, j.thread, j.fd, j.number) // then the read fails too
	answer, err := bufio.NewReader(h.socket).ReadString('\n')
	if err != nil {
		h.stop()
		return 0, fmt.Errorf("%w: no answer: %w", errNoHelper, err)
	}
	answer = strings.TrimSpace(answer)
	if result, err := strconv.ParseUint(answer, 10, 64); err == nil {
		return result, nil
	}
	return 0, errors.New(answer)
}

func (h *helper) start() error {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	_ = unix.SetNonblock(pair[0], true) // for deadlines
	ours, theirs := os.NewFile(uintptr(pair[0]), HelperName), os.NewFile(uintptr(pair[1]), HelperName)
	defer theirs.Close()
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: []string{HelperName}, Dir: "/", // the mount may cover the program's path
		Env:   []string{}, // it has no role in the mount
		Stdin: theirs, Stdout: theirs, Stderr: theirs, ExtraFiles: []*os.File{h.file},
		SysProcAttr: &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}, // or it could disturb that of a successor
	}
	if err := cmd.Start(); err != nil {
		return errors.Join(err, ours.Close())
	}
	h.process, h.socket = cmd, ours
	h.idle = time.AfterFunc(helperTimeout, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.process == cmd {
			h.stop()
		}
	})
	return nil
}

func (h *helper) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stop()
	_ = h.file.Close()
}

// stop needs h.mu. It does not wait, because the process may need a reply before it can end.
func (h *helper) stop() {
	if h.process != nil {
		_ = h.process.Process.Kill()
		_ = h.socket.Close()
		go h.process.Wait()
		h.process = nil
	}
}
