package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/distrifs/distrifs/client"
)

// standardStream is standard input as a source of cp, and standard output as its destination.
const standardStream = "-"

func (cp *copier) standardInput(ctx context.Context, dst location, into bool) error {
	if into {
		return fmt.Errorf("%s: is a directory; standard input needs a file name", dst)
	}
	if dst.folder {
		return fmt.Errorf("%s: not a directory", dst)
	}
	if skip, err := cp.skips(ctx, dst.path, info{mtime: time.Now()}); skip || err != nil {
		return err
	}
	if _, err := cp.checkDestination(ctx, os.Stdin.Name(), dst.path); err != nil {
		return err
	}
	return cp.dst.client.UploadStream(ctx, os.Stdin, dst.path, 0o666, client.TransferOptions{})
}

// special copies what can be read from a pipe or a device.
func (cp *copier) special(ctx context.Context, from, to string, i info) error {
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
	return cp.dst.client.UploadStream(ctx, f, to, i.perm(), client.TransferOptions{})
}
