package selfservice

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (d directory) inspect(ctx context.Context, op, name string, req *pb.InspectRequest) (*pb.InspectReply, error) {
	reply, err := d.call(ctx, op, name, &pb.RelayRequest{Call: &pb.RelayRequest_Inspect{Inspect: req}})
	return reply.GetInspect(), err
}

// inspectDirectory asks in the directory itself if the user can open it. The kernel has then
// checked the way there, so this works even where the mount cannot learn the user's groups.
func (m *Mount) inspectDirectory(ctx context.Context, op, name string, req *pb.InspectRequest) (*pb.InspectReply, error) {
	rest, err := m.relative(name)
	if err != nil {
		return nil, err
	}
	dir, err := openDirectory(path.Join(m.top.Name(), rest))
	if errors.Is(err, fs.ErrPermission) {
		req.Place = &pb.TrashPlace{Path: []byte(rest)}
		return m.top.inspect(ctx, op, name, req)
	} else if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.inspect(ctx, op, name, req)
}

// inspectVolume asks about the volume that a directory or file is in.
func (m *Mount) inspectVolume(ctx context.Context, name string, trash bool) (*pb.InspectReply, error) {
	if local, err := m.Local(name); err == nil {
		if info, err := os.Stat(local); err == nil && !info.IsDir() {
			name = path.Dir(name)
		}
	}
	return m.inspectDirectory(ctx, "get the volume of", name, &pb.InspectRequest{Volume: true, Trash: trash})
}

// Volume describes the volume that a directory or file is in. Unless limitedTo is nil, it has only
// the account of that user, and the quotas that limit the user or those groups.
func (m *Mount) Volume(ctx context.Context, name string) (volume *pb.VolumeReply, limitedTo *pb.Caller, err error) {
	reply, err := m.inspectVolume(ctx, name, false)
	return reply.GetVolume(), reply.GetLimitedTo(), err
}

// Space measures the caller's files in the volume that a directory or file is in. It sets only Id,
// Path, FileBytes and TrashBytes.
func (m *Mount) Space(ctx context.Context, name string) (*pb.VolumeSpace, error) {
	reply, err := m.inspectVolume(ctx, name, true)
	if err != nil {
		return nil, err
	} else if reply.TrashBytes == nil {
		return nil, proto.E(proto.NotSupported, "measure", name, "without credentials, this needs a newer mount and master")
	}
	v := reply.Volume.GetVolume()
	space := &pb.VolumeSpace{Id: v.GetId(), Path: v.GetPath(), TrashBytes: *reply.TrashBytes}
	for _, a := range v.GetAccounts() {
		if a.Scope == pb.QuotaScope_QUOTA_USER && a.Id == m.UID() {
			space.FileBytes = a.Bytes
		}
	}
	return space, nil
}

// Snapshots is the method of a client.
func (m *Mount) Snapshots(ctx context.Context, dir string, space bool) (*pb.ListSnapshotsReply, error) {
	var all []*pb.SnapshotEntry
	for after := uint32(0); ; after = all[len(all)-1].Id {
		req := &pb.InspectRequest{Snapshots: &pb.ListSnapshotsRequest{After: after, Space: space}}
		reply, err := m.inspectDirectory(ctx, "list the snapshots of", dir, req)
		if err != nil {
			return nil, err
		}
		page := reply.Snapshots
		if all = append(all, page.Snapshots...); !page.More || len(page.Snapshots) == 0 {
			page.Snapshots = all
			return page, nil
		}
	}
}
