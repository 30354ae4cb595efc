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
	for _, name := range slices.Sorted(maps.Keys(theirs)) {
		// Errors include a volume that has just been moved. The next attempt finds it again.
		access, err := source.Client.Snapshots(ctx, source.Path+"/"+name, false)
		if _, exists := ours[name]; err == nil && access.Closed && exists {
			err = target.setClosed(ctx, name, true)
		} else if err == nil && access.Closed {
			var attr client.Attr
			attr, err = source.Client.Lstat(ctx, source.Path+"/"+name)
			lacking = append(lacking, nestedVolume{name, attr.Inode.FileNumber()})
		}
		if err != nil && !l.isDeleted(ctx, theirs[name], err) {
			return nil, err
		}
	}
	return lacking, nil
}

// isDeleted reports whether err comes from the removal of a nested volume of the source.
func (l *link) isDeleted(ctx context.Context, volume uint32, err error) bool {
	if kind := proto.KindOf(err); kind != proto.NotFound && kind != proto.NotDir {
		return false
	}
	now, err := l.source.nested(ctx)
	return err == nil && !slices.Contains(slices.Collect(maps.Values(now)), volume)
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
