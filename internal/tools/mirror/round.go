package mirror

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	protobuf "google.golang.org/protobuf/proto"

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

// attempt is one try at a round.
type attempt struct {
	*pb.MirrorRound
	base, next *pb.SnapshotEntry // of the source; the first is nil if the two have none in common
	twin       *pb.SnapshotEntry // of the target, which equals base
	resumed    bool
	nested     []nestedVolume // that the target lacks
	closed     []nestedVolume // likewise, whose snapshots are closed to users
}

// round completes the interrupted round, or else makes a new one.
func (l *link) round(ctx context.Context) (done Round, err error) {
	began := l.Now()
	if _, err := l.closeTarget(ctx); err != nil { // also if the round then takes long, or fails
		return done, err
	}
	for afresh := false; ; {
		l.Meter.Reset()
		a, err := l.prepare(ctx, afresh)
		if err != nil {
			return done, err
		}
		before := protobuf.CloneOf(a.MirrorRound)
		var taken *pb.SnapshotEntry
		if err = l.transfer(ctx, a); err == nil {
			a.closed, err = l.closeBeforeSnapshot(ctx)
		}
		if err == nil {
			taken, err = l.target.takeSnapshot(ctx, a.Name, l.Waiting)
		}
		if err == nil {
			return l.complete(ctx, a, taken, began)
		}
		if afresh, err = l.afterFailure(ctx, a, before, err); err != nil {
			return done, l.listLost(ctx, a, err)
		}
	}
}

func (l *link) complete(ctx context.Context, a *attempt, taken *pb.SnapshotEntry, began time.Time) (done Round, err error) {
	if err = l.target.commit(ctx); err == nil && l.target.record.Round != nil {
		err = errors.New("the round's snapshot was deleted at the target")
	}
	if err == nil {
		err = l.makeNested(ctx, a.next, a.nested)
	}
	if err == nil {
		err = l.closeAfterSnapshot(ctx, a.next, a.closed)
	}
	if err == nil {
		err = l.hold(ctx, a.next, taken, nil)
	}
	if err != nil {
		return done, err
	}
	done.Snapshot, done.Time, done.Source, done.Resumed = a.Name, time.Unix(0, a.UnixNs), a.next, a.resumed
	done.Names, done.Sent, done.Took = l.Meter.Names.Load(), l.Meter.Sent.Load(), l.Now().Sub(began)
	return done, nil
}

// prepare records the round that is to be tried. With afresh, that is a new one.
func (l *link) prepare(ctx context.Context, afresh bool) (*attempt, error) {
	source, target := &l.source, &l.target
	if err := target.commit(ctx); err != nil {
		return nil, err
	}
	theirs, errA := source.snapshots(ctx)
	lost, errB := target.volume().Lost(ctx, nil)
	ours, errC := target.snapshots(ctx)
	if err := cmp.Or(errA, errB, errC); err != nil {
		return nil, err
	}
	a := &attempt{MirrorRound: decodeRound(target.record.Round)}
	a.next = byUUID(theirs, a.GetSourceUuid())
	a.base, a.twin = commonOf(source, target, theirs, ours)
	// What a round has sent before a restore may differ from the snapshot that it was sent from.
	a.resumed = a.next != nil && !a.Abandoned && !afresh && !l.mustReadAll() && (a.Compare || len(lost) == 0 && !l.lacksCommon(a))
	if !a.resumed {
		if err := l.begin(ctx, a, theirs, ours, len(lost)); err != nil {
			return nil, err
		}
	}
	return a, l.hold(ctx, a.base, a.twin, a.next)
}

// begin takes the source's snapshot, and replaces the attempt's round by a new one. Times and names come
// from this host's clock, not the source's.
func (l *link) begin(ctx context.Context, a *attempt, theirs, ours []*pb.SnapshotEntry, lostFiles int) error {
	target := &l.target
	err := l.protect(ctx, a, ours)
	if err == nil {
		a.nested, err = l.newVolumes(ctx)
	}
	now := l.Now()
	if err == nil {
		a.next, err = l.source.takeSnapshot(ctx, newName(theirs, sourcePrefix(l.source.record), now), l.Waiting)
	}
	if err != nil {
		return err
	}
	why, err := l.whyCompare(ctx, a, lostFiles)
	if err != nil {
		return err
	} else if why != "" {
		l.Note("this round compares the trees, because " + why)
	}
	a.MirrorRound = &pb.MirrorRound{
		Name: newName(slices.Concat(ours, theirs), roundPrefix, now), SourceUuid: a.next.Uuid, UnixNs: now.UnixNano(),
		Compare: why != "", ReadAll: l.mustReadAll() || marks(target.record).ReadAll || a.base != nil && l.lacksCommon(a),
	}
	return target.update(ctx, func(m *pb.Mirror) {
		if m.Round = encodeRound(a.MirrorRound); lostFiles > 0 { // which hold shows at the source too
			m.Fault = why
		}
	})
}

// hold records at the source which snapshots are needed, and deletes the others at both ends.
func (l *link) hold(ctx context.Context, base, twin, next *pb.SnapshotEntry) error {
	err := l.source.update(ctx, func(m *pb.Mirror) {
		of := l.target.record
		m.Role, m.Peer, m.Base, m.Next, m.SourceUuid = pb.Mirror_SOURCE, l.target.Name, base.GetId(), next.GetId(), twin.GetUuid()
		m.UnixNs, m.EverySeconds, m.Fault, m.Round = of.UnixNs, of.EverySeconds, of.Fault, nil
	})
	if err != nil {
		return err
	}
	return cmp.Or(l.source.tidy(ctx), l.target.tidy(ctx), l.pruneSource(ctx))
}

func (l *link) transfer(ctx context.Context, a *attempt) error {
	target, round := &l.target, a.MirrorRound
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
		Source: l.source.volume(), Target: target.volume(), SourceBase: a.base, TargetBase: cmp.Or(a.twin, byID(ours, target.record.Base)),
		Next: a.next, Save: save, SaveEvery: l.SaveEvery, Limit: l.limit, Meter: l.Meter,
	}
	if a.resumed {
		t.Resume = &treesync.Position{Steps: round.Steps, Unfinished: round.Unfinished}
	}
	if round.Compare {
		volumes, err := target.nested(ctx)
		if err != nil {
			return err
		}
		t.Mend = &treesync.Mend{ReadAll: round.ReadAll, Scratch: newName(ours, workPrefix, l.Now()), Volumes: slices.Sorted(maps.Keys(volumes))}
	}
	t.Salt = uuid.MustParse(round.Salt)
	return t.Run(ctx)
}
