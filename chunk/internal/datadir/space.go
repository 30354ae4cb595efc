package datadir

import (
	"fmt"
	"path/filepath"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/hardware"
)

// MinFree is the free space in bytes below which a directory takes no new replica.
const MinFree = 1 << 20

// Available ranks the directory for new replicas. It returns the bytes that they may count on, or 0
// if none may be placed here.
func (d *Dir) Available() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fault != nil || d.hangs || d.full || d.free < MinFree || d.IsDecommissioned() {
		return 0
	}
	return max(1, d.free-min(d.free, d.placed)) // new replicas seldom reach their full size
}

// Space returns the disk's size and the bytes that can be written there, as of the last Refresh.
func (d *Dir) Space() (total, free uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.full {
		return d.total, 0
	}
	return d.total, d.free
}

// SharesSpaceWith reports whether both directories are known to draw on the same free space.
func (d *Dir) SharesSpaceWith(other *Dir) bool {
	id := func(d *Dir) string {
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.filesystemID()
	}
	mine := id(d)
	return d == other || mine != "" && mine == id(other)
}

// NotePlacement charges a new replica of at most n bytes until the next Refresh.
func (d *Dir) NotePlacement(n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.placed += uint64(n)
}

// IsFull reports whether the disk has refused a write for lack of space, and has had none since.
func (d *Dir) IsFull() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.full
}

// Refresh measures the disk's free bytes and inodes. It reports whether they changed so much that
// the master should hear of it before the next regular heartbeat.
func (d *Dir) Refresh() (changed bool) {
	d.measuring <- struct{}{} // or an older measurement could overwrite a newer one
	defer func() { <-d.measuring }()
	var info disk.FSInfo
	total, free, err := d.fs.Usage(d.path)
	if err == nil {
		info, err = disk.Describe(d.fs, d.path)
	}
	if err != nil {
		_ = d.Failed("query free space of", d.path, err) // Status reports it
		return false
	}
	if d.hardware.Load() == nil {
		d.hardware.Store(hardware.Of(d.path, info.Device))
	}
	queued := d.unlinks.size() // after the free space, so that no file counts twice
	usable := free >= MinFree && !d.stillFull()
	d.mu.Lock()
	defer d.mu.Unlock()
	changed = d.total != 0 && (differs(d.free, free) || differs(d.info.FreeInodes, info.FreeInodes))
	first := d.total == 0
	d.total, d.free, d.info, d.placed = total, free, info, 0
	d.queued = queued
	switch {
	case info.Inodes > 0 && info.FreeInodes == 0,
		first && free < MinFree: // it gets no new replicas, so no write may come to show that again
		d.full = true
	case usable:
		d.full = d.unsaved.Load()
	}
	return changed
}

// differs reports whether two amounts are more than 1 % apart.
func differs(a, b uint64) bool { return max(a, b)-min(a, b) > max(a, b)/100 }

// stillFull reports whether a disk that refused a write still cannot take a new file. Its free
// bytes show neither a user quota nor the metadata space of btrfs.
func (d *Dir) stillFull() bool {
	if !d.IsFull() || d.Responsive() != nil {
		return false
	}
	return disk.IsFull(disk.ReplaceFile(d.fs, filepath.Join(d.path, probeName), chunkfile.ZeroBlock[:], disk.PrivateFile))
}

// filesystemID is equal for directories that share their free space, also across processes. The
// size tells apart directories under different project quotas. Needs mu.
func (d *Dir) filesystemID() string {
	boot, _ := boottime.BootID()
	if d.info.Device == 0 || boot == "" {
		return ""
	}
	return fmt.Sprintf("%s/%x/%x", boot, d.info.Device, d.total)
}
