package chunk

import (
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/proto"
)

// IsFormatted reports whether dir is a chunkserver's data directory. It changes nothing.
func IsFormatted(dir string) (bool, error) { return datadir.IsFormatted(dir) }

// ClusterOf returns the cluster that has used dir, or zero. It changes nothing, and fails for a
// directory that is neither empty nor a data directory.
func ClusterOf(dir string) (proto.ClusterID, error) { return datadir.ClusterOf(dir) }

// Format makes a missing or empty directory a data directory that any chunkserver can adopt. It
// leaves a formatted directory alone and refuses one that holds anything else.
func Format(dir string) error { return datadir.Format(dir) }

// ThisBoot returns the ID of this machine's current boot, or "" if it is unknown.
func ThisBoot() string { return datadir.BootID() }
