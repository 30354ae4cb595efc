package chunk

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/wordfile"
)

// Starts that do not reach the master still raise the incarnation, so an old copy of the
// directories can overtake the one in the log. The file "starts" therefore lists the incarnations
// since the last registration, and the master checks that none of them replaces the logged one.
//
// It is a wordfile of maxStarts words, padded with zeros: the first such start, then the latest
// ones in order. It lies within one sector and is overwritten in place, before the superblock.
// It counts only up to the superblock's incarnation, and not at all if it lacks that.
const (
	startsName  = "starts"
	startsMagic = "DFSSTRT1"
	maxStarts   = 32
)

func encodeStarts(starts []uint64) []byte {
	var words [maxStarts]uint64
	copy(words[:], starts)
	return wordfile.Encode(startsMagic, words[:]...)
}

// startsUpTo returns the starts that led to an incarnation, or none if it is not listed.
func startsUpTo(starts []uint64, incarnation uint64) []uint64 {
	if incarnation == 0 {
		return nil
	}
	return starts[:slices.Index(starts, incarnation)+1]
}

func (f *folder) readStarts() ([]uint64, error) {
	data, err := disk.ReadFile(f.fs, filepath.Join(f.path, startsName), wordfile.Size(startsMagic, maxStarts))
	if err != nil {
		return nil, err
	}
	records, err := wordfile.Decode(startsMagic, maxStarts, data)
	return slices.Concat(records...), err
}

// recordStart durably adds this start to those that led to the previous incarnation.
func (s *Store) recordStart(previous uint64) error {
	for _, f := range s.folders {
		starts, err := f.readStarts()
		if disk.IsExhausted(err) {
			return f.refuse(err)
		} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
			f.log.Warn("ignoring the unreadable start history", "error", err)
		}
		if starts = startsUpTo(starts, previous); len(starts) > len(s.starts) {
			s.starts = starts
		}
	}
	if s.starts = append(s.starts, s.incarnation); len(s.starts) > maxStarts {
		s.starts = slices.Delete(s.starts, 1, 2)
	}
	return s.inParallel(func(f *folder) error {
		if err := f.overwrite(startsName, encodeStarts(s.starts), true, true); err != nil && !disk.IsFull(err) {
			return f.refuse(err)
		}
		return nil
	})
}

// clearStarts follows a registration. A list that survives costs at most a needless resync.
func (s *Store) clearStarts() {
	for _, f := range s.folders {
		if f.writable() == nil && !f.isHanging() {
			_ = f.overwrite(startsName, encodeStarts(nil), false, false) // the probe finds bad disks
		}
	}
}
