package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto/pb"
)

// Round describes a completed round.
type Round struct {
	Snapshot string    // at the target
	Time     time.Time // that it shows
	Names    uint64    // that were changed
	Sent     uint64    // bytes of data, by the last attempt
	Took     time.Duration
	Resumed  bool

	Source *pb.SnapshotEntry // which it equals
}

// round completes the interrupted round, or else makes a new one.
func (l *link) round(ctx context.Context) (done Round, err error) {
	source, target, began := &l.source, &l.target, l.Now()
	l.Meter.Reset()
	if err := target.commit(ctx); err != nil {
		return done, err
	}
	theirs, err := source.snapshots(ctx)
	if err != nil {
		return done, err
	}
	round, base := decodeRound(target.record.Round), byUUID(theirs, target.record.SourceUuid)
	if target.record.Base == 0 {
		base = nil
	} else if base == nil {
		return done, l.noCommonSnapshot()
	}
	if l.wasRestored() {
		if err := l.checkRestored(ctx, base, target.record.Base); err != nil {
			return done, err
		}
		if round != nil { // what it has sent may differ from the snapshot that it was sent from
			if err := target.rollBack(ctx, l.Options); err != nil {
				return done, err
			}
			round = nil
		}
	}
	next := byUUID(theirs, round.GetSourceUuid())
	var nested []nestedVolume
	if done.Resumed = next != nil && !round.Abandoned; !done.Resumed {
		if round != nil {
			err = target.rollBack(ctx, l.Options)
		}
		if err == nil {
			nested, err = l.newVolumes(ctx)
		}
		if err == nil {
			next, round, err = l.begin(ctx, theirs)
		}
	}
	if err == nil {
		err = l.hold(ctx, base, next)
	}
	if err == nil {
		err = l.transfer(ctx, round, base, next, done.Resumed)
		if err != nil && done.Resumed && (needsRollback(err) || l.curedSince(ctx, next, err)) {
			l.Meter.Reset()
			l.Note(fmt.Sprintf("starting afresh, because the round %s cannot get past this: %v", round.Name, err))
			if err := target.giveUp(ctx); err != nil {
				return done, err
			}
			return l.round(ctx)
		}
	}
	if err == nil {
		_, err = target.takeSnapshot(ctx, round.Name, l.Waiting)
	}
	if err == nil {
		err = target.commit(ctx)
	}
	if err == nil && target.record.Round != nil {
		err = errors.New("the round's snapshot was deleted at the target")
	}
	if err == nil {
		err = l.makeNested(ctx, next, nested)
	}
	if err == nil {
		err = l.hold(ctx, next, nil)
	}
	if err != nil {
		return done, err
	}
	done.Snapshot, done.Time, done.Source = round.Name, time.Unix(0, round.UnixNs), next
	done.Names, done.Sent, done.Took = l.Meter.Names.Load(), l.Meter.Sent.Load(), l.Now().Sub(began)
	return done, nil
}

// begin takes the source's snapshot. Times and names come from this host's clock, not the source's.
func (l *link) begin(ctx context.Context, theirs []*pb.SnapshotEntry) (*pb.SnapshotEntry, *pb.MirrorRound, error) {
	ours, err := l.target.snapshots(ctx)
	if err != nil {
		return nil, nil, err
	}
	now := l.Now()
	next, err := l.source.takeSnapshot(ctx, newName(theirs, sourcePrefix(l.source.record), now), l.Waiting)
	return next, &pb.MirrorRound{Name: newName(ours, roundPrefix, now), SourceUuid: next.GetUuid(), UnixNs: now.UnixNano()}, err
}

// hold records at the source which snapshots are needed, and deletes the others at both ends.
func (l *link) hold(ctx context.Context, base, next *pb.SnapshotEntry) error {
	err := l.source.update(ctx, func(m *pb.Mirror) {
		of := l.target.record
		m.Role, m.Peer, m.Base, m.Next, m.SourceUuid = pb.Mirror_SOURCE, l.target.Name, base.GetId(), next.GetId(), ""
		m.UnixNs, m.EverySeconds, m.Fault, m.Round = of.UnixNs, of.EverySeconds, of.Fault, nil
	})
	if err != nil {
		return err
	}
	return cmp.Or(l.source.tidy(ctx), l.target.tidy(ctx))
}

func (l *link) transfer(ctx context.Context, round *pb.MirrorRound, base, next *pb.SnapshotEntry, resumed bool) error {
	target := &l.target
	ours, err := target.snapshots(ctx)
	if err != nil {
		return err
	}
	save := func(ctx context.Context, at *treesync.Position) error {
		if at == nil { // the round keeps its name, so that it can be committed
			round.Steps, round.Unfinished, round.Abandoned = 0, nil, true
		} else {
			round.Steps, round.Unfinished = at.Steps, at.Unfinished
		}
		return target.update(ctx, func(m *pb.Mirror) { m.Round = encodeRound(round) })
	}
	t := &treesync.Transfer{
		Source: l.source.volume(), Target: target.volume(), SourceBase: base, TargetBase: byID(ours, target.record.Base), Next: next,
		Save: save, SaveEvery: l.SaveEvery, Limit: l.limit, Meter: l.Meter,
	}
	if resumed {
		t.Resume = &treesync.Position{Steps: round.Steps, Unfinished: round.Unfinished}
	} else if err := save(ctx, &treesync.Position{}); err != nil {
		return err
	}
	t.Salt = uuid.MustParse(round.Salt)
	return t.Run(ctx)
}
