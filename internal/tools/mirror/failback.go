package mirror

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Failing back undoes what a former source has got since the last round, and makes it read-only. That
// is right after a disaster, and wrong after a drill. The source counts as in use, and is left alone,
// if a file in it is open for writing, or if it has changed since the other end was promoted.

// checkBeforeLock refuses a former source that is in use without disturbing its programs, whose writes
// the lock would fail. Only checkUnused, under the lock, is free of races.
func (l *link) checkBeforeLock(ctx context.Context) error {
	if !l.failsBack || l.ForceFailback {
		return nil
	}
	target := &l.target
	ours, err := target.snapshots(ctx)
	if err != nil {
		return err
	}
	// With this prefix, tidy deletes the snapshot if this process is killed.
	now, err := target.takeSnapshot(ctx, newName(ours, sourcePrefix(target.record), l.Now()), l.Waiting)
	if err != nil {
		return err
	}
	err = l.checkUnused(ctx, now, ours)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), treesync.CleanupTime)
	defer cancel()
	return cmp.Or(err, target.Client.DeleteSnapshot(ctx, target.Path, now.Name))
}

// checkUnused decides whether the link's target, which is as in the snapshot now, may be undone. If it
// lacks the common snapshot, the last one that it has sent, or else nothing, shows what it has changed.
func (l *link) checkUnused(ctx context.Context, now *pb.SnapshotEntry, ours []*pb.SnapshotEntry) error {
	if !l.failsBack || l.ForceFailback {
		return nil
	}
	writers, err := l.target.calls().Writers(ctx)
	if err != nil {
		return err
	}
	common := cmp.Or(byUUID(ours, l.source.record.SourceUuid), byID(ours, l.target.record.Base))
	lost, err := l.target.changesBetween(ctx, common, now)
	if err != nil {
		return err
	}
	switch promoted := decodeRound(l.source.record.Round).GetPromotedNs(); {
	case len(writers) > 0:
		return l.inUse(fmt.Sprintf("files are open for writing on %.300q", strings.Join(writers, ", ")), lost)
	case lost.names == 0:
		return nil
	case promoted == 0: // release 0.3.0 did not record it
		return l.inUse("it may have changed since "+l.source.Name+" was promoted", lost)
	default:
		ahead, err := l.clockOffset(ctx)
		if err == nil && lost.latest.After(time.Unix(0, promoted).Add(ahead)) {
			return l.inUse("it has changed since "+l.source.Name+" was promoted", lost)
		}
		return err
	}
}

// divergence describes the changes between two snapshots.
type divergence struct {
	names   int       // that were added, removed or modified
	latest  time.Time // by the clock of their master
	example string    // a name that was changed late, and no directory if there is another
}

func (s *side) changesBetween(ctx context.Context, older, newer *pb.SnapshotEntry) (d divergence, err error) {
	var files, dirs divergence
	names, parents := map[string]bool{}, map[proto.InodeID]time.Time{}
	for c, err := range s.calls().Diff(ctx, older.GetName(), newer.Name) {
		if err != nil {
			return d, err
		}
		var at time.Time
		if c.New != nil {
			at = c.New.Ctime
		} else if at, err = s.changeTime(ctx, proto.SnapshotInode(c.Parent, proto.SnapshotID(newer.Id)), parents); err != nil {
			return d, err
		}
		kind := &files
		if cmp.Or(c.New, c.Old).IsDir() {
			kind = &dirs
		}
		if kind.example == "" || at.After(kind.latest) {
			kind.latest, kind.example = at, c.Path
		}
		if at.After(d.latest) && !c.Recovered { // that is dated when the cluster came back, not when it was written
			d.latest = at
		}
		names[c.Path] = true
	}
	d.names, d.example = len(names), cmp.Or(files.example, dirs.example)
	return d, nil
}

// changeTime dates a removal by the directory that had the name. It is zero if that is gone too.
func (s *side) changeTime(ctx context.Context, dir proto.InodeID, known map[proto.InodeID]time.Time) (time.Time, error) {
	if _, ok := known[dir]; !ok {
		attr, err := s.Client.GetAttr(ctx, dir)
		if err != nil && proto.KindOf(err) != proto.Stale {
			return time.Time{}, err
		}
		known[dir] = attr.Ctime
	}
	return known[dir], nil
}

func (l *link) inUse(why string, lost divergence) error {
	harm := "make it read-only"
	if lost.names == 1 {
		harm += fmt.Sprintf(" and undo the change of %.300q", lost.example)
	} else if lost.names > 1 {
		harm += fmt.Sprintf(" and undo the changes of %d names, such as %.300q", lost.names, lost.example)
	}
	return refuse("%s is in use: %s; failing back would %s; nothing was changed. After a drill, mirror from %[1]s with --undo-promotion. "+
		"To fail back, stop its programs and add --force-failback, which keeps the undone changes in a snapshot", l.target.Name, why, harm)
}

// clockOffset returns how far the clock of the target's master is ahead of that of the source's. It
// reads the one between two readings of the other, and returns the least offset that explains them, so
// that the delay of the calls does not count as one.
func (l *link) clockOffset(ctx context.Context) (time.Duration, error) {
	first, errA := l.source.clock(ctx)
	theirs, errB := l.target.clock(ctx)
	last, errC := l.source.clock(ctx)
	return time.Duration(theirs - min(max(theirs, first), last)), cmp.Or(errA, errB, errC)
}

// clock reads the time of the master.
func (s *side) clock(ctx context.Context) (unixNs int64, err error) {
	reply, err := s.calls().Records(ctx, false)
	return reply.GetNowNs(), err
}

// promotedAt is the Round of a promoted volume's record.
func promotedAt(unixNs int64) []byte { return encodeRound(&pb.MirrorRound{PromotedNs: unixNs}) }
