package node

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distrifs/distrifs/csi/internal/backend"
	"github.com/distrifs/distrifs/internal/mounts"
)

const fsType = "fuse.distrifs"

// defaultOptions come before a volume's own, which therefore win. Any pod may have made the files.
var defaultOptions = []string{"nosuid", "nodev"}

// isOf reports whether a mount shows a volume. The masters in its source may be outdated.
func isOf(m mounts.Mount, id string) bool {
	_, dir, _ := strings.Cut(m.Source, ":/")
	return m.Type == fsType && "/"+dir == id
}

func readsOnly(c *csi.VolumeCapability) bool {
	mode := c.GetAccessMode().GetMode()
	return mode == csi.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY || mode == csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
}

// NodeStageVolume mounts the volume's directory, above which its pods can see nothing.
func (s *Service) NodeStageVolume(ctx context.Context, req *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	if err := checkPaths(req.VolumeId, req.StagingTargetPath); err != nil {
		return nil, err
	}
	if err := backend.CheckCapabilities(req.VolumeCapability); err != nil {
		return nil, err
	}
	_, err := s.stage(ctx, req.VolumeId, canonical(req.StagingTargetPath), req.VolumeCapability)
	return new(csi.NodeStageVolumeResponse), err
}

// staged returns the volume's mount at path, if it is connected.
func (s *Service) staged(id, path string) (m mounts.Mount, ok bool, err error) {
	m, ok, err = mounts.At(path)
	if ok && !isOf(m, id) {
		return m, false, status.Errorf(codes.AlreadyExists, "%q is mounted at %q", m.Source, path)
	}
	return m, ok && s.mounter.Serves(m.Device), err
}

// stage mounts the volume unless it is mounted. It replaces a mount that has lost its connection.
func (s *Service) stage(ctx context.Context, id, path string, capability *csi.VolumeCapability) (mounts.Mount, error) {
	if m, ok, err := s.staged(id, path); ok || err != nil { // pods that start together need no lock
		return m, err
	}
	unlock, err := s.mounter.Lock(path)
	if err != nil {
		return mounts.Mount{}, err
	}
	defer unlock()
	m, ok, err := s.staged(id, path)
	if ok || err != nil {
		return m, err
	}
	c, err := s.cluster.Client(ctx)
	if err != nil {
		return m, err
	}
	dir, err := backend.Directory(ctx, c, id)
	if err != nil {
		return m, err
	}
	options := slices.Concat(defaultOptions, capability.GetMount().GetMountFlags())
	if dir.Inode.InSnapshot() {
		options = append(options, "ro")
	}
	// These come last, because isOf and the driver's identity depend on them.
	source := s.cluster.Masters() + ":" + id
	options = append(options, "fsname="+escape(source), "subtype=distrifs", "credentials="+escape(s.cluster.Credentials()))
	if err := unmount(path, unix.MNT_DETACH); err != nil {
		return m, err
	}
	if err := s.mounter.Mount(ctx, source, path, options); err != nil {
		return m, err
	}
	m, _, err = mounts.At(path)
	return m, err
}

var escape = strings.NewReplacer(`\`, `\\`, `,`, `\,`, `"`, `\"`).Replace

// NodeUnstageVolume returns when all that was written is on the chunkservers' disks.
func (s *Service) NodeUnstageVolume(ctx context.Context, req *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	if err := checkPaths(req.VolumeId, req.StagingTargetPath); err != nil {
		return nil, err
	}
	path := canonical(req.StagingTargetPath)
	unlock, err := s.mounter.Lock(path)
	if err != nil {
		return nil, err
	}
	defer unlock()
	table, err := mounts.Read()
	if err != nil {
		return nil, err
	}
	if staged, ok := table.At(path); ok && staged.Type == fsType {
		for _, m := range table {
			if m.Device == staged.Device && m.Path != path {
				return nil, status.Errorf(codes.FailedPrecondition, "the volume is still published at %q", m.Path)
			}
		}
	}
	if err := unmount(path, 0); err != nil {
		return nil, err
	}
	return new(csi.NodeUnstageVolumeResponse), s.mounter.Finish(ctx, path)
}

// NodePublishVolume binds the staged mount to the pod's directory.
func (s *Service) NodePublishVolume(ctx context.Context, req *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	if err := checkPaths(req.VolumeId, req.TargetPath); err != nil {
		return nil, err
	}
	if err := backend.CheckCapabilities(req.VolumeCapability); err != nil {
		return nil, err
	}
	if err := checkPaths(req.VolumeId, req.StagingTargetPath); err != nil {
		return nil, err
	}
	target := canonical(req.TargetPath)
	unlock, err := s.mounter.Lock(target)
	if err != nil {
		return nil, err
	}
	defer unlock()
	// The kubelet stages a volume only once, even if its mount has died since.
	staged, err := s.stage(ctx, req.VolumeId, canonical(req.StagingTargetPath), req.VolumeCapability)
	if err != nil {
		return nil, err
	}
	readOnly := req.Readonly || readsOnly(req.VolumeCapability) || slices.Contains(staged.Flags, "ro")
	switch found, ok, err := mounts.At(target); {
	case err != nil:
		return nil, err
	case ok && (!isOf(found, req.VolumeId) || slices.Contains(found.Flags, "ro") != readOnly):
		return nil, status.Errorf(codes.AlreadyExists, "%q is mounted at %q with the options %v", found.Source, target, found.Flags)
	case ok && found.Device == staged.Device:
		return new(csi.NodePublishVolumeResponse), nil
	}
	if err := unmount(target, unix.MNT_DETACH); err != nil {
		return nil, err
	}
	if err := os.Mkdir(target, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	return new(csi.NodePublishVolumeResponse), bind(staged.Path, target, readOnly)
}

// NodeUnpublishVolume unmounts the pod's directory and removes it.
func (s *Service) NodeUnpublishVolume(_ context.Context, req *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if err := checkPaths(req.VolumeId, req.TargetPath); err != nil {
		return nil, err
	}
	target := canonical(req.TargetPath)
	unlock, err := s.mounter.Lock(target)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := unmount(target, 0); err != nil {
		return nil, err
	}
	if err := unix.Rmdir(target); err != nil && err != unix.ENOENT {
		return nil, &fs.PathError{Op: "remove", Path: target, Err: err}
	}
	return new(csi.NodeUnpublishVolumeResponse), nil
}

// bind sets the flag before it attaches the mount, because a remount does not propagate.
func bind(from, to string, readOnly bool) error {
	tree, err := unix.OpenTree(unix.AT_FDCWD, from, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return &fs.PathError{Op: "open_tree", Path: from, Err: err}
	}
	defer unix.Close(tree)
	if readOnly {
		if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}); err != nil {
			return &fs.PathError{Op: "mount_setattr", Path: from, Err: err}
		}
	}
	if err := unix.MoveMount(tree, "", unix.AT_FDCWD, to, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return &fs.PathError{Op: "move_mount", Path: to, Err: err}
	}
	return nil
}

// unmount removes the DistriFS mounts at path, and refuses those of other filesystems.
func unmount(path string, flags int) error {
	for {
		m, ok, err := mounts.At(path)
		if !ok || err != nil {
			return err
		}
		if m.Type != fsType {
			return status.Errorf(codes.FailedPrecondition, "a filesystem of the type %q is mounted at %q", m.Type, path)
		}
		if err := unix.Unmount(path, flags|unix.UMOUNT_NOFOLLOW); err != nil {
			return &fs.PathError{Op: "unmount", Path: path, Err: err}
		}
	}
}
