package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/distrifs/distrifs/internal/disk"
)

// The file "boot" holds one line: the machine's boot ID when the directory was last used. If that
// is the current boot ID, the last process may have died but the kernel has not, so the page cache
// may still have everything that was written. Package replica checks that for each file.
//
// The file is written once every replica that may lack data says so in its own footer. It is
// removed when a replica is lost: data that a sync failed to write may stay in the page cache,
// where it looks intact, and may be dropped without notice (L9).
//
// A boot ID is never reused, so an outdated or damaged file does no harm.
const (
	BootName  = "boot"
	BootLimit = 256 // bytes
)

// Intact reports whether the directory knows of no loss of writes from before the last stop.
func (d *Dir) Intact() bool { return d.intact }

// StoppedCleanly reports whether the previous process made all its writes durable.
func (d *Dir) StoppedCleanly() bool { return d.wasClean }

// checkBoot determines whether anything written before the last stop may be missing.
func (d *Dir) checkBoot(boot string) error {
	text, err := disk.ReadFile(d.fs, filepath.Join(d.path, BootName), BootLimit)
	if disk.IsExhausted(err) {
		return err
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.log.Warn("cannot read the previous boot ID", "error", err)
	}
	d.boot = strings.TrimSpace(string(text))
	d.wasClean = d.sb.Clean
	d.intact = d.wasClean || boot != "" && d.boot == boot
	return nil
}

// Rebooted reports whether the machine is known to have stopped while the directory was in use, so
// that the page cache has nothing that the disk lacks.
func (d *Dir) Rebooted() bool { return !d.intact && d.boot != "" }

// RecordBoot records that nothing goes missing from now until the machine stops. Without the file,
// a later start marks more replicas as incomplete than necessary.
func (d *Dir) RecordBoot(boot string) {
	if d.distrusted.Load() || d.boot == boot {
		return
	}
	if err := disk.ReplaceFile(d.fs, filepath.Join(d.path, BootName), []byte(boot+"\n"), disk.PrivateFile); err != nil {
		d.log.Warn("cannot record the boot ID", "error", err)
	}
}

// Distrust makes the next start treat the replicas that are being written as incomplete. That need
// not be durable, because the next boot does so anyway.
func (d *Dir) Distrust() {
	if d.distrusted.Swap(true) {
		return
	}
	if err := d.Remove(filepath.Join(d.path, BootName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.log.Warn("cannot remove the boot ID", "error", err)
	}
}

// WithholdBoot keeps this process from recording its boot ID or a clean stop.
func (d *Dir) WithholdBoot() { d.distrusted.Store(true) }
