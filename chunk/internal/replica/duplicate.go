package replica

import (
	"fmt"
	"os"

	"github.com/distrifs/distrifs/internal/disk"
)

// resolveDuplicate decides between two files of one chunk in different volumes, which an
// interrupted copy or move leaves. The newer version serves, and the other goes to quarantine (L2).
// It decides nothing if a third file has displaced the other meanwhile.
func (s *Set) resolveDuplicate(r *Replica) (decided bool, err error) {
	other := s.Find(r.id)
	if other == nil {
		return false, nil
	}
	other.wlock()
	defer other.wunlock()
	if other.state == gone {
		return false, nil
	}
	release, err := s.claim(other)
	if err != nil { // it was displaced meanwhile
		return false, nil
	}
	defer release()
	if other.volume == r.volume { // a copy has overwritten the file during Merge
		s.dirty.remove(r)
		r.retire()
		return true, nil
	}
	if _, err := other.confirm(); disk.IsExhausted(err) {
		return false, fmt.Errorf("%s: %w", other.path(), err)
	} else if other.unconfirmed && other.lost.Load() != nil {
		other.version = 0 // as for any file without a valid footer
	}
	winner, loser := other, r
	if other.version < r.version || other.version == r.version && (duplicate{r}).outranks(duplicate{other}) {
		winner, loser = r, other
		s.replace(other, r)
	}
	s.dirty.remove(loser)
	loser.retire()
	vol := loser.volume
	to := vol.QuarantinePath(loser.path(), s.identity.Incarnation())
	vol.Log().Warn("chunk exists in two data directories; quarantining the older file", "chunk", r.id, "version", loser.version, "file", to)
	if err = vol.FS().Rename(loser.path(), to); err != nil {
		_ = vol.Failed("quarantine", loser.path(), err) // the directory leaves service and is reported
	}
	loser.confirmRemoval(winner, err)
	return true, nil
}

// duplicate is one of two files of a chunk.
type duplicate struct{ *Replica }

// outranks decides between two files of one version. If one is from before a move to another disk,
// it has counted fewer writes. Needs mu of both for writing.
func (r duplicate) outranks(other duplicate) bool {
	if min(r.trust(), other.trust()) > 1 {
		ours, theirs := r.storedCount(), other.storedCount()
		if ahead := int32(ours - theirs); ahead != 0 && !r.IsLost() && !other.IsLost() {
			return ahead > 0
		}
	}
	return r.trust() > other.trust()
}

// storedCount reads the write count from the file, or returns 0. Needs mu for writing.
func (r duplicate) storedCount() uint32 {
	file, err := r.openRaw(os.O_RDONLY)
	if err != nil {
		return 0
	}
	defer file.Close()
	f, _ := r.readFooter(file) // a damaged file counts nothing
	return f.Writes
}

// trust ranks two files of one version. A volume that missed a start also missed its writes.
func (r duplicate) trust() int {
	switch {
	case r.lost.Load() != nil:
		return 0
	case r.doubt.isCopy() || r.volume.Outdated():
		return 1
	case len(r.mismatches) > 0:
		return 2
	case r.unclean:
		return 3
	}
	return 4
}
