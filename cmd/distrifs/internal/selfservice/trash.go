package selfservice

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"

	"github.com/distrifs/distrifs/internal/undelete"
	"github.com/distrifs/distrifs/proto/pb"
)

// A Mount is an undelete.Tree. Its paths come from Open and Resolve, so they have no symlinks left.
var _ undelete.Tree = (*Mount)(nil)

// Top implements undelete.Tree.
func (m *Mount) Top() string { return m.topPath }

// Place implements undelete.Tree.
func (m *Mount) Place(_ context.Context, name string) (*pb.TrashPlace, error) {
	rest, err := m.relative(name)
	return &pb.TrashPlace{Path: []byte(rest)}, err
}

// TrashPage implements undelete.Tree.
func (m *Mount) TrashPage(ctx context.Context, name string, req *pb.ListTrashRequest) (*pb.ListTrashReply, error) {
	reply, err := m.top.call(ctx, "list the trash of", name, &pb.RelayRequest{Call: &pb.RelayRequest_ListTrash{ListTrash: req}})
	return reply.GetListTrash(), err
}

// Untrash implements undelete.Tree.
func (m *Mount) Untrash(ctx context.Context, name string, req *pb.UntrashRequest, preview bool) (*pb.UntrashReply, error) {
	call := &pb.RelayRequest{Call: &pb.RelayRequest_Untrash{Untrash: req}}
	if preview {
		call.Call = &pb.RelayRequest_PreviewUntrash{PreviewUntrash: req}
	}
	reply, err := m.top.call(ctx, "restore", name, call)
	return reply.GetUntrash(), err
}

// PurgeTrash is the method of a client, but deletes only the caller's own files.
func (m *Mount) PurgeTrash(ctx context.Context, name string, progress func(purged uint64)) (purged uint64, err error) {
	place, err := m.Place(ctx, name)
	if err != nil {
		return 0, err
	}
	for req := (&pb.PurgeTrashRequest{Place: place}); ; progress(purged) {
		reply, err := m.top.call(ctx, "purge the trash of", name, &pb.RelayRequest{Call: &pb.RelayRequest_Purge{Purge: req}})
		if purged, req.After = purged+reply.GetPurge().GetPurged(), reply.GetPurge().GetNext(); err != nil || req.After == 0 {
			return purged, err
		}
	}
}

// Lstat implements undelete.Tree. It asks the master, because a mount may show other inode numbers.
func (m *Mount) Lstat(ctx context.Context, name string) (inode uint64, isDir bool, err error) {
	place, err := m.Place(ctx, name)
	if err != nil {
		return 0, false, err
	}
	reply, err := m.top.inspect(ctx, "stat", name, &pb.InspectRequest{Place: place})
	return reply.GetInode(), reply.GetDirectory(), err
}

// List implements undelete.Tree.
func (m *Mount) List(_ context.Context, dir string) (map[string]undelete.File, error) {
	local, err := m.Local(dir)
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(local)
	if err != nil {
		return nil, err
	}
	files := make(map[string]undelete.File, len(entries))
	for _, e := range entries {
		if f, err := describe(path.Join(local, e.Name())); err == nil {
			files[e.Name()] = f
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return files, nil
}

// MkdirAll implements undelete.Tree.
func (m *Mount) MkdirAll(_ context.Context, name string, mode uint32) error {
	local, err := m.Local(name)
	if err != nil {
		return err
	}
	return os.MkdirAll(local, fs.FileMode(mode))
}
