package output

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"sync"
	"syscall"
)

// IsClosed reports whether err is that of a write to standard output whose reader has gone.
func IsClosed(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(joined.Unwrap(), IsClosed)
	}
	e, ok := errors.AsType[*fs.PathError](err)
	return ok && e.Path == os.Stdout.Name() && errors.Is(e, syscall.EPIPE)
}

// Stdout returns standard output for a command with long output. A write that waits for a slow
// reader returns when ctx ends.
func Stdout(ctx context.Context) io.Writer { return interruptibleOutput{ctx} }

type interruptibleOutput struct{ ctx context.Context }

var copies = sync.Pool{New: func() any { return new(bytes.Buffer) }}

func (o interruptibleOutput) Write(p []byte) (int, error) {
	if o.ctx.Err() != nil {
		return 0, context.Cause(o.ctx)
	}
	var n int
	done := make(chan error, 1)
	own := copies.Get().(*bytes.Buffer) // the write may outlive this call
	own.Reset()
	own.Write(p)
	go func() {
		var err error
		n, err = os.Stdout.Write(own.Bytes())
		copies.Put(own)
		done <- err
	}()
	select {
	case <-o.ctx.Done():
		return 0, context.Cause(o.ctx)
	case err := <-done:
		return n, err
	}
}
