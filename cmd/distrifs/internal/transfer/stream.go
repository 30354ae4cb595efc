package transfer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/endpoint"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/internal/tools/filecopy"
)

// standardStream is standard input as a source of cp, and standard output as its destination.
const standardStream = "-"

func (cp *copier) standardInput(ctx context.Context, dst remote.Location, into bool) error {
	if into {
		return fmt.Errorf("%s: is a directory; standard input needs a file name", dst)
	}
	if dst.IsDir {
		return fmt.Errorf("%s: not a directory", dst)
	}
	if skip, err := cp.skips(ctx, dst.Path, endpoint.Info{Mtime: time.Now()}, nil); skip || err != nil {
		return err
	}
	old, err := cp.checkDestination(ctx, os.Stdin.Name(), dst.Path)
	if err != nil {
		return err
	}
	input, _ := endpoint.Local{}.Stat(ctx, os.Stdin.Name(), true) // only to recognize the destination
	input.Mode = 0o666
	return cp.writeWhole(ctx, input, dst.Path, old, false, func(f endpoint.File) error {
		return filecopy.Stream(ctx, os.Stdin, cp.dst.end(f), input.Mode)
	})
}

// special copies what can be read from a pipe or a device.
func (cp *copier) special(ctx context.Context, from string, to endpoint.File, i endpoint.Info) error {
	if cp.src.client != nil {
		return errors.New("a special file of a cluster has no contents; use -r to recreate it")
	}
	var f *os.File
	opened := make(chan error, 1)
	go func() { // opening a FIFO waits for its writer
		var err error
		f, err = os.Open(from)
		opened <- err
	}()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case err := <-opened:
		if err != nil {
			return err
		}
	}
	defer f.Close()
	return filecopy.Stream(ctx, f, cp.dst.end(to), i.Perm())
}
