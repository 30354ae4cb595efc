package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"os/signal"
	"syscall"
)

// withConnections runs a command and ends its sessions, also when the pipe that it prints to is
// closed.
func withConnections(verb string, run func(*connections) error) error {
	pipe := make(chan os.Signal, 1)
	signal.Notify(pipe, syscall.SIGPIPE) // writes fail with EPIPE instead
	conns := newConnections(verb)
	err := errors.Join(run(conns), conns.close())
	signal.Stop(pipe)
	if errors.Is(err, errOutputClosed) {
		// Die silently of SIGPIPE, as shells expect. Go does that only on a write like this one.
		_, _ = os.Stdout.WriteString("\n")
	}
	return err
}

var errOutputClosed = errors.New("standard output is closed")

// stdout is standard output for a command that prints much. A write that waits for a slow reader
// ends with ctx.
func stdout(ctx context.Context) io.Writer { return interruptibleOutput{ctx} }

type interruptibleOutput struct{ ctx context.Context }

func (o interruptibleOutput) Write(p []byte) (int, error) {
	if o.ctx.Err() != nil {
		return 0, context.Cause(o.ctx)
	}
	var n int
	done := make(chan error, 1)
	go func(p []byte) {
		var err error
		n, err = os.Stdout.Write(p)
		done <- err
	}(bytes.Clone(p)) // the write may outlive this call
	select {
	case <-o.ctx.Done():
		return 0, context.Cause(o.ctx)
	case err := <-done:
		if errors.Is(err, syscall.EPIPE) {
			err = errOutputClosed
		}
		return n, err
	}
}
