package chunk

import (
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/disk"
)

// IsFormatted reports whether dir is a chunkserver's data directory. It changes nothing.
func IsFormatted(dir string) (bool, error) { return datadir.IsFormatted(dir) }

// Format makes a missing or empty directory a data directory that any chunkserver can adopt. It
// leaves a formatted directory alone and refuses one that holds anything else.
func Format(dir string) error { return datadir.Format(dir) }

// Reuse makes a drained data directory that is not in use one that any chunkserver can adopt.
func Reuse(dir string) error { return datadir.Reuse(disk.OS, dir) }
