package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// pinEvery is how soon a new leader learns that a snapshot is being verified.
const pinEvery = 250 * time.Millisecond

// errUnpinned reports that a round was faster than that.
var errUnpinned = errors.New("the snapshot was deleted while it was being read, as can happen after a failover; try again")

// loadPair reads the two ends of an existing mirror.
func loadPair(ctx context.Context, from, to End, manage bool) (source, target *side, err error) {
	source, target = &side{End: from}, &side{End: to}
	if err := cmp.Or(source.load(ctx, manage), target.load(ctx, manage)); err != nil {
		return nil, nil, err
	}
	source.record, target.record = source.recordOf(target), target.recordOf(source)
	switch {
	case target.record == nil:
		return nil, nil, refuse("%s is no mirror of %s", target.Name, source.Name)
	case target.record.Role == pb.Mirror_SOURCE:
		return nil, nil, refuse("source and target are swapped: %s is the source of a mirror to %s", target.Name, source.Name)
	}
	return source, target, nil
}

// Status is a record with the snapshots of its volume.
type Status struct {
	*pb.Mirror
	Snapshot string // the newest round at a target, or the common snapshot at a source; empty: none
	Rounds   int    // that a target has
	// The files of the common snapshot that have lost data, at the ends that were asked.
	LostAtSource, LostAtTarget int

	rounds []string
}

// State describes the mirror in a few words.
func (s Status) State() string {
	if diagnosis.MirrorIsActive(s.Mirror) && s.LostAtSource+s.LostAtTarget > 0 {
		return "damaged"
	}
	state, _ := diagnosis.MirrorState(s.Mirror)
	return state
}

// StatusOf describes all mirrors of a volume.
func StatusOf(ctx context.Context, at End) ([]Status, error) {
	s := &side{End: at}
	if err := s.load(ctx, false); err != nil {
		return nil, err
	}
	if len(s.info.Mirrors) == 0 {
		return nil, refuse("%s has no mirror", s.Name)
	}
	return s.describe(ctx, s.info.Mirrors...)
}

// PairStatus describes one mirror, as its target knows it.
func PairStatus(ctx context.Context, from, to End) ([]Status, error) {
	source, target, err := loadPair(ctx, from, to, false)
	if err != nil {
		return nil, err
	}
	list, err := target.describe(ctx, target.record)
	if err == nil {
		list[0].LostAtSource, err = source.lostFiles(ctx, source.record)
	}
	return list, err
}

// lostFiles counts those of a record's base. A round may have replaced that meanwhile.
func (s *side) lostFiles(ctx context.Context, m *pb.Mirror) (int, error) {
	if m.GetBase() == 0 {
		return 0, nil
	}
	lost, err := s.volume().Lost(ctx, &pb.SnapshotEntry{Id: m.Base})
	if proto.KindOf(err) == proto.NotFound {
		return 0, nil
	}
	return len(lost), err
}

func (s *side) describe(ctx context.Context, records ...*pb.Mirror) (all []Status, err error) {
	list, err := s.snapshots(ctx)
	for _, m := range records {
		status := Status{Mirror: m, Snapshot: byID(list, m.Base).GetName()}
		if rounds := roundsIn(list); len(rounds) > 0 && m.Role != pb.Mirror_SOURCE {
			status.Snapshot, status.Rounds, status.rounds = rounds[len(rounds)-1], len(rounds), rounds
		}
		lost := &status.LostAtTarget
		if m.Role == pb.Mirror_SOURCE {
			lost = &status.LostAtSource
		}
		if err == nil {
			*lost, err = s.lostFiles(ctx, m)
		}
		all = append(all, status)
	}
	return all, err
}

// IsPromoted reports whether the target of a pair has been promoted. It fails if the two are no pair.
func IsPromoted(ctx context.Context, from, to End) (bool, error) {
	_, target, err := loadPair(ctx, from, to, true)
	return err == nil && target.record.Role == pb.Mirror_PROMOTED, err
}

// Verify reads the common snapshot at both ends, and returns its name at the target. It calls differs,
// one call at a time, for each path that is not equal. The mirror may go on meanwhile. If the target is
// wrong, Verify records that, so that status shows it and the next round mends it.
func Verify(ctx context.Context, from, to End, meter *treesync.Meter, differs func(path, how string)) (snapshot string, err error) {
	var mu sync.Mutex
	wrong, reported := "", false
	compare := func(source, target *side, theirs, ours *pb.SnapshotEntry) error {
		if ours.Id != target.record.Base {
			return refuse("%s no longer has the last round, so there is nothing to compare that with", source.Name)
		}
		c := treesync.Comparison{Source: source.volume(), Target: target.volume(), Meter: meter, Differs: func(path, how string) {
			mu.Lock()
			defer mu.Unlock()
			reported = true
			if differs(path, how); wrong == "" && how != treesync.LostAtSource {
				wrong = fmt.Sprintf("verify has found that %s differs from its source: %.300q: %s", ours.Name, path, how)
			}
		}}
		snapshot = ours.Name
		return c.Run(ctx, theirs, ours)
	}
	for range attempts {
		if err = withCommon(ctx, from, to, compare); err != errUnpinned || reported {
			break
		}
		meter.Reset()
	}
	if wrong != "" && err == nil {
		err = distrust(ctx, from, to, wrong)
	}
	return snapshot, err
}

// withCommon calls use with the common snapshot at both ends, which it keeps from being deleted.
func withCommon(ctx context.Context, from, to End, use func(source, target *side, theirs, ours *pb.SnapshotEntry) error) (err error) {
	var source, target *side
	var theirs, ours *pb.SnapshotEntry
	pin := func(ctx context.Context) error {
		return cmp.Or(source.calls().Pin(ctx, proto.SnapshotID(theirs.Id)), target.calls().Pin(ctx, proto.SnapshotID(ours.Id)))
	}
	for range attempts {
		if source, target, err = loadPair(ctx, from, to, true); err != nil {
			return err
		}
		if target.record.Base == 0 {
			return refuse("no round of the mirror to %s has completed", target.Name)
		}
		atSource, errA := source.snapshots(ctx)
		atTarget, errB := target.snapshots(ctx)
		if err := cmp.Or(errA, errB); err != nil {
			return err
		}
		if theirs, ours = commonOf(source, target, atSource, atTarget); theirs == nil {
			err = refuse("%s and %s have no snapshot in common any more", source.Name, target.Name)
		} else if err = pin(ctx); proto.KindOf(err) != proto.NotFound {
			break
		}
	}
	if err != nil {
		return err
	}
	var pinning sync.WaitGroup
	defer pinning.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pinning.Go(func() {
		for syncx.Sleep(ctx, pinEvery) == nil {
			_ = pin(ctx) // the reads fail if a snapshot is gone
		}
	})
	err = use(source, target, theirs, ours)
	if kind := proto.KindOf(err); (kind == proto.Stale || kind == proto.NotFound) && proto.KindOf(pin(ctx)) == proto.NotFound {
		return errUnpinned
	}
	return err
}
