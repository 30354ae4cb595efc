package controller

import (
	"context"
	"path"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/csi/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

// DeleteVolume removes the files as rm does, so the trash keeps them if it is on. A call that times
// out has made progress, and the next one continues.
func (s *Service) DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	if req.VolumeId == "" {
		return nil, backend.Missing("the volume id")
	}
	c, err := s.cluster.Client(ctx)
	if err != nil {
		return nil, err
	}
	return new(csi.DeleteVolumeResponse), unlessGone(s.delete(ctx, c, req.VolumeId))
}

func (s *Service) delete(ctx context.Context, c *client.Client, id string) error {
	v, err := locate(ctx, c, id)
	if err != nil {
		return err
	}
	if !v.dynamic {
		if _, err := backend.Directory(ctx, c, id); err != nil {
			return err
		}
		return status.Errorf(codes.FailedPrecondition, "the driver did not make %q, so it does not delete it", id)
	}
	end, err := s.pending.Begin(v.root)
	if err != nil {
		return err
	}
	defer end()
	for _, name := range []string{draftName, dataName} {
		dir := path.Join(v.root, name)
		// RemoveTree also says NotFound about a name inside that somebody else has just removed.
		for {
			if _, err := c.Lstat(ctx, dir); isGone(err) {
				break
			} else if err != nil {
				return err
			}
			if err := unlessGone(removeTree(ctx, c, dir)); err != nil {
				return err
			}
		}
	}
	return release(ctx, c, v)
}

// removeTree is RemoveTree, but also removes the directories that have quotas or other settings.
func removeTree(ctx context.Context, c *client.Client, dir string) error {
	err := c.RemoveTree(ctx, dir, nil)
	if proto.KindOf(err) != proto.Busy {
		return err
	}
	volumes, err := c.Volumes(ctx, dir, false)
	if err != nil {
		return err
	}
	for _, v := range volumes {
		if err := unlessGone(c.RemoveVolume(ctx, string(v.Path), nil)); err != nil {
			return err
		}
	}
	return c.RemoveTree(ctx, dir, nil)
}

// release removes the root of a dynamic volume if it has neither files nor snapshots.
func release(ctx context.Context, c *client.Client, v volume) error {
	if !v.dynamic {
		return nil
	}
	parent, err := c.Stat(ctx, path.Dir(v.root))
	if err == nil {
		err = c.RmdirVolume(ctx, client.Cred{}, parent.Inode, path.Base(v.root))
	}
	if kind := proto.KindOf(err); kind == proto.NotEmpty || kind == proto.Busy {
		return nil
	}
	return unlessGone(err)
}
