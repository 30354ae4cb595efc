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

// syncfs ends with a sync of the file, which flushes the disk's cache and fails on a filesystem
// that was shut down. On XFS, syncfs(2) flushes only if the log has something to commit, and after
// overwrites it may have nothing.
func (f osFile) syncfs() error {
	if err := f.control("syncfs", unix.Syncfs); err != nil {
		return err
	}
	return f.Sync()
}
