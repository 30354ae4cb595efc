package replica

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/superblock"
)

// Writes are acknowledged from the page cache, which outlives a process but can lose them within
// one boot: the filesystem is shut down and mounted again, or a write-back fails while no process
// is there to hear of it. The kernel reports such a failure only while it keeps the inode in
// memory. Every file therefore gets a mark (disk.File.SetMark) before it is written, and the next
// process trusts its unsynced writes only if the mark is still there and a sync succeeds.

// keptWrites reports whether a replica in a dirty interval still has everything that the previous
// process wrote. If so, that is durable now. Needs mu for writing, and an open file.
func (r *Replica) keptWrites() bool {
	vol := r.volume
	if vol.StoppedCleanly() {
		return true
	}
	if vol.Intact() && r.file.Marked() && vol.flushedOnce() && r.file.Sync() == nil {
		return true
	}
	r.file.SetMark(false) // the failure is reported only once
	return false
}

// flush syncs the filesystem before its replicas are checked. That makes their own syncs cheap, and
// reports a write-back error that the previous process received as it was killed.
func (vol *Volume) flush() bool {
	err := vol.SyncAll()
	if errors.Is(err, errors.ErrUnsupported) {
		vol.flushUnchecked()
		return true
	}
	if err == nil {
		return true
	}
	vol.Distrust()
	vol.Log().Warn("the disk failed to store some writes before this start", "error", err)
	return false
}

// flushUnchecked syncs a filesystem whose kernel may not report a failure. The syncs of the files do.
func (vol *Volume) flushUnchecked() {
	file, err := vol.OpenFile(filepath.Join(vol.Path(), superblock.Name), os.O_RDONLY)
	if err == nil {
		_, _ = disk.Flush(file), vol.FlushCache()
		_ = file.Close() // nothing was written
	}
}
