package controller

import (
	"context"
	"path"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto/pb"
)

func (v volume) discarded() string {
	return path.Join(path.Dir(v.root), ".csi-discarded-"+digest(v.root))
}

// discard removes a failed clone, whose volume the client has locked. Turning a trash off cannot be
// undone, so the root first gets a name under which no later attempt adopts it.
func discard(ctx context.Context, c *client.Client, o *order) error {
	if _, err := c.Lstat(ctx, o.id()); !isGone(err) {
		return err // the last step has succeeded after all
	}
	list, err := c.Snapshots(ctx, o.root, false)
	if err != nil {
		return err
	}
	if len(list.Snapshots) > 0 { // of a deleted volume with this name; Kubernetes reuses none
		return removeForGood(ctx, c, path.Join(o.root, draftName))
	}
	if err := rename(ctx, c, o.root, o.discarded()); err != nil {
		return err
	}
	return destroy(ctx, c, o.discarded())
}

// destroy removes a discarded root, if there is one.
func destroy(ctx context.Context, c *client.Client, root string) error {
	attr, err := c.Lstat(ctx, root)
	if err != nil {
		return unlessGone(err)
	}
	setting, err := c.ListTrash(ctx, root, func(*pb.TrashEntry) error { return nil })
	if err == nil && attr.Size > 0 && setting.GetKeepNs() > 0 {
		_, err = c.SetTrash(ctx, root, 0, 0)
	}
	if err != nil {
		return err
	}
	return removeForGood(ctx, c, root)
}

// removeForGood removes a tree, and whatever the trash has kept of it.
func removeForGood(ctx context.Context, c *client.Client, dir string) error {
	if err := removeTree(ctx, c, dir); err != nil {
		return unlessGone(err)
	}
	_, err := c.PurgeTrash(ctx, dir, nil)
	return unlessGone(err)
}
