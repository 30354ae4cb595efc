package wal

import (
	"errors"
	"io/fs"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/disk"
)

// HoldsState reports whether dir has a log, a checkpoint or a group membership, so that opening it
// would not create a cluster. It changes nothing.
func HoldsState(fsys disk.FS, dir string) (bool, error) {
	entries, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		name := e.Name()
		isSegment := strings.HasPrefix(name, "master-") && strings.HasSuffix(name, ".log")
		return isSegment || name == memberName || strings.HasPrefix(name, checkpointPrefix)
	}), err
}
