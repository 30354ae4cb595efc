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
	"github.com/distrifs/distrifs/internal/keeper"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/proto"
)

const fsType = "fuse.distrifs"

// defaultOptions come before a volume's own, which therefore win. They repeat the mount's defaults,
// because suits compares them with those of mounts that 0.5.0 has made.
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

// claimFor returns this node's name if an access mode gives a volume to one node.
func (s *Service) claimFor(c *csi.VolumeCapability) string {
	switch c.GetAccessMode().GetMode() {
	case csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER,
		csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER:
		return s.name
	}
	return ""
}

// suits reports whether a mount was made with a capability's options and access mode.
func (s *Service) suits(m mounts.Mount, c *csi.VolumeCapability) bool {
	options, claim := s.mounter.Settings(m.Device)
	own := options[:max(len(options)-driverOptions, 0)]
	return claim == s.claimFor(c) && slices.Equal(own, slices.Concat(defaultOptions, c.GetMount().GetMountFlags()))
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
	if err := s.mount(ctx, id, path, capability, false); err != nil {
		return m, err
	}
	m, _, err = mounts.At(path)
	return m, err
}

// driverOptions is how many options mount appends to a volume's own, as 0.3.0 did.
const driverOptions = 3

// mount makes a mount in place of any dead one. The caller has locked the path.
func (s *Service) mount(ctx context.Context, id, path string, capability *csi.VolumeCapability, readOnly bool) error {
	c, err := s.cluster.Client(ctx)
	if err != nil {
		return err
	}
	dir, err := backend.Directory(ctx, c, id)
	if err != nil {
		return err
	}
	// These come last, because isOf and the driver's identity depend on them.
	source, kind := s.cluster.Masters()+":"+id, "subtype=distrifs"
	if readOnly || dir.Inode.InSnapshot() {
		kind += ",ro"
	}
	kind += s.cacheOption(id, capability.GetMount().GetMountFlags())
	last := [driverOptions]string{"fsname=" + escape(source), kind, "credentials=" + escape(s.cluster.Credentials())}
	if err := unmount(path, unix.MNT_DETACH); err != nil {
		return err
	}
	err = s.mounter.Mount(ctx, source, path, slices.Concat(defaultOptions, capability.GetMount().GetMountFlags(), last[:]), s.claimFor(capability))
	if e, ok := errors.AsType[*keeper.WorkerError](err); ok && e.Kind == proto.Conflict {
		return status.Errorf(codes.FailedPrecondition, "the volume is ReadWriteOnce: %v", err)
	}
	return err
}

var escape = strings.NewReplacer(`\`, `\\`, `,`, `\,`, `"`, `\"`).Replace

// NodeUnstageVolume returns when all that was written is on the chunkservers' disks, unless an outage
// prevents that.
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

// NodePublishVolume binds the staged mount to the pod's directory. The kubelet stages a directory once
// for all PersistentVolumes that name it, so a pod whose volume has other settings gets its own mount.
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
	readOnly := req.Readonly || readsOnly(req.VolumeCapability)
	if done, err := s.published(req.VolumeId, target, readOnly); done || err != nil {
		return new(csi.NodePublishVolumeResponse), err
	}
	staging := canonical(req.StagingTargetPath)
	if req.VolumeCapability.AccessMode.Mode == csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER {
		unlock, err := s.lockUnused(req.VolumeId, staging)
		if err != nil {
			return nil, err
		}
		defer unlock()
	}
	// The kubelet stages a volume only once, even if its mount has died since.
	staged, err := s.stage(ctx, req.VolumeId, staging, req.VolumeCapability)
	if err != nil {
		return nil, err
	}
	if err := unmount(target, unix.MNT_DETACH); err != nil {
		return nil, err
	}
	if err := os.Mkdir(target, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	if !s.suits(staged, req.VolumeCapability) {
		return new(csi.NodePublishVolumeResponse), s.mount(ctx, req.VolumeId, target, req.VolumeCapability, readOnly)
	}
	return new(csi.NodePublishVolumeResponse), bind(staged.Path, target, readOnly)
}

// published reports whether an earlier call has put a mount at target that is still connected.
func (s *Service) published(id, target string, readOnly bool) (bool, error) {
	m, ok, err := s.staged(id, target)
	if ok && slices.Contains(m.Flags, "ro") != (readOnly || slices.Contains(m.Super, "ro")) {
		return false, status.Errorf(codes.AlreadyExists, "%q is mounted at %q with the options %v", m.Source, target, m.Flags)
	}
	return ok, err
}

// lockUnused refuses a volume that a pod on this node has, and keeps a second such call out.
func (s *Service) lockUnused(id, staging string) (unlock func(), err error) {
	if unlock, err = s.mounter.Lock("the volume " + id); err != nil {
		return nil, err
	}
	table, err := mounts.Read()
	for _, m := range table {
		if isOf(m, id) && m.Path != staging && s.mounter.Serves(m.Device) {
			err = status.Errorf(codes.FailedPrecondition, "the volume is ReadWriteOncePod, and is published at %q", m.Path)
		}
	}
	if err != nil {
		unlock()
		return nil, err
	}
	return unlock, nil
}

// NodeUnpublishVolume unmounts the pod's directory and removes it.
func (s *Service) NodeUnpublishVolume(ctx context.Context, req *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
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
	if err := s.mounter.Finish(ctx, target); err != nil { // if the pod had its own mount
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
