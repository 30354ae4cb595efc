package backups

import (
	"bytes"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/storedbackup"
	"github.com/distrifs/distrifs/internal/syncx"
)

const (
	revocationsName = "revocations"
	maxRevocations  = 1 << 20 // bytes; enough for every identity that a cluster can have
)

// LoadRevocations reads the revocations on the disks that work. It must precede the registration.
func (k *Keeper) LoadRevocations(volumes []*replica.Volume) {
	present := slices.DeleteFunc(slices.Clone(volumes), (*replica.Volume).IsRetired)
	_ = datadir.StartEach(present, func(vol *replica.Volume) error { // it fails only for a hung disk
		k.load(vol.Dir)
		return nil
	})
}

func (k *Keeper) load(dir *datadir.Dir) {
	sealed, err := disk.ReadFile(dir.FS(), filepath.Join(dir.Path(), storedbackup.Dir, revocationsName), maxRevocations)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			dir.Log().Warn("ignoring the unreadable revocations", "error", err)
		}
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if !slices.ContainsFunc(k.loaded, func(other []byte) bool { return bytes.Equal(other, sealed) }) {
		k.loaded = append(k.loaded, sealed)
	}
}

// Revocations returns what to present at a registration. Disks may differ after one was absent, and
// only a master can tell which is newer.
func (k *Keeper) Revocations() [][]byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.revocations != nil {
		return [][]byte{k.revocations}
	}
	return slices.Clone(k.loaded)
}

// SetRevocations replaces the revocations, and stores them in the background. They must come from a
// master that has accepted a registration, and so includes those that were presented.
func (k *Keeper) SetRevocations(sealed []byte) {
	if len(sealed) == 0 {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.revocations, k.loaded = sealed, nil
	for _, s := range k.shelves {
		syncx.Notify(s.wake)
	}
}

func (k *Keeper) latestRevocations() []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.revocations
}

// SyncRevocations waits until the revocations are durable on every working disk.
func (k *Keeper) SyncRevocations() error {
	return datadir.InParallel(k.working(), func(s *shelf) error {
		return s.await(func() error { return s.saveRevocations(k.latestRevocations()) })
	})
}

// saveRevocations needs the lock.
func (s *shelf) saveRevocations(sealed []byte) error {
	if bytes.Equal(sealed, s.revocations) || s.dir.Writable() != nil {
		return nil
	}
	err := s.create()
	if err == nil {
		err = disk.ReplaceFile(s.dir.FS(), filepath.Join(s.path, revocationsName), sealed, disk.PrivateFile)
	}
	if err == nil {
		s.revocations = sealed
	}
	return err
}
