package chunk

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/disk"
)

// IsFormatted reports whether dir is a chunkserver's data directory. It changes nothing.
func IsFormatted(dir string) (bool, error) {
	_, err := os.Stat(filepath.Join(dir, superblockName))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// Format makes a missing or empty directory a data directory that any chunkserver can adopt. It
// leaves a formatted directory alone and refuses one that holds anything else.
func Format(dir string) error {
	f, err := lockFolder(disk.OS, filepath.Clean(dir), slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	found, err := f.load()
	if err == nil && !found {
		err = f.format(uuid.New())
	}
	return errors.Join(err, f.unlock())
}
