package cluster

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// pipedLog copies what all runs of a process print from a named pipe to its log file.
type pipedLog struct {
	pipe, file *os.File
	stopped    chan struct{} // closed when the copying has ended
}

// pipeLog must come before the first Launch.
func (p *Process) pipeLog() {
	l, path := &pipedLog{}, p.Log+".pipe"
	p.must(syscall.Mkfifo(path, 0o600))
	var err error
	l.pipe, err = os.OpenFile(path, os.O_RDWR, 0)
	p.must(err)
	l.file, err = os.OpenFile(p.Log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	p.must(err)
	p.piped = l
	l.copy()
}

func (l *pipedLog) copy() {
	l.stopped = make(chan struct{})
	go func() {
		defer close(l.stopped)
		_, _ = io.Copy(l.file, l.pipe) // ends by a deadline, or by close
	}()
}

func (l *pipedLog) close() {
	l.pipe.Close()
	<-l.stopped
	l.file.Close()
}

// BlockLog stops reading the process's log, and fills it with empty lines. It needs Options.PipedLogs.
func (p *Process) BlockLog() (unblock func()) {
	p.t.Helper()
	l := p.piped
	p.must(l.pipe.SetReadDeadline(time.Now()))
	<-l.stopped
	p.must(fillPipe(l.pipe.Name()))
	return func() {
		p.must(l.pipe.SetReadDeadline(time.Time{}))
		l.copy()
	}
}

// fillPipe fills a named pipe that is open for reading.
func fillPipe(path string) error {
	fd, err := syscall.Open(path, syscall.O_WRONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer syscall.Close(fd)
	for err == nil {
		_, err = syscall.Write(fd, []byte{'\n'})
	}
	if errors.Is(err, syscall.EAGAIN) {
		return nil
	}
	return err
}

// WithBlockedLog wraps a command line, so that all its output goes to a full pipe that nobody reads.
func WithBlockedLog(t testing.TB, command ...string) []string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "log")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	pipe, err := os.OpenFile(path, os.O_RDWR, 0)
	if err == nil {
		t.Cleanup(func() { pipe.Close() })
		err = fillPipe(path)
	}
	if err != nil {
		t.Fatal(err)
	}
	return append([]string{"sh", "-c", `exec "$@" >"$0" 2>&1`, path}, command...)
}

func (p *Process) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatalf("%s: %v", p.Name, err)
	}
}
