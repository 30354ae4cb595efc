package chunk

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// A full copy-on-write filesystem refuses overwrites too, and sometimes renames and unlinks. A
// chunkserver starts there anyway, to serve reads and to delete what the master frees. Changes to
// the superblock stay in memory and the directory takes no data until they are saved. If no
// directory can save the new incarnation, the server registers under its previous one meanwhile.

// saved returns NoSpace while the superblock on disk is out of date.
func (f *folder) saved() error {
	if f.unsaved.Load() {
		return proto.E(proto.NoSpace, "write to", f.path, "no space to update the superblock; delete files")
	}
	return nil
}

// catchUp writes what the directory still has to record before it takes data.
func (s *Store) catchUp(f *folder) error {
	if f.outdated.Load() {
		if err := s.doubtAll(f); err != nil {
			return err
		}
		f.outdated.Store(false)
	}
	if err := f.updateSuperblock(func(*superblock) {}); err != nil {
		return err
	}
	return f.writeOrigin()
}

// savedIncarnation is the newest incarnation that is durable in any directory.
func (s *Store) savedIncarnation() (newest uint64) {
	for _, f := range s.folders {
		newest = max(newest, f.incarnation.Load())
	}
	return newest
}

// remove unlinks a file. If even that needs space, it first frees the file's own blocks.
func (f *folder) remove(path string) error {
	err := f.fs.Remove(path)
	if !disk.IsFull(err) {
		return err
	}
	file, err := f.openFile(path, os.O_RDWR)
	if err != nil {
		return err
	}
	if err := errors.Join(file.Truncate(0), file.Close()); err != nil {
		return err
	}
	return f.fs.Remove(path)
}

// stillFull reports whether a disk that refused a write still cannot take a new file. Its free
// bytes show neither a user quota nor the metadata space of btrfs.
func (f *folder) stillFull() bool {
	if !f.isFull() || f.prompt() != nil {
		return false
	}
	return disk.IsFull(disk.ReplaceFile(f.fs, filepath.Join(f.path, probeName), zeroBlock[:], disk.PrivateFile))
}
