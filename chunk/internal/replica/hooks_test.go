package replica

import (
	"time"

	"github.com/distrifs/distrifs/internal/disk"
)

// Active reports whether the replica has an activity of its own.
func (r *Replica) Active() bool { return r.activity != noActivity }

// MakeDue makes the replica look as if it had long been idle.
func (r *Replica) MakeDue() { r.lastWrite = time.Time{} }

// Pins returns the number of users of the file that hold no lock.
func (r *Replica) Pins() int32 { return r.pins.Load() }

// File returns the open file, or nil.
func (r *Replica) File() disk.File { return r.file }

// Expansion returns the state that an expansion changes.
func (r *Replica) Expansion() (compact, oldFileOpen, nameUnsynced bool) {
	return r.compact != 0, r.replaced != nil, r.fresh
}

// Dirty returns the number of replicas in a dirty interval.
func (s *Set) Dirty() int { return s.dirty.count() }

// Cached returns the number of replicas in the cache of open files.
func (s *Set) Cached() int { return len(s.cache.ring) }
