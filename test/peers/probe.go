package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"syscall"
)

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func writeAndSync(f *os.File) error {
	if _, err := f.Write(bytes.Repeat([]byte{1}, 4096)); err != nil {
		return err
	}
	return f.Sync()
}

// withProbe calls use with a new file that has one synced block.
func withProbe(dir string, use func(*os.File) error) error {
	f, err := os.CreateTemp(dir, "probe")
	if err != nil {
		return err
	}
	if err = writeAndSync(f); err == nil {
		err = use(f)
	}
	return errors.Join(err, f.Close(), os.Remove(f.Name()))
}

var syncCall = regexp.MustCompile(`(?m)^\d+ +(fsync|fdatasync|syncfs)\(`)

// syncsPerFsync counts the sync calls on the data hosts while a client appends and calls fsync. It
// takes three or more for every copy to be durable.
func (l *lab) syncsPerFsync() (float64, error) {
	const fsyncs = 20
	trace, pids := l.path("syncs.trace"), processesOn(l.data...)
	args := []string{"strace", "-f", "-o", trace, "-e", "trace=fsync,fdatasync,syncfs"}
	for _, pid := range pids {
		args = append(args, "-p", strconv.Itoa(pid))
	}
	err := withProbe(l.work[0], func(f *os.File) error {
		log, err := os.Create(l.path("strace.out"))
		if err != nil {
			return err
		}
		defer log.Close()
		ctx, detach := context.WithCancel(l.ctx)
		strace := l.command(ctx, nil, args...)
		strace.Stderr, strace.WaitDelay = log, startLimit
		strace.Cancel = func() error { return strace.Process.Signal(syscall.SIGTERM) }
		defer strace.Wait() // its status is the signal
		defer detach()
		if err := strace.Start(); err != nil {
			return err
		}
		err = l.awaitOutput(nil, " attached", len(pids), "cat", log.Name())
		for i := 0; i < fsyncs && err == nil; i++ {
			err = writeAndSync(f)
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("count sync calls: %w", err)
	}
	calls, err := os.ReadFile(trace)
	return float64(len(syncCall.FindAll(calls, -1))) / fsyncs, err
}
