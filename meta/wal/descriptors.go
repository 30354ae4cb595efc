package wal

import (
	"errors"
	"io/fs"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
)

const descriptorRetry = 50 * time.Millisecond

// waitingFS repeats the appender's calls that fail for lack of a file descriptor. Such a call has
// not touched the disk, so it is no reason to end the log.
type waitingFS struct {
	disk.FS
	group *Group
}

func (w waitingFS) OpenFile(name string, flag int, perm fs.FileMode) (f disk.File, err error) {
	err = w.retry(func() error { f, err = w.FS.OpenFile(name, flag, perm); return err })
	return f, err
}

func (w waitingFS) SyncDir(dir string) error {
	return w.retry(func() error { return w.FS.SyncDir(dir) })
}

func (w waitingFS) retry(call func() error) error {
	for first := true; ; first = false {
		err := call()
		if !errors.Is(err, syscall.EMFILE) && !errors.Is(err, syscall.ENFILE) {
			return err
		}
		if first {
			w.group.opts.Logger.Warn("the log waits for a file descriptor; raise the limit on open files", "error", err)
		}
		if !w.group.pause(descriptorRetry) {
			return err
		}
	}
}
