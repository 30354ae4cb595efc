package treesync

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// Restore is the plan to change a live tree from the first snapshot of a diff into the second.
type Restore struct {
	*syncer
	additions []*client.SnapshotChange // by depth
	rewrites  []*client.SnapshotChange // one for each modified file
}

// Plan reads a diff whose first snapshot equals the live tree, and checks that it can be applied. It
// changes nothing. Memory grows with the number of changes.
func Plan(ctx context.Context, c *client.Client, changes Changes, progress func()) (*Restore, error) {
	r := &Restore{syncer: newSyncer(c, progress)}
	affected, rewritten := map[proto.InodeID]string{}, map[proto.InodeID]bool{}
	for change, err := range changes {
		if err != nil {
			return nil, err
		}
		if affected[change.Live] = change.Path; change.Kind != client.SnapshotModified {
			affected[change.LiveParent] = path.Dir(change.Path)
		}
		switch {
		case change.Kind == client.SnapshotRemoved:
			r.stale.add(&staleName{
				entry: entry{change.LiveParent, path.Base(change.Path)}, path: change.Path,
				inode: change.Live, isDir: change.Old.IsDir(), vanishes: change.New == nil,
			})
		case change.Kind == client.SnapshotAdded:
			r.additions = append(r.additions, &change)
			r.added[entry{change.Parent, path.Base(change.Path)}] = true
			r.locate(change.New.Inode, change.Live)
			r.locate(change.Parent, change.LiveParent)
		case change.New.IsDir():
			r.dirs[change.Live] = directory{change.Path, change.New}
		case !rewritten[change.Live]:
			rewritten[change.Live], r.rewrites = true, append(r.rewrites, &change)
		}
	}
	slices.SortStableFunc(r.additions, func(a, b *client.SnapshotChange) int { return cmp.Compare(depth(a.Path), depth(b.Path)) })
	delete(affected, 0)
	return r, r.phase(ctx, func(ctx context.Context) error {
		for ino, name := range affected {
			if ctx.Err() == nil {
				r.workers.Go(func() error { return about(name, checkChangeable(ctx, c, ino)) })
			}
		}
		for _, n := range r.stale.all {
			if n.isDir && n.vanishes && ctx.Err() == nil {
				r.workers.Go(func() error { return about(n.path, checkNoVolume(ctx, c, n)) })
			}
		}
		return context.Cause(ctx)
	})
}

func checkChangeable(ctx context.Context, c *client.Client, ino proto.InodeID) error {
	attr, err := c.GetAttr(ctx, ino)
	if err == nil && attr.Flags != 0 {
		return errors.New("it is immutable or append-only; clear that with 'chattr -ia' first")
	}
	return err
}

// checkNoVolume refuses to remove the root of a nested volume, because no snapshot has its settings
// or its own snapshots.
func checkNoVolume(ctx context.Context, c *client.Client, n *staleName) error {
	parent, err := c.GetAttr(ctx, n.dir)
	if err != nil {
		return err
	}
	dir, err := c.GetAttr(ctx, n.inode)
	if err == nil && dir.Volume != parent.Volume {
		return errors.New("this volume would be removed; move it away, or remove it with 'distrifs volume remove'")
	}
	return err
}

// Names estimates how often Run will report progress.
func (r *Restore) Names() int { return len(r.additions) + len(r.rewrites) + len(r.stale.all) }

// Run changes the tree. What vanishes goes first, to make room under a quota, and so that the trash
// gets it under its own name.
func (r *Restore) Run(ctx context.Context) error {
	for _, step := range []func(context.Context) error{
		r.removeVanishedFiles, r.removeVanishedDirs, r.rewriteFiles, r.addNames, r.removeRest,
	} {
		if err := r.phase(ctx, step); err != nil {
			return err
		}
	}
	return r.finish(ctx)
}

func (r *Restore) rewriteFiles(ctx context.Context) error {
	for _, change := range r.rewrites {
		err := r.start(ctx, change.Path, func() error { return update(ctx, r.c, change.Live, change.New, change.Data) })
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *Restore) addNames(ctx context.Context) error {
	for _, change := range r.additions {
		if err := r.add(ctx, change); err != nil {
			return err
		}
	}
	return nil
}
