package identity

import (
	"errors"
	"slices"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto"
)

// Incarnation returns the incarnation that the server registers and reports under.
func (s *Identity) Incarnation() uint64 { return s.incarnation }

// Reused reports whether the process began under the incarnation of the previous one.
func (s *Identity) Reused() bool { return s.reused }

// SavedIncarnation is the newest incarnation that is durable in any directory.
func (s *Identity) SavedIncarnation() (newest uint64) {
	for _, d := range s.directories() {
		newest = max(newest, d.SavedIncarnation())
	}
	return newest
}

// nextIncarnation returns an incarnation that follows last and differs from that of any other
// start.
func nextIncarnation(last uint64) uint64 {
	return uint64(proto.Incarnation(last).Next(uuid.New().ID()))
}

// Start is a start of the server that its directories have yet to record.
type Start struct {
	merged      superblock.Superblock // the newest values in any directory
	instance    uuid.UUID
	incarnation uint64
}

// Begin chooses this start's incarnation. Each directory must then record the startup, so that
// the incarnation is durable before it is used.
func (s *Identity) Begin() (Start, error) {
	var now superblock.Superblock
	for _, d := range s.directories() {
		sb := d.Superblock()
		if sb.Joined() {
			now.Cluster, now.Node, now.ChunkSize = sb.Cluster, sb.Node, sb.ChunkSize
		}
		now.Incarnation = max(now.Incarnation, sb.Incarnation)
		now.CopyFlags = now.CopyFlags || sb.CopyFlags
		now.Epoch = max(now.Epoch, sb.Epoch)
	}
	s.previous, s.incarnation = now.Incarnation, nextIncarnation(now.Incarnation)
	if err := s.recordStart(now.Incarnation); err != nil {
		return Start{}, err
	}
	if now.Node != 0 {
		s.membership.Store(&Membership{proto.ClusterID(now.Cluster), now.Node, chunkfile.Layout(now.ChunkSize), now.Epoch})
	}
	return Start{now, s.instance, s.incarnation}, nil
}

// Previous returns the highest incarnation that any directory had before this start.
func (s Start) Previous() uint64 { return s.merged.Incarnation }

// Record writes the start into a directory's superblock.
func (s Start) Record(d *datadir.Dir) error {
	return d.UpdateSuperblock(func(sb *superblock.Superblock) {
		if s.merged.CopyFlags { // the cluster allows it
			sb.UseGroupedLayout()
		}
		sb.Cluster, sb.Node, sb.ChunkSize = s.merged.Cluster, s.merged.Node, s.merged.ChunkSize
		sb.Instance, sb.Incarnation, sb.Epoch, sb.Clean = s.instance, s.incarnation, s.merged.Epoch, false
	})
}

// FinishStart falls back to the previous incarnation if no directory could save the new one.
func (s *Identity) FinishStart() {
	if saved := s.SavedIncarnation(); saved != s.incarnation {
		s.incarnation, s.reused = saved, true
	}
}

// UndoStart returns to the previous incarnation. No master may have accepted this one. It is for
// directories that are apart from the rest of their server: together again, their unregistered starts
// would make the others look like an old copy.
func (s *Identity) UndoStart() error {
	err := datadir.InParallel(s.directories(), func(d *datadir.Dir) error {
		return d.Await(func() error {
			return d.UpdateSuperblock(func(sb *superblock.Superblock) { sb.Incarnation = s.previous })
		})
	})
	s.FinishStart()
	return err
}

// UseSavedIncarnation precedes a registration. It adopts an incarnation that was saved since the
// last one.
func (s *Identity) UseSavedIncarnation() {
	if saved := s.SavedIncarnation(); saved > s.incarnation {
		s.incarnation = saved
	}
}

// RestartAfter starts an incarnation after last. It is durable in every directory in service before
// it is used.
func (s *Identity) RestartAfter(last uint64) error {
	s.stepping <- struct{}{}
	defer func() { <-s.stepping }()
	next := nextIncarnation(last)
	var errs []error
	for _, d := range s.directories() {
		if d.Writable() == nil {
			errs = append(errs, d.UpdateSuperblock(func(sb *superblock.Superblock) { sb.Incarnation = next }))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for _, d := range s.directories() {
		if err := d.Saved(); err != nil && s.SavedIncarnation() != next {
			return err
		}
	}
	s.incarnation = next
	return nil
}

// NoteWrite records that a replica has changed, so that the incarnation advances.
func (s *Identity) NoteWrite() {
	if !s.written.Load() {
		s.written.Store(true)
	}
}

// Advance steps the incarnation if a replica has changed since the last step, and
// reports whether it did. Directories in service are never more than one step apart.
//
// A restored block-level snapshot of a running chunkserver looks exactly like a power loss. So a
// server that is being written to keeps advancing the incarnation in its superblocks, and the
// master logs each step from the heartbeats. A snapshot older than the last logged step is then
// recognized like a copy from before a restart.
func (s *Identity) Advance() bool {
	select {
	case s.stepping <- struct{}{}:
		defer func() { <-s.stepping }()
	default: // the step of an earlier session hangs
		return false
	}
	oldest := s.SavedIncarnation()
	var inService []*datadir.Dir
	for _, d := range s.directories() {
		if d.Writable() != nil {
			continue
		}
		if d.Saved() != nil || d.IsHanging() {
			return false
		}
		inService, oldest = append(inService, d), min(oldest, d.SavedIncarnation())
	}
	if !s.written.Swap(false) {
		return false
	}
	s.stepFrom(oldest, inService)
	return true
}

// stepFrom gives directories at least the incarnation that follows last. Needs stepping.
func (s *Identity) stepFrom(last uint64, dirs []*datadir.Dir) {
	err := datadir.InParallel(dirs, func(d *datadir.Dir) error {
		return d.Await(func() error {
			err := d.UpdateSuperblock(func(sb *superblock.Superblock) {
				sb.Incarnation = max(sb.Incarnation, datadir.AdvanceIncarnation(last))
			})
			if err != nil {
				return d.Failed("write superblock", d.Path(), err) // Status reports it
			}
			return nil
		})
	})
	if err != nil {
		s.written.Store(true)
	}
}

// OutdateFailed takes the directories in service two steps ahead, so that a later start takes the
// others for old copies. It must precede forgetting their replicas, whose files would otherwise
// compete as equals with newer ones of the same version.
func (s *Identity) OutdateFailed() {
	s.stepping <- struct{}{}
	defer func() { <-s.stepping }()
	inService := slices.DeleteFunc(slices.Clone(s.directories()), func(d *datadir.Dir) bool { return d.Writable() != nil })
	for range 2 {
		s.stepFrom(s.SavedIncarnation(), inService)
	}
}
