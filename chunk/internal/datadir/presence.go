package datadir

import (
	"errors"
	"log/slog"
	"path/filepath"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto"
)

// A disk can disappear while its files are still open and their checksums are in memory: it may be
// pulled out, unmounted or dropped by its controller. The server therefore looks for the superblock
// at every refresh. Without it the directory is out of service and all its replicas count as lost,
// so the master replaces them while the process continues with its other directories. Nothing is
// deleted: when the disk is back, it is loaded again.

// vanishedAfter is how many consecutive checks must miss the superblock.
const vanishedAfter = 2

var errDisplaced = errors.New("a disk was mounted or unmounted there, or the directory was moved, " +
	"while it was in use; mount the right disk, restart the chunkserver if this persists, and keep the other " +
	`directory; see "A disk was mounted late" in docs/OPERATIONS.md`)

// CheckPresence returns an error, once, when the disk is gone. A directory that its path no longer
// leads to stays readable but takes no writes, because the next start would not find them.
func (d *Dir) CheckPresence() error {
	if disk.Displaced(d.fs) {
		_ = d.Failed("use", d.path, errDisplaced) // Status reports it
	}
	if gone, err := d.vanished(); gone {
		return proto.E(proto.IO, "use", d.path, "the disk disappeared: "+err.Error())
	}
	return nil
}

// vanished reports, once, that the disk is gone.
func (d *Dir) vanished() (bool, error) {
	_, err := d.fs.Stat(filepath.Join(d.path, superblock.Name))
	if disk.IsExhausted(err) {
		return false, nil
	}
	d.mu.Lock()
	if err == nil && d.absences < vanishedAfter {
		d.absences = 0
	} else {
		d.absences++
	}
	now := d.absences == vanishedAfter
	d.mu.Unlock()
	if now {
		err = d.Failed("find superblock", d.path, err)
	}
	return now, err
}

// IsSuperseded reports whether the directory is out of service and should give way to the data
// directory that its path now leads to in fsys. One that works, and is only hidden by a mount, stays
// until it is empty.
func (d *Dir) IsSuperseded(fsys disk.FS, empty bool) bool {
	d.mu.Lock()
	fault, vanished, hangs := d.fault, d.absences >= vanishedAfter, d.hangs
	d.mu.Unlock()
	if fault == nil {
		return false
	}
	if _, err := fsys.Stat(filepath.Join(d.path, superblock.Name)); err != nil {
		return false
	}
	works := errors.Is(fault, errDisplaced) && !hangs
	if disk.Displaced(d.fs) {
		return vanished || empty || !works
	}
	return vanished || works || d.readOnly && d.TryWrite() == nil // it was remounted
}

// Missing returns a retired directory that stands for a disk that could not be opened.
func Missing(path string, log *slog.Logger, cause error) *Dir {
	d := newDir(path, log, nil)
	d.Retire(cause)
	return d
}

// Retire ends the directory's use for good, and sets the fault that Status reports.
func (d *Dir) Retire(cause error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fault = cause
	d.retired.Store(true)
	d.updateCondition()
}

// IsRetired reports whether the directory only serves to report its fault. No I/O may begin on it.
func (d *Dir) IsRetired() bool { return d.retired.Load() }
