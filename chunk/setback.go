package chunk

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/proto"
)

// A data folder can be set back to what it was earlier: from a backup, or with the snapshot
// of a machine. Its replicas then match their checksums, many have the right version,
// and what was written since is missing in them. What gives it away is the
// incarnation: the master's log has one that these folders have not seen. Then
// everything in them is doubted, durably, before any of it is reported: made equal to
// replicas of others, like what a power cut has left, or, where there is none, the best.

const doubters = 16 // replicas at once

// setBack doubts every replica, and begins an incarnation behind the newest that the
// master knows. An error: it has to be done again.
func (s *Store) setBack(newest uint64) error {
	s.log.Error("the data directories are an older copy; their replicas will be compared with others before use",
		"incarnation", s.incarnation, "newest", newest, "replicas", s.count())
	if err := s.doubtAll(nil); err != nil {
		return err
	}
	return s.begins(max(newest, s.incarnation))
}

// recognizeCopy finds a directory that may lack writes although the master sees nothing wrong with
// the incarnation: it missed a start of the server's other directories, or was copied while in use.
func (f *folder) recognizeCopy(newest uint64) error {
	copied, err := f.copiedWhileRunning()
	current := f.sb.Incarnation == newest || advanced(f.sb.Incarnation) == newest
	if err == nil && f.sb.joined() && (copied || !current) {
		f.outdated.Store(true)
		f.log.Warn("the data directory may be an older copy; its replicas will be compared with others before use")
	}
	return err
}

// doubtAll doubts the replicas of one directory, or of all if f is nil. It stops at an error.
func (s *Store) doubtAll(f *folder) error {
	group, ctx := errgroup.WithContext(context.Background())
	group.SetLimit(doubters)
	for _, r := range s.replicas(func(proto.ChunkID) bool { return true }) {
		if ctx.Err() == nil && (f == nil || r.isIn(f)) {
			group.Go(func() error {
				if err := r.doubt(); r.lost.Load() == nil {
					return err
				}
				return nil
			})
		}
	}
	return group.Wait()
}

// doubt has the replica be unclean, with gaps, durably. One that is lost already, or is by
// that, is replaced anyway.
func (r *replica) doubt() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if changed, err := r.confirm(); changed {
		return err
	}
	return r.doubtLocked()
}

func (r *replica) doubtLocked() error {
	if r.state != whole || r.lost.Load() != nil {
		return nil
	}
	if err := r.open(); err != nil {
		return r.loseUnlessShortage(err)
	}
	r.unclean, r.gaps = true, true
	if err := r.writeFooter(r.flags | flagUnclean); err != nil {
		return r.loseUnlessShortage(err)
	}
	return r.harden()
}

// begins starts an incarnation behind last in every folder that is in service, durably
// before it is used.
func (s *Store) begins(last uint64) error {
	next := nextIncarnation(last)
	var errs []error
	for _, f := range s.folders {
		if f.writable() == nil {
			errs = append(errs, f.updateSuperblock(func(sb *superblock) { sb.Incarnation = next }))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for _, f := range s.folders {
		if err := f.saved(); err != nil && s.savedIncarnation() != next {
			return err
		}
	}
	s.incarnation = next
	return nil
}

// refused handles a refused registration. A clone misses the original's writes from here on, and
// restarts would carry its incarnation past the original's, so it doubts its replicas now.
func (a *agent) refused(why error) error {
	if !errors.Is(why, proto.InUse) || a.joined || a.cloned {
		return why
	}
	err := a.store.doubtAll(nil)
	a.cloned = err == nil
	return errors.Join(why, err)
}
