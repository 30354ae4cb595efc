package cluster

import (
	"errors"
	"io"
	"os"
	"syscall"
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
	fd, err := syscall.Open(l.pipe.Name(), syscall.O_WRONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	p.must(err)
	defer syscall.Close(fd)
	for err == nil {
		_, err = syscall.Write(fd, []byte{'\n'})
	}
	if !errors.Is(err, syscall.EAGAIN) {
		p.t.Fatalf("fill the log of %s: %v", p.Name, err)
	}
	return func() {
		p.must(l.pipe.SetReadDeadline(time.Time{}))
		l.copy()
	}
}

func (p *Process) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatalf("%s: %v", p.Name, err)
	}
}
