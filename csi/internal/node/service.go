package node

import (
	"context"
	"path/filepath"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distrifs/distrifs/csi/internal/backend"
)

// Mounter makes and serves mounts.
type Mounter interface {
	// Lock excludes other calls for a path, also those of other processes.
	Lock(path string) (unlock func(), err error)
	// Serves reports whether the mount with this device number is connected.
	Serves(device string) bool
	// Starved reports whether no process can be started to serve a connected mount.
	Starved(device string) bool
	// Mount takes the operands and the mount options of distrifs-mount, and the node, if any, for which
	// the mount claims its directory.
	Mount(ctx context.Context, source, path string, options []string, claim string) error
	// Settings returns what Mount was given for a connected mount.
	Settings(device string) (options []string, claim string)
	// Finish waits until what was mounted at path has ended, and reports data that it has lost.
	Finish(ctx context.Context, path string) error
}

// Service implements csi.NodeServer. Its errors need backend.Status.
type Service struct {
	csi.UnimplementedNodeServer
	name     string
	cluster  *backend.Cluster
	mounter  Mounter
	cacheDir string
}

// New returns the service of the node with the given name. Its volumes' disk caches go into cacheDir.
func New(name string, cluster *backend.Cluster, mounter Mounter, cacheDir string) *Service {
	return &Service{name: name, cluster: cluster, mounter: mounter, cacheDir: cacheDir}
}

// NodeGetInfo names the node.
func (s *Service) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: s.name}, nil
}

// NodeGetCapabilities lists the optional calls.
func (s *Service) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	reply := new(csi.NodeGetCapabilitiesResponse)
	for _, kind := range []csi.NodeServiceCapability_RPC_Type{
		csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME,
		csi.NodeServiceCapability_RPC_GET_VOLUME_STATS,
		csi.NodeServiceCapability_RPC_GET_VOLUME_HEALTH,
		volumeConditionCapability,
		csi.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER, // so that ReadWriteOncePod has its own mode
	} {
		reply.Capabilities = append(reply.Capabilities, &csi.NodeServiceCapability{
			Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: kind}},
		})
	}
	return reply, nil
}

// canonical returns a path as the table of mounts has it, without a look at its last component.
func canonical(path string) string {
	path = filepath.Clean(path)
	if dir, err := filepath.EvalSymlinks(filepath.Dir(path)); err == nil {
		return filepath.Join(dir, filepath.Base(path))
	}
	return path
}

// checkPaths checks a request's volume id and paths.
func checkPaths(id string, paths ...string) error {
	if id == "" {
		return backend.Missing("the volume id")
	}
	for _, path := range paths {
		if !filepath.IsAbs(path) {
			return status.Errorf(codes.InvalidArgument, "the staging or target path %q is not absolute", path)
		}
	}
	return nil
}
