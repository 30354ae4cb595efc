package identity

import (
	"sync/atomic"

	"github.com/distrifs/distrifs/internal/changes"
)

// Clock holds the stamps that masters have stated since the process began. Each registration states
// one before any write is served, so they are not stored.
type Clock struct{ now, backup atomic.Uint64 }

// Clock returns the chunkserver's clock.
func (s *Identity) Clock() *Clock { return &s.clock }

// Advance adopts a stamp unless a later one is known. backup says that a backup begins at it.
func (c *Clock) Advance(stamp uint64, backup bool) {
	if stamp > changes.MaxStamp {
		return
	}
	if raise(&c.now, stamp); backup {
		raise(&c.backup, stamp)
	}
}

func raise(v *atomic.Uint64, to uint64) {
	for old := v.Load(); old < to && !v.CompareAndSwap(old, to); {
		old = v.Load()
	}
}

// Now returns the stamp of a write. It is 0 below feature level 17.
func (c *Clock) Now() changes.Stamp { return changes.Stamp(c.now.Load()) }

// LastBackup returns the stamp of the last backup that the chunkserver has heard of, or 0.
func (c *Clock) LastBackup() changes.Stamp { return changes.Stamp(c.backup.Load()) }
