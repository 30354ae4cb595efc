package client

import (
	"context"
	"errors"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// RemoveTree is RemoveAll that calls progress, unless that is nil, with the number of names removed
// so far. It removes nothing of a tree in which a volume has snapshots (Busy).
func (c *Client) RemoveTree(ctx context.Context, name string, progress func(removed uint64)) error {
	at, err := c.find(ctx, name, noFollow)
	if err != nil || at.parent == 0 || !at.attr.IsDir() {
		return c.RemoveAll(ctx, name)
	}
	return removeWhole(ctx, c, name, at, false, progress)
}

// RemoveVolume is RemoveTree for the root of a volume. It also removes the directories that have a
// quota, a trash or a snapshot schedule, which RemoveTree only empties. It refuses a plain directory
// (Invalid).
func (c *Client) RemoveVolume(ctx context.Context, name string, progress func(removed uint64)) error {
	at, err := c.find(ctx, name, noFollow)
	switch {
	case err != nil:
		return pathError("remove", name, err)
	case !at.attr.IsDir():
		return proto.E(proto.NotDir, "remove", name, "")
	case at.attr.Inode == c.Root():
		return proto.E(proto.Busy, "remove", name, "the root cannot be removed")
	case at.parent == 0:
		return proto.E(proto.Invalid, "remove", name, `refusing a path that ends in "." or ".."`)
	}
	return removeWhole(ctx, c, name, at, true, progress)
}

func removeWhole(ctx context.Context, c *Client, name string, at resolved, volume bool, progress func(uint64)) error {
	if gone, err := c.removeAtMaster(ctx, name, at, volume, progress); gone || err != nil {
		return err
	}
	return c.ensureRemoved(ctx, name, at) // this finds out why, and removes what lies beyond the refusals
}

// removeAtMaster has the master remove a tree, until that is gone or the master gets no further.
func (c *Client) removeAtMaster(ctx context.Context, name string, at resolved, volume bool, progress func(uint64)) (gone bool, _ error) {
	defer c.passed.forgetAll()
	for removed := uint64(0); ; {
		reply, err := session.Call(ctx, c.sessions, c.cred, "remove", proto.Ref{Text: name}, func(ctx context.Context, who *pb.Caller) (*pb.RemoveTreeReply, error) {
			return pb.NewTreesClient(c.conn).RemoveTree(ctx, &pb.RemoveTreeRequest{
				Caller: who, Parent: uint64(at.parent), Name: []byte(at.name), Inode: uint64(at.attr.Inode), Volume: volume,
			})
		})
		if e, ok := errors.AsType[*proto.Error](err); ok {
			e.Subject = name // the master knows only the directory's inode
		}
		if err != nil {
			return false, err
		}
		if removed += reply.Removed; progress != nil {
			progress(removed)
		}
		if reply.Gone || reply.Removed == 0 {
			return reply.Gone, nil
		}
	}
}
