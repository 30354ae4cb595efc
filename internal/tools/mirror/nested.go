package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Snapshots do not show the boundaries of nested volumes. A directory that was a volume before a
// round's snapshot becomes one at the target after that round, so no later rename crosses its boundary.

type nestedVolume struct {
	path string // relative
	file uint32 // the number of its root
}

// nested returns the ids of the volumes in this one, by relative path.
func (s *side) nested(ctx context.Context) (map[string]uint32, error) {
	list, err := s.Client.Volumes(ctx, s.Path, false)
	own := find(list, func(v *pb.VolumeInfo) bool { return v.Id == s.info.Volume })
	found := map[string]uint32{}
	for _, v := range list {
		if rest, ok := strings.CutPrefix(string(v.Path), strings.TrimSuffix(string(own.GetPath()), "/")+"/"); ok && own != nil && v != own {
			found[rest] = v.Id
		}
	}
	return found, err
}

// newVolumes lists the source's nested volumes that the target lacks.
func (l *link) newVolumes(ctx context.Context) (list []nestedVolume, err error) {
	theirs, err := l.source.nested(ctx)
	if err != nil || len(theirs) == 0 {
		return nil, err
	}
	ours, err := l.target.nested(ctx)
	if err != nil {
		return nil, err
	}
	for name, id := range theirs {
		if _, exists := ours[name]; exists {
			continue
		}
		if attr, err := l.source.Client.Lstat(ctx, l.source.Path+"/"+name); err == nil && attr.Volume == id {
			list = append(list, nestedVolume{name, attr.Inode.FileNumber()})
		}
	}
	return list, nil
}

// hasNested reports whether a snapshot of the source has a volume's root at its present path.
func (l *link) hasNested(ctx context.Context, snapshot *pb.SnapshotEntry, v nestedVolume) (same bool, err error) {
	err = l.source.calls().Locate(ctx, proto.SnapshotID(snapshot.Id), []string{v.path}, func(_ string, attr client.Attr, _ proto.InodeID) {
		same = attr.IsDir() && attr.Inode.FileNumber() == v.file
	})
	return same, err
}

// makeNested leaves a volume that was moved just before the snapshot to the next round.
func (l *link) makeNested(ctx context.Context, copied *pb.SnapshotEntry, list []nestedVolume) error {
	for _, v := range list {
		same, err := l.hasNested(ctx, copied, v)
		if same {
			_, err = l.target.Client.MakeVolume(ctx, l.target.Path+"/"+v.path)
		}
		switch proto.KindOf(err) {
		case proto.OK, proto.NotFound, proto.NotDir:
		case proto.TooBig:
			l.Note(fmt.Sprintf("%q stays a plain directory at the target: it has too many files to become a volume", v.path))
		default:
			return err
		}
	}
	return nil
}

// removeBoundary removes a volume that only the target has, because it keeps two hard links apart. The
// next comparison brings its files back, in a plain directory. Copies instead of links would make the two
// common snapshots differ, and a later change of one name would then reach the wrong files.
func (l *link) removeBoundary(ctx context.Context, links *treesync.BoundaryError) error {
	target := &l.target
	volumes, err := target.nested(ctx)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(volumes)) { // the outermost first
		if strings.HasPrefix(links.Paths[0], name+"/") == strings.HasPrefix(links.Paths[1], name+"/") {
			continue
		}
		dir := target.Path + "/" + name
		own, errA := target.Client.Snapshots(ctx, dir, false)
		parent, errB := target.Client.Stat(ctx, parentOf(dir))
		top, errC := target.Client.Lstat(ctx, dir)
		if err := cmp.Or(errA, errB, errC); err != nil {
			return err
		}
		if len(own.Snapshots) > 0 {
			return fmt.Errorf("%w; to let %q become a plain directory, delete its snapshots there", links, name)
		}
		l.Note(fmt.Sprintf("%v; so %q becomes a plain directory in %s, without its quotas, schedules and exports", links, name, target.Name))
		return treesync.Remove(ctx, target.Client, parent.Inode, path.Base(name), top.Inode)
	}
	return links
}
