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
	"github.com/distrifs/distrifs/internal/tools/treesync"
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

// fill makes draft a copy of the root of the source, and returns the source's volume.
func fill(ctx context.Context, c *client.Client, o *order, draft string) (volume, error) {
	if id := o.source.GetSnapshot().GetSnapshotId(); id != "" {
		from, name, err := locateSnapshot(ctx, c, id)
		if err != nil {
			return from, err
		}
		return from, copySnapshot(ctx, c, o, from, name, draft)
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
		err = copySnapshot(ctx, c, o, from, name, draft)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), treesync.CleanupTime)
	defer cancel()
	return from, cmp.Or(err, deleteSnapshot(ctx, c, from, name))
}

// copySnapshot lets the policy of a StorageClass replace that of the source's root.
func copySnapshot(ctx context.Context, c *client.Client, o *order, from volume, name, draft string) error {
	entry, err := findSnapshot(ctx, c, from, name)
	if err != nil {
		return err
	}
	clone := &treesync.Clone{Client: c, Path: from.root, Snapshot: entry, InheritPolicy: o.class.policy != proto.Policy{}}
	if err := clone.Check(ctx, o.root); err != nil {
		return err
	}
	parent, err := c.Lstat(ctx, o.root)
	if err != nil {
		return err
	}
	dest, err := c.Mkdir(ctx, client.Cred{}, parent.Inode, path.Base(draft), 0o700)
	if err != nil {
		return err
	}
	return clone.Fill(ctx, parent.Inode, dest.Inode)
}

func rename(ctx context.Context, c *client.Client, fromDir proto.InodeID, from string, toDir proto.InodeID, to string) error {
	_, err := c.Rename(ctx, client.Cred{}, fromDir, from, toDir, to, hostflags.RenameNoReplace)
	return err
}
