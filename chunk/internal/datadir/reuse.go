package datadir

import (
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/disk"
)

// IsDrained reports whether path is a decommissioned data directory without a replica. It changes nothing.
func IsDrained(path string) bool { return isDrained(disk.OS, path) }

// IsDrained reports whether the directory is decommissioned and has no replica.
func (d *Dir) IsDrained() bool { return isDrained(d.fs, d.path) }

func isDrained(fsys disk.FS, path string) bool {
	if _, err := fsys.Stat(filepath.Join(path, decommissionedName)); err != nil {
		return false
	}
	isReplica := func(name string) bool {
		_, temporary := ParseTemp(name)
		return strings.HasPrefix(name, ChunkPrefix) && !temporary
	}
	for b := range Subdirs {
		if names, err := disk.ReadNames(fsys, filepath.Join(path, SubdirName(b))); err != nil || slices.ContainsFunc(names, isReplica) {
			return false
		}
	}
	return true
}

// Reuse makes a drained data directory one that any chunkserver can adopt. It fails while a
// chunkserver uses the directory.
func Reuse(fsys disk.FS, path string) error {
	d, err := LockFormatted(fsys, filepath.Clean(path), slog.New(slog.DiscardHandler), func() bool { return false })
	if err != nil {
		return err
	}
	if _, err = d.Load(); err == nil && !d.IsDrained() {
		err = d.Refuse(errors.New("it is not drained"))
	}
	for _, name := range []string{IndexName, siblingsName, unverifiedName, DamageName, StartsName} { // they describe the old server
		if err == nil {
			if err = d.Remove(filepath.Join(d.path, name)); errors.Is(err, fs.ErrNotExist) {
				err = nil
			}
		}
	}
	if err == nil {
		err = d.Format(uuid.New())
	}
	if err == nil { // last, so that an interrupted call can be repeated
		err = d.SetDecommissioned(false)
	}
	return errors.Join(err, d.Unlock())
}
