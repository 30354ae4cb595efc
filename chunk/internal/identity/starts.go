package identity

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/disk"
)

// Starts that do not reach the master still raise the incarnation, so an old copy of the
// directories can overtake the one in the log. The file "starts" therefore lists the incarnations
// since the last registration, and the master checks that none of them replaces the logged one.
//
// It is a wordfile of MaxStarts words, padded with zeros: the first such start, then the latest
// ones in order. It lies within one sector and is overwritten in place, before the superblock.
// It counts only up to the superblock's incarnation, and not at all if it lacks that.
const (
	startsMagic = "DFSSTRT1"
	MaxStarts   = 32
)

func encodeStarts(starts []uint64) []byte {
	var words [MaxStarts]uint64
	copy(words[:], starts)
	return disk.EncodeWords(startsMagic, words[:]...)
}

// startsUpTo returns the starts that led to an incarnation, or none if it is not listed.
func startsUpTo(starts []uint64, incarnation uint64) []uint64 {
	if incarnation == 0 {
		return nil
	}
	return starts[:slices.Index(starts, incarnation)+1]
}

func readStarts(d *datadir.Dir) ([]uint64, error) {
	data, err := disk.ReadFile(d.FS(), filepath.Join(d.Path(), datadir.StartsName), disk.WordFileSize(startsMagic, MaxStarts))
	if err != nil {
		return nil, err
	}
	records, err := disk.DecodeWords(startsMagic, MaxStarts, data)
	return slices.Concat(records...), err
}

// recordStart durably adds this start to those that led to the previous incarnation.
func (s *Identity) recordStart(previous uint64) error {
	for _, d := range s.directories() {
		var starts []uint64
		err := d.Supervise(func() (err error) { starts, err = readStarts(d); return err })
		if disk.IsExhausted(err) || errors.Is(err, datadir.ErrHangs) {
			return d.Refuse(err)
		} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
			d.Log().Warn("ignoring the unreadable start history", "error", err)
		}
		if starts = startsUpTo(starts, previous); len(starts) > len(s.starts) {
			s.starts = starts
		}
	}
	if s.starts = append(s.starts, s.incarnation); len(s.starts) > MaxStarts {
		s.starts = slices.Delete(s.starts, 1, 2)
	}
	return datadir.StartEach(s.directories(), func(d *datadir.Dir) error {
		if d.ReadOnly() {
			return nil
		}
		if err := d.Overwrite(datadir.StartsName, encodeStarts(s.starts), true, true); err != nil && !disk.IsFull(err) {
			return d.Refuse(err)
		}
		return nil
	})
}

// ClearStarts follows a registration. A list that survives costs at most a needless resync.
func (s *Identity) ClearStarts() {
	for _, d := range s.directories() {
		if d.Writable() == nil {
			_ = d.Await(func() error { return d.Overwrite(datadir.StartsName, encodeStarts(nil), false, false) }) // the probe finds bad disks
		}
	}
}

// UnregisteredStarts returns the starts since the last registration that led to the incarnation.
func (s *Identity) UnregisteredStarts() []uint64 { return startsUpTo(s.starts, s.incarnation) }
