package client

import (
	"context"
	"path"
	"strings"
	"time"

	"github.com/distrifs/distrifs/client/internal/session"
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
	place, err := c.trashPlace(ctx, name)
	if err != nil {
		return nil, pathError("list the trash of", name, err)
	}
	last, err := c.listTrash(ctx, name, place, false, func(page *pb.ListTrashReply) error {
		for _, e := range page.Entries {
			if e.Depth < 0 {
				continue
			}
			if err := fn(e); err != nil {
				return err
			}
		}
		return nil
	})
	return last.GetSetting(), err
}

// listTrash calls fn for each page of entries or gaps, with absolute paths, and returns the last.
func (c *Client) listTrash(ctx context.Context, name string, place *pb.TrashPlace, gaps bool, fn func(*pb.ListTrashReply) error) (*pb.ListTrashReply, error) {
	for after := uint64(0); ; {
		page, err := session.Call(ctx, c.sessions, c.cred, "list the trash of", name, func(ctx context.Context, who *pb.Caller) (*pb.ListTrashReply, error) {
			return pb.NewTrashClient(c.conn).ListTrash(ctx, &pb.ListTrashRequest{Caller: who, Place: place, After: after, Gaps: gaps})
		})
		if err != nil {
			return nil, err
		}
		for _, e := range page.Entries {
			e.Path = []byte(c.pathFromTop(e.Path))
		}
		for _, g := range page.Gaps {
			g.Path = []byte(c.pathFromTop(g.Path))
		}
		if after, err = page.Next, fn(page); err != nil || after == 0 {
			return page, err
		}
	}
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
		reply, err := session.Call(ctx, c.sessions, c.cred, "purge the trash of", name, func(ctx context.Context, who *pb.Caller) (*pb.PurgeTrashReply, error) {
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
