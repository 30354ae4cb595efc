//go:build linux

package disk

import "golang.org/x/sys/unix"

// Flush is File.SyncAll for a caller that can tolerate an unreported write error. It therefore
// also runs on the kernels where SyncAll is unsupported.
func Flush(f File) error {
	if real, ok := f.(osFile); ok {
		return real.syncWith("syncfs", unix.Syncfs)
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

// syncWith runs a call that makes data durable, and detects the states in which it returns 0 although
// the data is not on the disk. In ext4's emergency_ro, and after a shutdown of ext4 or XFS, every sync
// fails by itself.
func (f osFile) syncWith(op string, call func(fd int) error) error {
	return f.control(op, func(fd int) error {
		// The sync of a new file's directory follows, and would have to commit the empty transaction
		// that the check leaves. That sync has its own check, so this one can come first.
		fresh := f.fresh != nil && f.fresh.Swap(false)
		if fresh && hasGivenUp(fd, true) {
			return unix.EROFS
		}
		err := call(fd)
		if hasGivenUp(fd, !fresh) {
			return unix.EROFS
		}
		return err
	})
}

// hasGivenUp reports whether a filesystem is read-only or, with journal, has an aborted ext4 journal.
func hasGivenUp(fd int, journal bool) bool {
	var st unix.Statfs_t
	if retry(func() error { return unix.Fstatfs(fd, &st) }) != nil {
		return false
	}
	if st.Flags&unix.ST_RDONLY != 0 { // as btrfs is after an error; syncfs(2) then does nothing
		return true
	}
	// A failed commit aborts ext4's journal, but only those who wait for that commit get the error.
	// Later syncs succeed until something joins a transaction. Removing an absent attribute does so
	// and changes nothing.
	return journal && st.Type == unix.EXT4_SUPER_MAGIC && unix.Fremovexattr(fd, "user.distrifs.absent") == unix.EROFS
}
