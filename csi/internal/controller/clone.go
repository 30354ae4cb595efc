package controller

import (
	"cmp"
	"context"
	"path"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/csi/internal/backend"
	"github.com/distrifs/distrifs/internal/hostflags"
	"github.com/distrifs/distrifs/internal/treesync"
	"github.com/distrifs/distrifs/proto"
)

// clonePrefix begins the name of a snapshot that exists while a volume is cloned. No name from
// entryName has it.
const clonePrefix = ".csi-clone-"

// clone fills a draft, and renames it when it is complete.
func clone(ctx context.Context, c *client.Client, o *order) (err error) {
	unlock, err := c.LockVolume(ctx, o.root)
	if err != nil {
		return err
	}
	draft := path.Join(o.root, draftName)
	defer func() {
		// A large draft takes long to remove, so only the unlock has a time limit.
		err = cmp.Or(err, unlessGone(c.RemoveTree(ctx, draft, nil)))
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), treesync.CleanupTime)
		defer cancel()
		err = cmp.Or(err, unlock(ctx))
	}()
	if _, err := backend.Directory(ctx, c, o.id()); !isGone(err) {
		return err // another controller has finished it
	}
	if err := unlessGone(c.RemoveTree(ctx, draft, nil)); err != nil {
		return err
	}
	if err := c.MkdirAll(ctx, draft, 0o700); err != nil {
		return err
	}
	from, err := fill(ctx, c, o, draft)
	if proto.KindOf(err) == proto.QuotaExceeded {
		return status.Errorf(codes.OutOfRange, "the source does not fit into the new volume: %v", err)
	}
	if err != nil {
		return err
	}
	content := from.within(draft)
	parent, err := c.Lstat(ctx, path.Dir(content))
	if err != nil {
		return err
	}
	root, err := c.Lstat(ctx, o.root)
	if err != nil {
		return err
	}
	return rename(ctx, c, parent.Inode, path.Base(content), root.Inode, dataName)
}

// fill copies the root of the source into draft, and returns the source's volume.
func fill(ctx context.Context, c *client.Client, o *order, draft string) (volume, error) {
	if id := o.source.GetSnapshot().GetSnapshotId(); id != "" {
		from, name, err := locateSnapshot(ctx, c, id)
		if err != nil {
			return from, err
		}
		return from, copySnapshot(ctx, c, from, name, draft)
	}
	from, _, err := findVolume(ctx, c, o.source.GetVolume().GetVolumeId())
	if err != nil {
		return from, err
	}
	name := clonePrefix + digest(o.root)
	if err := deleteSnapshot(ctx, c, from, name); err != nil { // that of an interrupted attempt
		return from, err
	}
	if _, err = c.CreateSnapshot(ctx, from.root, name, nil); err == nil {
		err = copySnapshot(ctx, c, from, name, draft)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), treesync.CleanupTime)
	defer cancel()
	return from, cmp.Or(err, deleteSnapshot(ctx, c, from, name))
}

func copySnapshot(ctx context.Context, c *client.Client, from volume, name, draft string) error {
	entry, err := findSnapshot(ctx, c, from, name)
	if err != nil {
		return err
	}
	live, err := c.Lstat(ctx, from.root)
	if err != nil {
		return err
	}
	top, err := c.GetAttr(ctx, proto.SnapshotInode(live.Inode, proto.SnapshotID(entry.Id)))
	if err != nil {
		return err
	}
	dest, err := c.Lstat(ctx, draft)
	if err != nil {
		return err
	}
	return treesync.Clone(ctx, c, top, c.DiffSnapshots(ctx, from.root, "", name), dest.Inode, func() {})
}

func rename(ctx context.Context, c *client.Client, fromDir proto.InodeID, from string, toDir proto.InodeID, to string) error {
	_, err := c.Rename(ctx, client.Cred{}, fromDir, from, toDir, to, hostflags.RenameNoReplace)
	return err
}
