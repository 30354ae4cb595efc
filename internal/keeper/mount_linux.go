package keeper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/ownmount"
	"github.com/distrifs/distrifs/internal/succession"
)

// Mount is a process's hold on a mount. It is safe for concurrent use.
type Mount struct {
	*region
	// vault is a socket with the FUSE device in its queue. An os.File of the device itself would join
	// Go's poller, and wake its holder for every request.
	vault *os.File
}

// Errors of a Mount.
var (
	ErrNoWorker = errors.New("no process could serve the mount")
	ErrEnded    = errors.New("the mount has ended")
	errBusy     = errors.New("another restart is in progress")
)

const (
	// haltPoll bounds how long a killed worker that cannot exit goes unnoticed.
	haltPoll = 200 * time.Millisecond
	// idlePoll replaces it where the kernel reports the kill; see openWitness.
	idlePoll = 2 * time.Second
	// handoverPoll is the same while programs are known to wait.
	handoverPoll = 2 * time.Millisecond
	// patience is how long Supervise tries to start a worker.
	patience = time.Minute
)

var respawnBackoff = backoff.Policy{Min: 10 * time.Millisecond, Max: 500 * time.Millisecond}

// Start runs a first worker, and returns when that has mounted, even if it was killed right after.
func Start(ctx context.Context, cmd Command) (*Mount, error) {
	r, err := createRegion()
	if err != nil {
		return nil, err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, errors.Join(err, r.file.Close(), unix.Munmap(r.memory))
	}
	m, deposit := &Mount{region: r, vault: os.NewFile(uintptr(pair[0]), "vault")}, os.NewFile(uintptr(pair[1]), "vault")
	defer deposit.Close()
	m.tryLock(keeperByte)
	err = m.launch(ctx, cmd, cmd.Program, First, deposit)
	// A worker serves before it reports, so programs may be using the mount already.
	if kernel, _ := succession.KernelCell(m.store()).Load(); errors.Is(err, errKilled) && kernel.Mountpoint != "" {
		return m, nil
	}
	if err != nil {
		return nil, errors.Join(err, m.Close())
	}
	return m, nil
}

// Warning returns what the first worker gave to Warn, or nil. It is valid right after Start.
func (m *Mount) Warning() error { return m.said() }

// Adopt takes over the Files of another process.
func Adopt(files []*os.File) (*Mount, error) {
	if len(files) != 2 {
		return nil, fmt.Errorf("a mount has 2 descriptors, not %d", len(files))
	}
	r, err := openRegion(files[0])
	if err != nil {
		return nil, err
	}
	return &Mount{region: r, vault: files[1]}, nil
}

// Files returns the descriptors that keep the mount alive. They remain the Mount's.
func (m *Mount) Files() []*os.File { return []*os.File{m.file, m.vault} }

// Close releases this process's hold. No other call may be in progress.
func (m *Mount) Close() error {
	return errors.Join(m.vault.Close(), m.file.Close(), unix.Munmap(m.memory))
}

// Worker returns the process that serves the mount. pid is 0 if that is in another PID namespace.
func (m *Mount) Worker() (pid int, serving bool) {
	generation, _ := m.current()
	pid, _ = m.holder(generation)
	return pid, !m.halted(generation)
}

// Points returns where the filesystem is mounted. There is no such place until the first worker has
// mounted it.
func (m *Mount) Points() ownmount.Points {
	kernel, _ := succession.KernelCell(m.store()).Load() // a worker reports the error
	return ownmount.Of(kernel.Device)
}

// Stop makes the worker unmount, save what was written, and end. Supervise returns the result.
func (m *Mount) Stop() {
	m.stop.Store(1)
	m.ring()
}

// Replace starts a worker that takes over from the present one, which goes on if that fails.
func (m *Mount) Replace(ctx context.Context, cmd Command) error {
	return m.launch(ctx, cmd, cmd.Program, Replacement)
}

// claim locks the next generation.
func (m *Mount) claim() (next uint64, err error) {
	for {
		generation, p := m.current()
		if p == ended {
			return 0, ErrEnded
		}
		if !m.tryLock(generation + 1) {
			return 0, errBusy
		}
		if now, _ := m.current(); now == generation {
			return generation + 1, nil
		}
		m.unlock(generation + 1)
	}
}

// displace asks a worker for a handover, and waits until it has halted. The next generation is locked.
func (m *Mount) displace(ctx context.Context, generation uint64) error {
	request := m.asked.Add(1)
	m.ring()
	for ; !m.halted(generation); time.Sleep(handoverPoll) {
		switch {
		case m.refused.Load() == request:
			return m.said()
		case ctx.Err() != nil:
			return context.Cause(ctx)
		}
	}
	return nil
}

