package wal

import (
	"io/fs"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
)

const descriptorRetry = 50 * time.Millisecond

// waitingFS repeats the appender's calls that fail for lack of a file descriptor or of memory.
// That is no fault of the disk, and no reason to end the log. The sync of a file is never repeated.
type waitingFS struct {
	disk.FS
	group *Group
}

func (w waitingFS) OpenFile(name string, flag int, perm fs.FileMode) (f disk.File, err error) {
	err = w.retry(func() error { f, err = w.FS.OpenFile(name, flag, perm); return err })
	if err != nil {
		return nil, err
	}
	return waitingFile{f, w}, nil
}

func (w waitingFS) Rename(from, to string) error {
	return w.retry(func() error { return w.FS.Rename(from, to) })
}

func (w waitingFS) SyncDir(dir string) error {
	return w.retry(func() error { return w.FS.SyncDir(dir) })
}

func (w waitingFS) retry(call func() error) error {
	for first := true; ; first = false {
		err := call()
		if !disk.IsExhausted(err) {
			return err
		}
		if first {
			w.group.opts.Logger.Warn("the log is waiting for a file descriptor or memory; raise the process limits", "error", err)
		}
		if !w.group.pause(descriptorRetry) {
			return err
		}
	}
}

type waitingFile struct {
	disk.File
	fs waitingFS
}

func (f waitingFile) WriteAt(p []byte, off int64) (n int, err error) {
	err = f.fs.retry(func() error { n, err = f.File.WriteAt(p, off); return err })
	return n, err
}

func (f waitingFile) KeepInPlace() { disk.KeepInPlace(f.File) }
