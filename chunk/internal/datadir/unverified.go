package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/distrifs/distrifs/internal/disk"
)

// A disk that has gone back to an image looks as if it had lost power, with or without a new boot ID.
// The directory is then unverified until its recently written replicas have been compared with others.
// The file "unverified" keeps that across restarts. It is a wordfile of one word: the last log index
// that the directory knew. If it is damaged, that index is 0.
const (
	unverifiedName  = "unverified"
	unverifiedMagic = "DFSUNVF1"
)

// CheckContinuity decides whether the directory is unverified. position is the log index that it
// holds. It must precede the start's change of the superblock and of the position.
func (d *Dir) CheckContinuity(position uint64) error {
	data, err := disk.ReadFile(d.fs, filepath.Join(d.path, unverifiedName), disk.WordFileSize(unverifiedMagic, 1))
	switch {
	case disk.IsExhausted(err):
		return d.Refuse(err)
	case !errors.Is(err, fs.ErrNotExist):
		position = 0
		if records, err := disk.DecodeWords(unverifiedMagic, 1, data); err == nil && len(records) == 1 {
			position = records[0][0]
		}
	case !d.sb.Joined() || d.wasClean || d.intact && d.stayedMounted():
		return nil
	}
	d.unverified.Store(&position)
	if err := d.Overwrite(unverifiedName, disk.EncodeWords(unverifiedMagic, position), true, true); err != nil {
		d.log.Warn("cannot record that the directory is unverified", "error", err)
		d.WithholdBoot() // so that the next start finds it out again
	}
	return nil
}

// stayedMounted reports whether the kernel still has the inode to which the previous process wrote its
// log position. No image brings back the mark that Overwrite has left there.
func (d *Dir) stayedMounted() bool {
	file, err := d.OpenFile(filepath.Join(d.path, PositionName), os.O_RDONLY)
	if err != nil {
		return false
	}
	defer file.Close()
	return file.Marked()
}

// Unverified reports whether the directory may lack writes from after a log index.
func (d *Dir) Unverified() (since uint64, is bool) {
	if index := d.unverified.Load(); index != nil {
		return *index, true
	}
	return 0, false
}

// ClearUnverified records that every replica has been confirmed or replaced. If that is lost, the next
// start only repeats the comparison.
func (d *Dir) ClearUnverified() {
	if d.unverified.Swap(nil) != nil && d.Writable() == nil {
		_ = d.Await(func() error { return d.Remove(filepath.Join(d.path, unverifiedName)) })
	}
}
