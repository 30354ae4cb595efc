package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
)

// A shortage of descriptors, memory or space fails the request that meets it and nothing else: no
// replica becomes corrupt or lost, and no disk leaves service. The exception is a failed sync of a
// file, after which its contents are unknown whatever the errno (L9).

// ShortageRetry is the pause of work that has to outlast a shortage.
const ShortageRetry = 100 * time.Millisecond

// IsShortage reports whether err is a shortage of descriptors, memory or space.
func IsShortage(err error) bool { return disk.IsExhausted(err) || disk.IsFull(err) }

// withDescriptor runs a call that needs a descriptor, closing idle replicas if none is free.
func (d *Dir) withDescriptor(call func() error) error {
	err := call()
	if disk.IsExhausted(err) && d.freeDescriptors() {
		return call()
	}
	return err
}

// OpenFile opens a private file, and frees descriptors if the process has run out.
func (d *Dir) OpenFile(path string, flags int) (file disk.File, err error) {
	err = d.withDescriptor(func() error {
		file, err = d.fs.OpenFile(path, flags, disk.PrivateFile)
		return err
	})
	return file, err
}

// Remove unlinks a file. If even that needs space, it first frees the file's own blocks.
func (d *Dir) Remove(path string) error {
	err := d.fs.Remove(path)
	if !disk.IsFull(err) {
		return err
	}
	file, err := d.OpenFile(path, os.O_RDWR)
	if err != nil {
		return err
	}
	if err := errors.Join(file.Truncate(0), file.Close()); err != nil {
		return err
	}
	return d.fs.Remove(path)
}

// Overwrite writes a file in place. first means that it may be new, or damaged and too long.
func (d *Dir) Overwrite(name string, data []byte, durably, first bool) error {
	file, err := d.fs.OpenFile(filepath.Join(d.path, name), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	file.SetMark(true) // see stayedMounted
	_, err = file.WriteAt(data, 0)
	if err == nil && durably && first {
		err = errors.Join(file.Truncate(int64(len(data))), d.fs.SyncDir(d.path))
	}
	if err == nil && durably {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}
