package locks

import "github.com/distrifs/distrifs/internal/invariant"

// assertFree checks a lock that is about to be given against those of other owners.
func (f *file) assertFree(l Lock) {
	if !invariant.Enabled() {
		return
	}
	if other, held := f.conflict(l); held {
		invariant.Fail("lock %+v conflicts with %+v", l, other)
	}
}
