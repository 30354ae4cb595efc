package chunk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/distrifs/distrifs/internal/disk"
)

// The file "boot" of a data folder names the boot of the machine in which the folder was
// used last: one line of text. If it is the present one then the last process may
// have died, but the kernel has not, and its page cache has all that was written.
//
// It is written when each replica that may lack something says so itself, and taken
// away when one is lost: what a sync has failed to bring to the disk may still be in the page
// cache, where it looks as if it were there, and may leave it without a word (L9).
//
// The name is never used again, so it does no harm when the file is older than it
// should be, or damaged.
const (
	bootName  = "boot"
	bootLimit = 256 // bytes
	bootFile  = "/proc/sys/kernel/random/boot_id"
)

// ThisBoot names the present boot of this machine; empty: not known.
func ThisBoot() string {
	text, err := os.ReadFile(bootFile) // which says that its size is 0
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(text))
}

// recognizeBoot finds out whether something can be missing of what was written before
// the last stop.
func (f *folder) recognizeBoot(boot string) error {
	text, err := disk.ReadFile(f.fs, filepath.Join(f.path, bootName), bootLimit)
	if disk.IsExhausted(err) {
		return err
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.log.Warn("cannot read the previous boot ID", "error", err)
	}
	f.boot = strings.TrimSpace(string(text))
	f.intact = f.sb.Clean || boot != "" && f.boot == boot
	return nil
}

// inCacheOnly tells whether what was written before the last stop may be in the page cache,
// and neither on the disk nor on the way there.
func (f *folder) inCacheOnly() bool { return !f.intact && f.boot == "" }

// noteBoot says that from here on nothing is missing until the machine stops. Without the
// file a later start doubts more than it has to.
func (f *folder) noteBoot(boot string) {
	if f.distrusted.Load() || f.boot == boot {
		return
	}
	if err := disk.ReplaceFile(f.fs, filepath.Join(f.path, bootName), []byte(boot+"\n"), disk.PrivateFile); err != nil {
		f.log.Warn("cannot record the boot ID", "error", err)
	}
}

// distrust has the next start doubt what was being written here. That need not
// be durable: the next boot doubts it anyway.
func (f *folder) distrust() {
	if f.distrusted.Swap(true) {
		return
	}
	if err := f.remove(filepath.Join(f.path, bootName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.log.Warn("cannot remove the boot ID", "error", err)
	}
}
