//go:build linux

package disk

import "golang.org/x/sys/unix"

// Flush is File.SyncAll for a caller that can tolerate an unreported write error. It therefore
// also runs on the kernels where SyncAll is unsupported.
func Flush(f File) error {
	if real, ok := f.(osFile); ok {
		return real.control("syncfs", unix.Syncfs)
	}
	return f.SyncAll()
}
