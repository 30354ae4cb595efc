package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Snapshots that are closed to users at the source are closed at the target too. Opening them is left
// to the target's administrator, because its rounds may still have what the source has deleted.

// closeTarget closes those of the target's volumes that are closed at the source. It returns the closed
// nested volumes that the target lacks.
func (l *link) closeTarget(ctx context.Context) (lacking []nestedVolume, err error) {
	source, target := &l.source, &l.target
	access, err := source.Client.Snapshots(ctx, source.Path, false)
	if err == nil && (access.Closed || access.ClosedAbove) {
		l.reopens = false
		err = target.setClosed(ctx, "", true)
	}
	theirs, errA := source.nested(ctx)
	if err := cmp.Or(err, errA); err != nil || len(theirs) == 0 {
		return nil, err
	}
	ours, err := target.nested(ctx)
	if err != nil {
		return nil, err
	}
	for due := slices.Sorted(maps.Keys(theirs)); len(due) > 0; due = due[1:] {
		name := due[0]
		access, err := source.Client.Snapshots(ctx, source.Path+"/"+name, false)
		if _, exists := ours[name]; err == nil && access.Closed && exists {
			err = target.setClosed(ctx, name, true)
		} else if err == nil && access.Closed {
			var attr client.Attr
			if attr, err = source.Client.Lstat(ctx, source.Path+"/"+name); err == nil {
				lacking = append(lacking, nestedVolume{name, attr.Inode.FileNumber()})
			}
		}
		if err == nil {
			continue
		}
		switch now, known := l.relocate(ctx, theirs[name], err); {
		case !known || now == name:
			return nil, err
		case now != "":
			theirs[now], due = theirs[name], append(due, now)
		}
	}
	return lacking, nil
}

// relocate returns the present name of a nested volume of the source, or "" if it has been removed. It
// knows nothing unless err can come from a move or a removal.
func (l *link) relocate(ctx context.Context, volume uint32, err error) (name string, known bool) {
	if kind := proto.KindOf(err); kind != proto.NotFound && kind != proto.NotDir {
		return "", false
	}
	now, err := l.source.nested(ctx)
	for name, id := range now {
		if id == volume {
			return name, true
		}
	}
	return "", err == nil
}

func (s *side) setClosed(ctx context.Context, nested string, closed bool) error {
	if _, err := s.Client.SetSnapshotAccess(ctx, s.Path+"/"+nested, closed); err != nil {
		return fmt.Errorf("%s: %w", s.Name, err)
	}
	return nil
}

// closeBeforeSnapshot returns the nested volumes that closeAfterSnapshot must close. They can only be made
// after the round's snapshot (see nested.go), so the whole target is closed meanwhile. If the mirror is
// killed then, it stays so.
func (l *link) closeBeforeSnapshot(ctx context.Context) ([]nestedVolume, error) {
	lacking, err := l.closeTarget(ctx)
	if err != nil || len(lacking) == 0 {
		return nil, err
	}
	access, err := l.target.Client.Snapshots(ctx, l.target.Path, false)
	if err == nil && !access.Closed {
		l.reopens = true
		err = l.target.setClosed(ctx, "", true)
	}
	return lacking, err
}

func (l *link) closeAfterSnapshot(ctx context.Context, copied *pb.SnapshotEntry, lacking []nestedVolume) error {
	for _, v := range lacking {
		same, err := l.hasNested(ctx, copied, v)
		if same {
			err = l.target.setClosed(ctx, v.path, true)
		} else if err == nil || proto.KindOf(err) == proto.NotFound || proto.KindOf(err) == proto.NotDir {
			var attr client.Attr
			attr, err = l.source.Client.GetAttr(ctx, proto.SnapshotInode(proto.InodeID(v.file), proto.SnapshotID(copied.Id)))
			if kind := proto.KindOf(err); kind == proto.NotFound || kind == proto.Stale || err == nil && !attr.IsDir() {
				continue // it is newer than the snapshot
			}
		}
		if err != nil && proto.KindOf(err) != proto.TooBig {
			return err
		}
		if (!same || err != nil) && l.reopens {
			l.reopens = false
			l.Note(fmt.Sprintf("all snapshots of %s are closed to users, because %q cannot be closed by itself there", l.target.Name, v.path))
		}
	}
	if l.reopens && len(lacking) > 0 { // otherwise a volume may be gone that a failed round has left open
		if err := l.target.setClosed(ctx, "", false); err != nil {
			return err
		}
		l.reopens = false
	}
	return nil
}
