package identity

import (
	"slices"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto"
)

// directories returns the present list, which is read-only.
func (s *Identity) directories() []*datadir.Dir {
	if list := s.dirs.Load(); list != nil {
		return *list
	}
	return nil
}

// Recognize is Adopt for one more loaded directory of a running server. Add must follow.
func (s *Identity) Recognize(d *datadir.Dir) error {
	switch {
	case s.Membership() == nil:
		return d.Refuse(proto.E(proto.Unavailable, "", "", "this chunkserver has not joined a cluster yet; try again when it has"))
	case d.Superblock().Dir == uuid.Nil:
		return d.Format(s.instance)
	}
	others := slices.DeleteFunc(slices.Clone(s.directories()), func(other *datadir.Dir) bool {
		return other.IsRetired() && other.Superblock().Dir == d.Superblock().Dir // d in its former life
	})
	_, err := recognize(append(others, d))
	return err
}

// Add gives a directory the server's present superblock, and keeps it current from then on. It writes
// without a lock, so that a new disk that hangs delays nothing else, and again if that was outdated.
func (s *Identity) Add(d *datadir.Dir) error {
	for added := false; !added; {
		m, incarnation, level := s.Membership(), s.SavedIncarnation(), s.featureLevel()
		err := d.UpdateSuperblock(func(sb *superblock.Superblock) {
			m.putInto(sb, level)
			sb.Instance, sb.Incarnation, sb.Clean = s.instance, incarnation, false
		})
		if err == nil {
			err = d.SavePending()
		}
		if err == nil && !d.ReadOnly() {
			err = d.Saved()
		}
		if err != nil {
			return d.Refuse(err)
		}
		s.changeDirs(func(dirs []*datadir.Dir) []*datadir.Dir {
			if added = m == s.Membership() && incarnation == s.SavedIncarnation() && level == s.featureLevel(); added {
				return append(dirs, d)
			}
			return dirs
		})
	}
	return nil
}

// Remove ends the updates of a directory's superblock.
func (s *Identity) Remove(d *datadir.Dir) {
	s.changeDirs(func(dirs []*datadir.Dir) []*datadir.Dir {
		return slices.DeleteFunc(dirs, func(other *datadir.Dir) bool { return other == d })
	})
}

// changeDirs replaces the list while neither the incarnation nor the membership is changing.
func (s *Identity) changeDirs(change func([]*datadir.Dir) []*datadir.Dir) {
	s.stepping <- struct{}{}
	defer func() { <-s.stepping }()
	s.joining.Lock()
	defer s.joining.Unlock()
	s.dirs.Store(new(change(slices.Clone(s.directories()))))
}
