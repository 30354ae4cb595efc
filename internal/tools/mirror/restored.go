package mirror

import (
	"context"
	"fmt"
	"sync"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto/pb"
)

// A master that is restored from a backup marks its records. Its files may have bytes from after the
// backup, and so may a snapshot that had been deleted since. A diff shows neither.

const restoredPrefix = "before-rollback-"

func isRestored(m *pb.Mirror) bool {
	round := &pb.MirrorRound{}
	return protobuf.Unmarshal(m.GetRound(), round) == nil && round.Restored
}

func (l *link) wasRestored() bool { return isRestored(l.source.record) || isRestored(l.target.record) }

// checkRestored reads the common snapshot at both ends, and refuses to build on it if they differ.
// theirs is nil if there is none yet.
func (l *link) checkRestored(ctx context.Context, theirs *pb.SnapshotEntry, ours uint32) error {
	list, err := l.target.snapshots(ctx)
	if err != nil || theirs == nil {
		return err
	}
	l.Note("a master has been restored from a backup, so the common snapshot is read at both ends first")
	defer l.Meter.Reset()
	var first sync.Once
	var difference error
	c := treesync.Comparison{Source: l.source.volume(), Target: l.target.volume(), Meter: l.Meter, Differs: func(path, how string) {
		first.Do(func() {
			difference = refuse("since a master was restored, %s and %s differ in their common snapshot (%q: %s); mirror to a new directory",
				l.source.Name, l.target.Name, path, how)
		})
	}}
	if err = c.Run(ctx, theirs, byID(list, ours)); difference != nil {
		return difference
	} else if err != nil {
		return fmt.Errorf("cannot compare the common snapshot after a restore; if it has lost data, mirror to a new directory: %w", err)
	}
	return nil
}

// keepRestored takes a snapshot of a restored target before it is rolled back. The base may have lost
// chunks, and the live files then have the only copy of the newer ones.
func (s *side) keepRestored(ctx context.Context, opts *Options) error {
	if !isRestored(s.record) || s.record.Base == 0 {
		return nil
	}
	list, err := s.snapshots(ctx)
	if err != nil {
		return err
	}
	kept, err := s.takeSnapshot(ctx, newName(list, restoredPrefix, opts.Now()), opts.Waiting)
	if err == nil {
		opts.Note(fmt.Sprintf("%s returns to the last round that its master's backup knows; its snapshot %s keeps the newer bytes", s.Name, kept.Name))
	}
	return err
}
