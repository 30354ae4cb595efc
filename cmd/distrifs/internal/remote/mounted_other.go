//go:build !linux

package remote

import "io/fs"

// findMount finds nothing: only Linux can mount a cluster.
func findMount(string, fs.FileInfo) (mount, bool) { return mount{}, false }