// Supervise starts a worker whenever none serves. When the mount has ended, it returns the error of
// the last flush. It also returns when ctx ends, or with ErrNoWorker after a minute of failures.
// A worker that is killed while it starts is none: a shortage of memory passes.
func (m *Mount) Supervise(ctx context.Context, cmd Command) error {
	var program pinnedProgram
	defer program.close()
	var failingSince time.Time
	for failures, quick := 0, 0; ; {
		began := time.Now()
		generation, _ := m.current()
		pid, err := m.awaitHalt(ctx, generation, &program, cmd)
		if err != nil {
			return err
		}
		now, p := m.current()
		_, claimed := m.holder(generation + 1)
		switch {
		case now == generation && p == ended:
			return m.said()
		case now != generation || claimed:
			time.Sleep(handoverPoll)
			continue
		case failures == 0 && p == serving && cmd.Log != nil:
			cmd.Log.Error("the mount has lost its worker; starting another", "worker", pid)
		}
		if quick++; time.Since(began) > time.Second {
			quick = 0
		}
		cmd.idle()
		time.Sleep(respawnBackoff.Delay(quick/4 + 2*failures))
		files := []string{cmd.Program}
		if program.file != nil {
			files = []string{pathOf(program.file), cmd.Program}
		}
		if cmd.SameProgram {
			files = append(files, "/proc/self/exe")
		}
		if err = m.launch(ctx, cmd, files[failures%len(files)], Spare); err == nil {
			failures = 0
			continue
		}
		if failures++; failures == 1 || errors.Is(err, errKilled) {
			failingSince = time.Now()
		}
		if cmd.Log != nil && failures <= 2 {
			cmd.Log.Error("cannot start a worker; retrying", "error", err)
		}
		if time.Since(failingSince) > patience {
			return fmt.Errorf("%w: %w", ErrNoWorker, err)
		}
	}
}

// awaitHalt waits until a worker has halted, and returns its process.
func (m *Mount) awaitHalt(ctx context.Context, generation uint64, program *pinnedProgram, cmd Command) (pid int, err error) {
	pid, _ = m.holder(generation)
	exit := []unix.PollFd{{Fd: -1, Events: unix.POLLIN}}
	if fd, err := unix.PidfdOpen(pid, 0); err == nil {
		exit[0].Fd = int32(fd)
		defer unix.Close(fd)
		if process, err := os.FindProcess(pid); err == nil { // the successor of a child can become a child
			defer func() { go cmd.reap(process) }()
		}
	}
	witness := openWitness(pid)
	defer witness.Close()
	witnessed, starting := witness != nil, cmd.SameProgram
	for ctx.Err() == nil && !m.halted(generation) {
		m.Continue()
		if _, p := m.current(); starting && p != handedOver { // it has begun to serve
			starting = false
			program.open(pid)
		}
		if starting {
			time.Sleep(handoverPoll)
			continue
		}
		cmd.idle() // each time, because the runtime collects garbage every two minutes
		if witnessed {
			witnessed = staysQuiet(witness)
		} else if n, _ := unix.Poll(exit, int(haltPoll.Milliseconds())); n > 0 {
			time.Sleep(handoverPoll)
		}
	}
	return pid, ctx.Err()
}

// reap waits for a worker if it is a child.
func (cmd Command) reap(process *os.Process) {
	state, _ := process.Wait()
	cmd.logEnd(state)
	_ = process.Release()
}

// Continue wakes a worker that has stopped because this process was stopped; see Worker.Follow.
func (m *Mount) Continue() {
	if m.paused.Load() != 0 {
		m.Signal(unix.SIGCONT)
	}
}

// Signal sends a signal to the worker, if there is one in this PID namespace.
func (m *Mount) Signal(signal unix.Signal) {
	generation, _ := m.current()
	if pid, held := m.holder(generation); held && pid != 0 {
		_ = unix.Kill(pid, signal) // an error says that it has ended
	}
}

// pinnedProgram is the executable of the last worker, which may have been deleted.
type pinnedProgram struct{ file *os.File }

func (p *pinnedProgram) open(pid int) {
	if file, err := os.OpenFile(fmt.Sprintf("/proc/%d/exe", pid), unix.O_PATH, 0); err == nil {
		p.close()
		p.file = file
	}
}

func (p *pinnedProgram) close() {
	if p.file != nil {
		p.file.Close()
	}
}
