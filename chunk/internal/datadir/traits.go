package datadir

import (
	"time"

	"github.com/distrifs/distrifs/internal/disk"
)

// HasReflinks reports whether files in the directory can share blocks.
func (d *Dir) HasReflinks() bool { return d.traits.Reflinks }

// BlockSize returns the unit in which files share blocks, or 0 if it is unknown.
func (d *Dir) BlockSize() int64 { return d.traits.BlockSize }

// AllocateEarly allocates blocks that are about to be written, only so that they are placed well.
// It does nothing where that would keep the file from being compressed.
func (d *Dir) AllocateEarly(file disk.File, off, n int64) error {
	if d.traits.Compresses {
		return nil
	}
	return file.Allocate(off, n)
}

// CountCloned records that a shared chunk was copied for a write, if reflinks would have spared
// that.
func (d *Dir) CountCloned(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.traits.Reflinks {
		d.cloned.add(time.Now(), uint64(bytes))
	}
}

// dailyCount sums the amounts of the last 24 hours, by the hour.
type dailyCount [24]struct {
	hour   int64 // since 1970
	amount uint64
}

func (c *dailyCount) add(now time.Time, amount uint64) {
	hour := now.Unix() / 3600
	slot := &c[uint64(hour)%uint64(len(c))]
	if slot.hour != hour {
		slot.hour, slot.amount = hour, 0
	}
	slot.amount += amount
}

func (c *dailyCount) sum(now time.Time) (amount uint64) {
	for _, slot := range c {
		if now.Unix()/3600-slot.hour < int64(len(c)) {
			amount += slot.amount
		}
	}
	return amount
}
