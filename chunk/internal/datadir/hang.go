package datadir

import (
	"context"
	"errors"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// A system call on a hung disk cannot be interrupted. Work that spans several disks therefore runs
// each disk's part in a goroutine, and leaves that behind if the disk hangs.

// ErrHangs is the cause of every error that is due to a hung disk.
var ErrHangs = errors.New("the disk is not responding")

// DiskError attributes an error to one data directory.
type DiskError struct {
	error
	Path string
}

func (e DiskError) Unwrap() error { return e.error }

func (d *Dir) hangError() error {
	return &proto.Error{Kind: proto.Unavailable, Op: "use", Subject: d.path, Err: ErrHangs}
}

// CheckHang returns an error while the disk hangs.
func (d *Dir) CheckHang() error {
	if d.IsHanging() {
		return d.hangError()
	}
	return nil
}

func (d *Dir) untilHang() context.Context {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.responding
}

func (d *Dir) spawn(do func() error) <-chan error {
	done := make(chan error, 1)
	d.calls.Add(1)
	go func() {
		err := do()
		d.calls.Add(-1)
		done <- err
	}()
	return done
}

// IsBusy reports whether a function that was passed to Await or Supervise is still running.
func (d *Dir) IsBusy() bool { return d.calls.Load() > 0 }

// Await runs do unless the disk hangs, and waits until it ends or RunProbes finds a hang.
func (d *Dir) Await(do func() error) error {
	if responding := d.untilHang(); responding.Err() == nil {
		select {
		case err := <-d.spawn(do):
			return err
		case <-responding.Done():
		}
	}
	return d.hangError()
}

// Supervise is Await for a start or a stop, when RunProbes is not running. do may take any time as
// long as the disk answers probes. An error is a DiskError.
func (d *Dir) Supervise(do func() error) error {
	const pause = time.Second // before each probe
	done := d.spawn(do)
	var probe chan time.Duration // nil: none is in progress
	for wait := pause; ; {
		select {
		case err := <-done:
			if probe != nil {
				awaitProbe(probe)
			}
			if err != nil {
				return DiskError{err, d.path}
			}
			return nil
		case <-probe:
			probe, wait = nil, pause
		case <-time.After(wait):
			if probe != nil {
				return DiskError{d.hangError(), d.path}
			}
			probe, wait = make(chan time.Duration, 1), HangLimit
			go func(result chan<- time.Duration) { result <- d.ProbeOnce() }(probe)
		}
	}
}

// StartEach is InParallel for a step of the start. It gives up on a hung disk, unless there is no
// other to start with.
func StartEach[D interface{ Supervise(func() error) error }](dirs []D, do func(D) error) error {
	if len(dirs) == 1 {
		return do(dirs[0])
	}
	return InParallel(dirs, func(d D) error { return d.Supervise(func() error { return do(d) }) })
}
