package wal

import (
	"errors"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// creatingName is the checkpoint that Create is writing. Open refuses a directory that has it,
// which it would otherwise take for a new one.
const creatingName = "restoring"

// Replay brings a Machine to the state in a directory without changing anything there. Its errors
// are those of Open.
func Replay(opts Options, m Machine) error {
	if err := opts.setDefaults(); err != nil {
		return err
	}
	if lock, err := disk.LockShared(opts.FS, lockName(opts.Dir)); err == nil {
		defer lock.Close()
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	found, err := listFolder(opts.FS, opts.Dir)
	if err != nil {
		return err
	}
	r := &recovery{opts: opts, machine: m, found: found}
	if err := r.restore(); err != nil {
		return err
	}
	return r.replay()
}

// CheckEmpty returns the error that Create would give for the directory's contents. What an
// interrupted Create leaves behind does not count.
func CheckEmpty(fsys disk.FS, dir string) error {
	entries, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if name := e.Name(); name != filepath.Base(lockName(dir)) && name != creatingName && name != "lost+found" {
			return proto.E(proto.Exists, "create master directory", dir, "it is not empty; use a new directory")
		}
	}
	return err
}

// Create makes a directory from which Open recovers the state after record index, which content
// writes. The state appears atomically. After an error a directory that Create made is removed.
func Create(fsys disk.FS, dir string, index uint64, content io.WriterTo) (err error) {
	if err := CheckEmpty(fsys, dir); err != nil { // before locking, which creates a file
		return err
	}
	if _, missing := fsys.Stat(dir); errors.Is(missing, fs.ErrNotExist) {
		defer func() {
			if err != nil {
				_ = fsys.Remove(dir) // only if it is empty
			}
		}()
	}
	if err := makeFolder(fsys, dir, disk.PrivateDir); err != nil {
		return err
	}
	lock, err := fsys.Lock(lockName(dir))
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := CheckEmpty(fsys, dir); err != nil {
		return err
	}
	if _, err = writeCheckpointVia(fsys, filepath.Join(dir, creatingName), index, 1, content, func(int) {}); err != nil {
		_ = fsys.Remove(filepath.Join(dir, checkpointName(index))) // it exists if only the last sync failed
		_ = fsys.Remove(lockName(dir))
	}
	return err
}
