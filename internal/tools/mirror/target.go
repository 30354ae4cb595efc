package mirror

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto/pb"
)

// The holder of a target's lock uses these to end an interrupted round, for a mirror or a promotion.

// encodeRound never returns nothing, which stands for no round.
func encodeRound(r *pb.MirrorRound) []byte {
	if r.Salt == "" {
		r.Salt = uuid.NewString()
	}
	data, _ := protobuf.MarshalOptions{Deterministic: true}.Marshal(r) // its strings are ASCII
	return data
}

// decodeRound returns nil for no round, and one without a name for what it cannot resume.
func decodeRound(data []byte) *pb.MirrorRound {
	if len(data) == 0 {
		return nil
	}
	r := &pb.MirrorRound{}
	if protobuf.Unmarshal(data, r) != nil || uuid.Validate(r.Salt) != nil || len(r.ProtoReflect().GetUnknown()) > 0 {
		return &pb.MirrorRound{}
	}
	return r
}

// completed returns the snapshot of the recorded round if that has been taken, or else nil.
func (s *side) completed(ctx context.Context) (*pb.SnapshotEntry, error) {
	list, err := s.snapshots(ctx)
	if taken := byName(list, decodeRound(s.record.Round).GetName()); taken != nil && isRound(taken) {
		return taken, nil
	}
	return nil, err
}

// commit ends the recorded round if its snapshot has been taken.
func (s *side) commit(ctx context.Context) error {
	taken, err := s.completed(ctx)
	if taken == nil {
		return err
	}
	round := decodeRound(s.record.Round)
	return s.update(ctx, func(m *pb.Mirror) {
		m.Base, m.SourceUuid, m.UnixNs, m.Round, m.Fault = taken.Id, round.SourceUuid, round.UnixNs, nil, ""
	})
}

// giveUp records that the round must be rolled back.
func (s *side) giveUp(ctx context.Context) error {
	return s.update(ctx, func(m *pb.Mirror) { m.Round = encodeRound(&pb.MirrorRound{}) })
}

// rollBack returns the live tree to the base snapshot.
func (s *side) rollBack(ctx context.Context, opts *Options) error {
	opts.Waiting("an unfinished round to be undone")
	if err := s.keepRestored(ctx, opts); err != nil {
		return err
	}
	if err := s.giveUp(ctx); err != nil {
		return err
	}
	if s.record.Base == 0 {
		if err := errors.Join(treesync.Empty(ctx, s.Client, s.root), s.Client.Sync(ctx)); err != nil {
			return err
		}
		return s.update(ctx, func(m *pb.Mirror) { m.Round = nil })
	}
	list, err := s.snapshots(ctx)
	if err != nil {
		return err
	}
	current, err := s.takeSnapshot(ctx, newName(list, workPrefix, opts.Now()), opts.Waiting)
	if err != nil {
		return err
	}
	err = treesync.RollBack(ctx, s.Client, s.Path, current.Name, byID(list, s.record.Base).GetName(), opts.Note, func(int) error { return nil })
	if err == nil {
		err = s.rebase(ctx, opts)
	}
	if err := errors.Join(err, s.tidy(ctx)); err != nil {
		return fmt.Errorf("undoing an unfinished round: %w", err)
	}
	return nil
}

// rebase ends a rollback. The files that it brought back have new inodes, so it needs a new base.
func (s *side) rebase(ctx context.Context, opts *Options) error {
	list, err := s.snapshots(ctx)
	if err != nil {
		return err
	}
	base, err := s.takeSnapshot(ctx, newName(list, workPrefix, opts.Now()), opts.Waiting)
	if err != nil {
		return err
	}
	return s.update(ctx, func(m *pb.Mirror) { m.Base, m.Round = base.Id, nil })
}
