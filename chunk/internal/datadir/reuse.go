package datadir

import (
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/chunkdir"
	"github.com/distrifs/distrifs/internal/disk"
)

// IsDrained reports whether the directory is decommissioned and has no replica.
func (d *Dir) IsDrained() bool { return chunkdir.IsDrained(d.fs, d.path) }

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
