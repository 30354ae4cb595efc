package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/keeper"
	"github.com/distrifs/distrifs/internal/ownmount"
)

// The process that is started for a mount is its keeper. It serves no request, so it has little reason
// to crash or be upgraded. To its caller it stands for the mount: it takes the signals and has the exit
// status.

// Each process of a mount passes these variables on to the next.
const (
	programVariable = "_DISTRIFS_MOUNT_PROGRAM" // the path to which a restart goes
	keeperVariable  = "_DISTRIFS_MOUNT_KEEPER"  // where the keeper runs; unset if it is another program

	foregroundKeeper = "foreground"
	backgroundKeeper = "background"
)

// noteProgram records the path by which this program was called. It may be a symlink that an upgrade
// changes.
func noteProgram() {
	if inBackground() {
		return
	}
	path, _ := os.Executable()
	called, err := exec.LookPath(os.Args[0])
	if err == nil && sameFile(called, path) {
		path, _ = filepath.Abs(called)
	}
	os.Setenv(programVariable, path)
}

func sameFile(a, b string) bool {
	first, err1 := os.Stat(a)
	second, err2 := os.Stat(b)
	return err1 == nil && err2 == nil && os.SameFile(first, second)
}

// workerCommand returns the command for further processes of this mount.
func (s *settings) workerCommand(args []string, log *slog.Logger) keeper.Command {
	program := os.Getenv(programVariable)
	if program == "" {
		program = os.Args[0]
	}
	return keeper.Command{Program: program, Args: args, Stderr: s.stderrForNext(), SameProgram: true, Log: log, Idle: shrink}
}

// workerArgs spells the settings out, so that no later worker depends on a configuration file or on
// the working directory.
func (s *settings) workerArgs(source string, p plan) (args []string, err error) {
	s.mountOptions(func(f *pflag.Flag) {
		if f.Changed {
			args = append(args, "--"+f.Name+"="+f.Value.String())
		}
	})
	if *s.sloppy {
		args = append(args, "--sloppy")
	}
	for _, list := range *s.options {
		args = append(args, "-o", list)
	}
	if s.credentials.path != "" {
		args = append(args, "-o", "credentials="+escape(s.credentials.String()))
	}
	if s.cacheDir.path != "" {
		args = append(args, "-o", "cache-dir="+escape(s.cacheDir.String()))
	}
	if *s.logFile != "" {
		*s.logFile, err = filepath.Abs(*s.logFile) // for stderrForNext too
		args = append(args, "-o", "log-file="+escape(*s.logFile))
	}
	return append(args, "--", source, p.mountpoint), err
}

// keep mounts, and returns when the mount has ended.
func (s *settings) keep(ctx context.Context, source string, p plan) (err error) {
	ready := takeReadyPipe()
	defer func() { ready.failed(err) }()
	log, finishLog, err := s.openLog(p.options.Debug, ready.pipe != nil, p.mountpoint)
	if err != nil {
		return err
	}
	defer func() { finishLog(err) }()
	args, err := s.workerArgs(source, p)
	if err != nil {
		return err
	}
	if os.Setenv(keeperVariable, foregroundKeeper); ready.pipe != nil {
		os.Setenv(keeperVariable, backgroundKeeper)
	}
	if err := ready.leaveFolder(); err != nil {
		return err
	}
	keeper.Protect()
	dismissUnmounter, err := s.startUnmounter(p.mountpoint)
	if err != nil {
		return err
	}
	defer func() { dismissUnlessDead(dismissUnmounter, err) }()
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // a worker's successor is its child
	m, err := keeper.Start(ctx, s.workerCommand(args, log))
	if err != nil {
		return err
	}
	avoidNewMount(m)
	ready.ok(m.Warning())
	return supervise(ctx, m, s.workerCommand(args, log))
}

// avoidNewMount keeps this process and those that it starts away from the mount that was just made.
// Later processes inherit the environment. Looking at it again could make them wait for another
// mount that has lost its worker too.
func avoidNewMount(m *keeper.Mount) {
	ownmount.Avoid(m.Points())
	ownmount.CleanEnvironment()
}

func dismissUnlessDead(dismissUnmounter func(), result error) {
	if !errors.Is(result, keeper.ErrNoWorker) {
		dismissUnmounter()
	}
}

// supervise passes signals on, and returns when the mount has ended.
func supervise(ctx context.Context, m *keeper.Mount, cmd keeper.Command) error {
	signals, ends := make(chan os.Signal, 2), make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP, syscall.SIGCONT)
	signal.Notify(ends, syscall.SIGCHLD)
	go func() {
		for range ends {
			reapHelpers()
		}
	}()
	go func() {
		for received := range signals {
			if m.Continue(); received == syscall.SIGHUP {
				m.Signal(syscall.SIGHUP)
			}
		}
	}()
	defer context.AfterFunc(ctx, m.Stop)()
	return m.Supervise(context.Background(), cmd)
}

// standIn runs the keeper that a worker has started in place of a dead one.
func (s *settings) standIn(ctx context.Context, w *keeper.Worker, mountpoint string, log *slog.Logger) (err error) {
	keeper.Protect()
	dismissUnmounter, err := s.startUnmounter(mountpoint)
	if err != nil {
		return err
	}
	defer func() { dismissUnlessDead(dismissUnmounter, err) }()
	if err := w.Keep(); err != nil {
		return err
	}
	w.Report(nil)
	return supervise(ctx, w.Mount, s.workerCommand(os.Args[1:], log))
}
