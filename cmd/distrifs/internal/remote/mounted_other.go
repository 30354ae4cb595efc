//go:build !linux

package remote

import (
	"io/fs"

	"github.com/distrifs/distrifs/internal/mounts"
)

func workdirMount() (mounts.Mount, bool) { return mounts.Mount{}, false }

// findMount finds nothing: only Linux can mount a cluster.
func findMount(string, fs.FileInfo) (mount, bool) { return mount{}, false }
