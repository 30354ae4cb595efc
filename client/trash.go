package client

import (
	"context"
	"errors"
	"path"
	"strings"
	"time"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/internal/undelete"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// SetTrash makes a directory a volume whose removed files are kept for a time, up to maxBytes unless
// that is 0. A time of 0 turns the trash off and empties it.
func (c *Client) SetTrash(ctx context.Context, name string, keep time.Duration, maxBytes uint64) (*pb.SetTrashReply, error) {
	return callWithPath(ctx, c, "set the trash of", name, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.SetTrashReply, error) {
		setting := &pb.TrashSetting{KeepNs: int64(keep), MaxBytes: maxBytes}
		return pb.NewTrashClient(c.conn).SetTrash(ctx, &pb.SetTrashRequest{Caller: who, Path: path, Setting: setting})
	})
}

// ListTrash calls fn for the removed names at or below a path, which need not exist, oldest first. Their
// paths are absolute. It returns the setting that applies there.
func (c *Client) ListTrash(ctx context.Context, name string, fn func(*pb.TrashEntry) error) (*pb.TrashSetting, error) {
	return undelete.List(ctx, trashTree{c}, name, fn)
}

// PreviewLoss measures what [Client.SetTrash] with a setting would destroy now or within minutes,
// or with nil what [Client.RemoveVolume] would remove. It fails where they would, and changes
// nothing.
func (c *Client) PreviewLoss(ctx context.Context, name string, trash *pb.TrashSetting) (*pb.PreviewLossReply, error) {
	op := "set the trash of"
	if trash == nil {
		op = "remove"
	}
	reply, err := callWithPath(ctx, c, op, name, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.PreviewLossReply, error) {
		return pb.NewPreviewsClient(c.conn).PreviewLoss(ctx, &pb.PreviewLossRequest{Caller: who, Path: path, Trash: trash})
	})
	if e, ok := errors.AsType[*proto.Error](err); ok {
		e.Op, e.Subject = op, name
	}
	return reply, err
}

// pathFromTop turns a path below the client's root, which may be that of an export, into one that the
// client's methods take.
func (c *Client) pathFromTop(below []byte) string {
	return path.Join("/", path.Join(c.above...), string(below))
}

// PurgeTrash deletes the removed names at or below a path for good. It calls progress, unless that is
// nil, with their number so far.
func (c *Client) PurgeTrash(ctx context.Context, name string, progress func(purged uint64)) (purged uint64, err error) {
	place, err := c.trashPlace(ctx, name)
	if err != nil {
		return 0, pathError("purge the trash of", name, err)
	}
	for after := uint64(0); ; {
		reply, err := session.Call(ctx, c.sessions, c.cred, "purge the trash of", proto.Ref{Text: name}, func(ctx context.Context, who *pb.Caller) (*pb.PurgeTrashReply, error) {
			return pb.NewTrashClient(c.conn).PurgeTrash(ctx, &pb.PurgeTrashRequest{Caller: who, Place: place, After: after})
		})
		if purged, after = purged+reply.GetPurged(), reply.GetNext(); err != nil || after == 0 {
			return purged, err
		}
		if progress != nil {
			progress(purged)
		}
	}
}

// trashPlace resolves the symlinks in as much of a path as exists, except in its last component.
func (c *Client) trashPlace(ctx context.Context, name string) (*pb.TrashPlace, error) {
	parts, mode := components(name), withPath
	for n := len(parts); ; n, mode = n-1, withPath|followLast {
		at, err := c.find(ctx, "/"+strings.Join(parts[:n], "/"), mode)
		if kind := proto.KindOf(err); n > 0 && (kind == proto.NotFound || kind == proto.NotDir) && parts[n-1] != ".." {
			continue
		}
		return &pb.TrashPlace{Top: uint64(c.Root()), Path: []byte(path.Join(at.path, path.Join(parts[n:]...)))}, err
	}
}
