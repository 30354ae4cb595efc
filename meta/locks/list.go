package locks

import (
	"time"

	"github.com/distrifs/distrifs/internal/ranges"
)

// Listed is a range that is held or wanted.
type Listed struct {
	Lock
	Waiting bool
	// Since is when the wait began, or since when the process has had locks on the file.
	Since time.Time
}

// SetTime gives the Since of the locks and waits that begin from now on. No decision depends on it.
func (t *Table) SetTime(now time.Time) { t.now = now }

// List returns all that is held and wanted. A file's waiters are in order of arrival.
func (t *Table) List() []Listed {
	list := make([]Listed, 0, t.held.Total()+t.waits.Total())
	for key, f := range t.files {
		for _, h := range f.holdings {
			for e := range h.ranges.Over(ranges.All) {
				list = append(list, Listed{h.lock(key, e), false, h.since})
			}
		}
		for _, w := range f.queue {
			list = append(list, Listed{w.lock, true, w.since})
		}
	}
	return list
}
