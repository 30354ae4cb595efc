//go:build linux

package local

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/logfile"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/supervisor"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/logqueue"
	"github.com/distrifs/distrifs/internal/rawjson"
)

// reportFD names the environment variable with the descriptor on which a detached
// supervisor reports to the process that started it.
const reportFD = "DISTRIFS_REPORT_FD"

// detached runs the same command in the background and waits for its report.
func (o *upOptions) detached(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	logName := filepath.Join(o.dir, "log", "supervisor.log")
	log, _, err := logfile.Open(logName)
	if err != nil {
		return err
	}
	defer log.Close()
	read, write, err := os.Pipe()
	if err != nil {
		return err
	}
	defer read.Close()
	cmd := exec.Command(self, append(os.Args[1:], "--detach=false")...)
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = log, log, []*os.File{write}
	cmd.Env = append(os.Environ(), reportFD+"=3")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	err = cmd.Start()
	write.Close()
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { cmd.Process.Signal(syscall.SIGTERM) })
	defer stop()
	var message report
	if line, _ := bufio.NewReader(read).ReadBytes('\n'); rawjson.Unmarshal(line, &message) != nil {
		return fmt.Errorf("the supervisor exited unexpectedly: %v; see %s", cmd.Wait(), logName)
	}
	if message.Ready {
		fmt.Print(message.Text)
		return nil
	}
	cmd.Wait()
	return message.failure(logqueue.Stderr)
}

// report is the startup result that a detached supervisor sends to its parent, as one line of JSON.
type report struct {
	Ready bool
	Text  string   // the summary, or the error
	Log   string   // of the process that failed
	Tail  []string // its last lines
}

// failure prints the tail of the log and returns the error.
func (r report) failure(w io.Writer) error {
	if len(r.Tail) > 1 {
		fmt.Fprintf(w, "last lines of %s:\n  %s\n", r.Log, strings.Join(r.Tail, "\n  "))
	}
	return errors.New(r.Text)
}

// reporter sends the report through the pipe of a detached start, or prints it.
type reporter struct{ pipe *os.File }

func newReporter() (*reporter, error) {
	text := os.Getenv(reportFD)
	if text == "" {
		return &reporter{}, nil
	}
	fd, err := strconv.Atoi(text)
	if err != nil {
		return nil, fmt.Errorf("%s=%s: %w", reportFD, text, err)
	}
	syscall.CloseOnExec(fd) // or the children would keep it open
	os.Unsetenv(reportFD)
	return &reporter{pipe: os.NewFile(uintptr(fd), "report")}, nil
}

func (r *reporter) ready(summary string) {
	if r.pipe == nil {
		fmt.Fprint(logqueue.To(os.Stdout), summary)
		return
	}
	r.send(report{Ready: true, Text: summary})
	r.pipe = nil
}

func (r *reporter) failure(err error) error {
	if err == nil {
		return nil
	}
	message := report{Text: cli.OneLine(err.Error())}
	var start *supervisor.StartError
	if errors.As(err, &start) {
		message.Log, message.Tail = start.Log, start.Tail
	}
	if r.pipe == nil {
		return message.failure(logqueue.Stderr)
	}
	r.send(message)
	return err
}

// send can fail only if the parent has exited, so it just logs the error.
func (r *reporter) send(message report) {
	if err := rawjson.Write(r.pipe, message); err != nil {
		slog.Warn("cannot report the startup result to the parent process", "error", err)
	}
	r.pipe.Close()
}
