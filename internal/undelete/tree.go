package undelete

import (
	"context"
	"errors"
	"path"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Tree is the part of a cluster that a user works on. Names are absolute paths in the cluster.
type Tree interface {
	// Top returns the path of the directory that places start at.
	Top() string
	// Place resolves the symlinks in as much of a path as exists, except in its last component.
	Place(ctx context.Context, name string) (*pb.TrashPlace, error)
	// TrashPage and Untrash make one call to the master. name is for their errors.
	TrashPage(ctx context.Context, name string, req *pb.ListTrashRequest) (*pb.ListTrashReply, error)
	Untrash(ctx context.Context, name string, req *pb.UntrashRequest, preview bool) (*pb.UntrashReply, error)

	Lstat(ctx context.Context, name string) (inode uint64, isDir bool, err error)
	List(ctx context.Context, dir string) (map[string]File, error)
	MkdirAll(ctx context.Context, name string, mode uint32) error
}

// List calls fn for the entries at or below a path, oldest first, and returns the setting there.
func List(ctx context.Context, tree Tree, name string, fn func(Entry) error) (*pb.TrashSetting, error) {
	place, err := tree.Place(ctx, name)
	if err != nil {
		return nil, restate(err, "list the trash of", name)
	}
	last, err := eachPage(ctx, tree, name, place, false, func(page *pb.ListTrashReply) error {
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

// eachPage calls fn for each page of entries or gaps, with absolute paths, and returns the last.
func eachPage(ctx context.Context, tree Tree, name string, place *pb.TrashPlace, gaps bool, fn func(*pb.ListTrashReply) error) (*pb.ListTrashReply, error) {
	for top, after := tree.Top(), uint64(0); ; {
		page, err := tree.TrashPage(ctx, name, &pb.ListTrashRequest{Place: place, After: after, Gaps: gaps})
		if err != nil {
			return nil, err
		}
		for _, e := range page.Entries {
			e.Path = []byte(path.Join(top, string(e.Path)))
		}
		for _, g := range page.Gaps {
			g.Path = []byte(path.Join(top, string(g.Path)))
		}
		if after, err = page.Next, fn(page); err != nil || after == 0 {
			return page, err
		}
	}
}

// restate gives the failure of a step the operation and the path that the user knows.
func restate(err error, op, name string) error {
	restated := &proto.Error{Kind: proto.KindOf(err), Op: op, Subject: name}
	if e, ok := errors.AsType[*proto.Error](err); restated.Kind > proto.Stale {
		restated.Err = err // a failure of the cluster
	} else if ok {
		restated.Detail = e.Detail
	}
	return restated
}
