package keeper

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/proto"
)

// Command starts a worker: distrifs-mount with the arguments of an ordinary mount.
type Command struct {
	Program string
	Args    []string // without the program's name
	Env     []string // beside that of the caller
	Stderr  *os.File

	// SameProgram makes Supervise run the file that the dead worker ran, even if Program has been
	// replaced since. If that fails, it also tries Program and its own.
	SameProgram bool
	Log         *slog.Logger // may be nil, except for Rekeep

	// Idle is called by Supervise whenever it is about to wait for a while. It may be nil.
	Idle func()
}

func (cmd Command) idle() {
	if cmd.Idle != nil {
		cmd.Idle()
	}
}

// Role is what a process was started for.
type Role string

// The roles, as they appear in the environment.
const (
	First       Role = "first"       // worker that mounts
	Spare       Role = "spare"       // worker that serves if no other does
	Replacement Role = "replacement" // worker that asks for a handover
	Keeper      Role = "keeper"      // in place of one that was killed
)

const roleVariable = "_DISTRIFS_MOUNT_ROLE"

// The descriptors of a started process. It writes one line to statusFD: statusMark, and then readyLine
// or its error. kindMark and the error's kind come before statusMark, where a starter of 0.5.0 ignores
// them. Its standard error leads there too until it has joined, to catch the words of a loader or a
// script that fails.
const (
	regionFD = 3 + iota
	vaultFD
	statusFD
	stderrFD
	depositFD // only for First: the other end of the vault

	statusMark = "\x00"
	kindMark   = "\x01"
	readyLine  = "serving"
)

// WorkerError is what a started process has reported. Kind is OK if it is of release 0.5.0.
type WorkerError struct {
	Kind proto.Kind
	Text string
}

func (e *WorkerError) Error() string { return e.Text }

// claimWait is how long a new process may take to show that it is a worker.
const claimWait = 15 * time.Second

// launch starts a process from a file and waits until it serves.
func (m *Mount) launch(ctx context.Context, cmd Command, file string, role Role, more ...*os.File) error {
	if err := m.Points().Check("cannot run", file); err != nil {
		if file == cmd.Program {
			return err
		}
		copied, err := copyProgram(file)
		if err != nil {
			return fmt.Errorf("copy %s, which the mount covers: %w", cmd.Program, err)
		}
		defer copied.Close()
		file = pathOf(copied)
	}
	status, theirs, err := os.Pipe()
	if err != nil {
		return err
	}
	defer status.Close()
	stderr := cmd.Stderr
	if stderr == nil {
		if stderr, err = os.OpenFile(os.DevNull, os.O_WRONLY, 0); err != nil {
			return errors.Join(err, theirs.Close())
		}
		defer stderr.Close()
	}
	child := &exec.Cmd{
		Path: file, Args: append([]string{cmd.Program}, cmd.Args...), Dir: "/", Stderr: theirs,
		Env:        append(append(os.Environ(), cmd.Env...), roleVariable+"="+string(role)),
		ExtraFiles: append(append(m.Files(), theirs, stderr), more...),
	}
	before, _ := m.current()
	err = child.Start()
	if theirs.Close(); err != nil {
		return fmt.Errorf("cannot run %s: %w", cmd.Program, cause(err))
	}
	expose(child.Process.Pid)
	exited, said := make(chan error, 1), make(chan WorkerError, 1)
	go func() {
		exited <- child.Wait()
		cmd.logEnd(child.ProcessState)
		_ = status.SetReadDeadline(time.Now().Add(time.Second)) // a child of its own may hold the pipe
	}()
	var words string
	go func() {
		var report WorkerError
		report, words = readStatus(status)
		said <- report
	}()
	var look <-chan time.Time
	if role == Spare {
		look = time.Tick(haltPoll)
		cmd.idle() // a shortage of memory may have killed the last worker, and the new one adds to it
	}
	var again <-chan time.Time
	for done, unclaimed := ctx.Done(), time.After(claimWait); ; {
		select {
		case report := <-said:
			switch report.Text {
			case readyLine:
				return nil
			case "":
				return fmt.Errorf("%s ended before it served the mount (%w%s)", cmd.Program, endOf(exited), words)
			}
			return &report
		case <-done:
			done, again = nil, time.Tick(haltPoll/4)
		case <-again: // it may not be listening yet. It says how that went.
			_ = child.Process.Signal(giveUp)
		case <-look: // if it was killed in a notification, it closes the pipe only once it has a successor
			now, _ := m.current()
			if _, held := m.holder(now); now == before+1 && held && m.halted(now) {
				return nil
			}
		case <-unclaimed:
			if _, claimed := m.holder(before + 1); !claimed {
				_ = child.Process.Kill() // an error says that it has ended
				return fmt.Errorf("%s did not take the mount within %v", cmd.Program, claimWait)
			}
		}
	}
}

// copyProgram returns a copy in memory of an open program that the mount covers. Run from its own
// file, the program would hang before main: the protobuf library opens the path that os.Executable
// returns.
func copyProgram(file string) (*os.File, error) {
	original, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer original.Close()
	fd, err := unix.MemfdCreate("distrifs-mount", unix.MFD_CLOEXEC|unix.MFD_EXEC)
	if err == unix.EINVAL { // before Linux 6.3
		fd, err = unix.MemfdCreate("distrifs-mount", unix.MFD_CLOEXEC)
	}
	if err != nil {
		return nil, err
	}
	copied := os.NewFile(uintptr(fd), "program")
	if _, err := io.Copy(copied, original); err != nil {
		return nil, errors.Join(err, copied.Close())
	}
	return copied, nil
}

// pathOf returns the name by which a child can run an open file.
func pathOf(file *os.File) string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), file.Fd()) }

// readStatus returns the status line, if one comes, and quotes the first other one.
func readStatus(status io.Reader) (report WorkerError, words string) {
	for lines := bufio.NewScanner(status); lines.Scan(); {
		before, line, found := strings.Cut(lines.Text(), statusMark)
		if found {
			_, number, _ := strings.Cut(before, kindMark)
			kind, _ := strconv.ParseUint(number, 10, 32)
			return WorkerError{proto.Kind(kind), line}, words
		}
		if words == "" && before != "" {
			words = fmt.Sprintf(": %.300q", before)
		}
	}
	return report, words
}

// logEnd tells a kill from a panic, whose exit status is 2. state is nil if another call has it.
func (cmd Command) logEnd(state *os.ProcessState) {
	if state != nil && state.ExitCode() != 0 && state.ExitCode() != 1 && cmd.Log != nil {
		cmd.Log.Error("a process of the mount has died", "pid", state.Pid(), "cause", state.String())
	}
}

// giveUp makes a worker end unless it serves already. SIGTERM would then unmount.
const giveUp = syscall.SIGUSR2

func cause(err error) error {
	if path, ok := errors.AsType[*os.PathError](err); ok {
		return path.Err
	}
	return err
}

// errKilled is how the out-of-memory killer ends a process.
var errKilled = errors.New("signal: killed")

func endOf(exited <-chan error) error {
	select {
	case err := <-exited:
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL {
			return errKilled
		}
		return cmp.Or(err, errors.New("exit status 0"))
	case <-time.After(time.Second):
		return errors.New("it closed its descriptors")
	}
}
