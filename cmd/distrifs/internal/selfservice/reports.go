package selfservice

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"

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

// Volume describes the volume that a directory or file is in. Unless limitedTo is nil, it has only
// the accounts of that user and those groups, besides the volume's own.
func (m *Mount) Volume(ctx context.Context, name string) (volume *pb.VolumeReply, limitedTo *pb.Caller, err error) {
	if local, err := m.Local(name); err == nil {
		if info, err := os.Stat(local); err == nil && !info.IsDir() {
			name = path.Dir(name)
		}
	}
	reply, err := m.inspectDirectory(ctx, "get the volume of", name, &pb.InspectRequest{Volume: true})
	return reply.GetVolume(), reply.GetLimitedTo(), err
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
