package backend

import (
	"context"
	"errors"
	"path"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// IsPath reports whether an id has the form of those of volumes and snapshots, which are the
// clean absolute paths of their directories.
func IsPath(id string) bool {
	return path.IsAbs(id) && path.Clean(id) == id && !strings.ContainsRune(id, 0)
}

// Directory returns the attributes of the directory that an id names. Its last component must not be
// a symbolic link.
func Directory(ctx context.Context, c *client.Client, id string) (client.Attr, error) {
	if !IsPath(id) {
		return client.Attr{}, proto.E(proto.NotFound, "", id, "expected an absolute path in the cluster, without a final slash")
	}
	attr, err := c.Lstat(ctx, id)
	if proto.KindOf(err) == proto.NotDir || err == nil && !attr.IsDir() {
		err = proto.E(proto.NotFound, "", id, "it is not a directory")
	}
	return attr, err
}

// Missing is the error for a required field that is empty.
func Missing(field string) error { return status.Errorf(codes.InvalidArgument, "%s is missing", field) }

// CheckCapabilities accepts filesystem volumes in every access mode.
func CheckCapabilities(list ...*csi.VolumeCapability) error {
	if len(list) == 0 {
		return Missing("the volume capability")
	}
	for _, c := range list {
		switch fsType := c.GetMount().GetFsType(); {
		case c.GetBlock() != nil:
			return status.Error(codes.InvalidArgument, "block volumes are not supported; use volumeMode: Filesystem")
		case c.GetMount() == nil:
			return Missing("the volume capability")
		case c.GetAccessMode().GetMode() == csi.VolumeCapability_AccessMode_UNKNOWN:
			return Missing("the access mode")
		case fsType != "" && fsType != "distrifs":
			return status.Errorf(codes.InvalidArgument, "the filesystem type %q is not supported; leave it out", fsType)
		}
	}
	return nil
}

// Status gives an error the code that CSI prescribes.
func Status(err error) error {
	if _, ok := status.FromError(err); ok {
		return err
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return status.FromContextError(err).Err()
	}
	switch kind := proto.KindOf(err); kind {
	case proto.Busy, proto.ReadOnly: // a dead controller's volume lock lasts until its session expires
		return status.Error(codes.Aborted, err.Error())
	case proto.NotSupported: // Unimplemented would tell the sidecars never to ask again
		return status.Error(codes.FailedPrecondition, err.Error())
	case proto.SessionExpired, proto.Stale: // the outcome is unknown, and the next call will work
		return status.Error(codes.Unavailable, err.Error())
	default:
		return status.Error(kind.Code(), err.Error())
	}
}

// Pending is the set of names that a call is working on. The zero value is empty.
type Pending struct{ names syncx.LockTable[string] }

// Begin answers Aborted, on which the caller retries, while another call works on the name.
func (p *Pending) Begin(name string) (end func(), err error) {
	end, ok := p.names.TryLock(name)
	if !ok {
		return nil, status.Errorf(codes.Aborted, "another call for %q is in progress", name)
	}
	return end, nil
}
