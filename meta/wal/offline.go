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

// Replay brings a Machine to the state in a directory without changing anything there. In that of
// one member among several, that includes records not known to be committed. opts.Dir may also be
// a discarded tail in such a directory. Its errors are those of Open.
func Replay(opts Options, m Machine) error {
	tail, isTail := parseDiscarded(filepath.Base(opts.Dir))
	if isTail {
		opts.Dir = filepath.Dir(opts.Dir)
	}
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
	if member, _ := loadMember(opts.FS, opts.Dir); member != nil && member.installing { // nothing else of it matters
		return proto.E(proto.Damaged, "read", opts.Dir, "this master stopped while it replaced its log; start it once, or use another master's directory")
	}
	r := &recovery{opts: opts, machine: m, found: found, offline: true}
	if isTail {
		return r.replayDiscarded(tail)
	}
	return r.restoreAndReplay()
}

func (r *recovery) restoreAndReplay() error {
	if err := r.restore(); err != nil {
		return err
	}
	return r.replay()
}

// GroupSize returns how many members a stopped master last knew, itself included.
func GroupSize(fsys disk.FS, dir string) (int, error) {
	member, err := loadMember(fsys, dir)
	if member == nil {
		return 1, err
	}
	return max(len(member.members.Members), 1), nil
}

// CredentialsName is the subdirectory with a master's credentials, which may precede its log.
const CredentialsName = "credentials"

// CheckEmpty returns the error that Create would give for the directory's contents. What an
// interrupted Create leaves behind does not count.
func CheckEmpty(fsys disk.FS, dir string) error {
	entries, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if name := e.Name(); name != filepath.Base(lockName(dir)) && name != creatingName && name != memberName+temporary && name != "lost+found" && name != CredentialsName {
			return proto.E(proto.Exists, "create master directory", dir, "it is not empty; use a new directory")
		}
	}
	return err
}

// Create makes a directory from which Open recovers the state after record index, which content
// writes. The state appears atomically. After an error a directory that Create made is removed.
func Create(fsys disk.FS, dir string, index uint64, content io.WriterTo) error {
	return populate(fsys, dir, func() error {
		_, err := writeCheckpoint(fsys, filepath.Join(dir, creatingName), checkpointID{index: index, term: 1}, content, func(int) {})
		if err != nil {
			_ = fsys.Remove(filepath.Join(dir, checkpointName(index))) // it exists if only the last sync failed
		}
		return err
	})
}

// populate calls fill while it holds an empty directory, which it makes if necessary.
func populate(fsys disk.FS, dir string, fill func() error) (err error) {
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
	if err = fill(); err != nil {
		_ = fsys.Remove(lockName(dir))
	}
	return err
}
