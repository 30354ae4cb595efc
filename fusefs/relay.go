package fusefs

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/relay"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Users without credentials ask the mount about their quotas, trash and snapshots; see package
// relay.

func (s *fileSystem) senderOf(in *fuse.InHeader) relay.Sender {
	return relay.Sender{Directory: in.NodeId, UID: s.userOf(&in.Caller)}
}

func (s *fileSystem) relayFrame(cancel <-chan struct{}, in *fuse.IoctlIn, frame, out []byte) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	return s.status(s.relays.Serve(ctx, s.senderOf(&in.InHeader), frame, out, func(req *pb.RelayRequest) (*pb.RelayReply, error) {
		mounts := callerMounts{s}
		cred, exact := s.backend.ExactCred(&in.Caller)
		// The kernel has checked the way to the open directory, so a question about that needs no groups.
		if !exact && (req.GetInspect() == nil || len(req.GetInspect().GetPlace().GetPath()) > 0) {
			return nil, proto.E(proto.NotPermitted, "", "",
				"the mount cannot tell the rights of this process, which is outside its PID namespace, under an unknown ID mapping, or root without capabilities; use credentials")
		}
		if exact {
			if err := mounts.checkDescriptor(ctx, &in.Caller, s.inode(in.NodeId)); err != nil {
				return nil, err
			}
		}
		if restore := cmp.Or(req.GetUntrash(), req.GetPreviewUntrash()); len(restore.GetItems()) > 0 {
			if err := mounts.checkWritable(ctx, in.Pid, s.inode(in.NodeId), restore); err != nil {
				return nil, err
			}
		}
		if purge := req.GetPurge(); purge != nil {
			var err error
			if purge.ReadOnly, err = mounts.readOnlyDirs(ctx, in.Pid); err != nil {
				return nil, err
			}
		}
		if req.GetUntrash() != nil {
			defer s.changes.Add(1)
		}
		return s.backend.Relay(ctx, cred, s.inode(in.NodeId), req)
	}))
}

// callerMounts checks a relayed call against the mounts that its caller sees.
type callerMounts struct{ *fileSystem }

// checkDescriptor refuses a caller that has top open only through a mount that it does not see. Its
// ID mapping and its read-only directories are taken from the mounts that it sees, and a request does
// not say which one it came through.
func (s callerMounts) checkDescriptor(ctx context.Context, caller *fuse.Caller, top proto.InodeID) error {
	attr, err := s.backend.GetAttr(ctx, top)
	if err != nil {
		return err
	}
	status := s.backend.StatusOf(caller)
	mapped := status == nil || status.Unmapped != nil
	holds := procfs.HasOpen(caller.Pid, s.device, s.number(attr.Inode, attr.LiveGeneration), mapped)
	if holds == procfs.No || mapped && (holds != procfs.Yes || status == nil || status.Mappings > 1) {
		return proto.E(proto.NotPermitted, "", "",
			"the directory was opened through a mount that this process does not see, or under another ID mapping; use credentials")
	}
	return nil
}

// checkWritable refuses a restore that leads from top through a directory that is mounted read-only
// for a thread. The permit vouches only for top itself. Only the master knows where the entries come
// from, so the request gets those directories.
func (s callerMounts) checkWritable(ctx context.Context, thread uint32, top proto.InodeID, req *pb.UntrashRequest) error {
	readOnly, err := s.readOnlyDirs(ctx, thread)
	if req.ReadOnly = readOnly; err != nil || len(readOnly) == 0 {
		return err
	}
	seen := map[proto.InodeID]bool{0: true, top: true, s.root: true}
	for _, item := range req.Items {
		for dir := proto.InodeID(item.Parent); !seen[dir]; {
			if slices.Contains(readOnly, uint64(dir)) {
				return proto.E(proto.ReadOnly, "", "", "a directory in it is mounted read-only; restore the other names one by one")
			}
			seen[dir] = true
			if dir, err = s.walk(ctx, dir, ".."); err != nil {
				return err
			}
		}
	}
	return nil
}

// readOnlyDirs returns the directories that are mounted read-only for a thread.
func (s callerMounts) readOnlyDirs(ctx context.Context, thread uint32) (dirs []uint64, err error) {
	paths, err := procfs.ReadOnlyPaths(thread, s.device)
	if err != nil {
		return nil, err
	}
	for _, path := range paths {
		dir, err := s.walk(ctx, s.root, path[1:])
		if err != nil {
			return nil, err
		}
		dirs = append(dirs, uint64(dir))
	}
	return dirs, nil
}

// walk returns the inode at a relative path, or 0 if there is none.
func (s *fileSystem) walk(ctx context.Context, at proto.InodeID, path string) (proto.InodeID, error) {
	for name := range strings.SplitSeq(path, "/") {
		attr, err := s.backend.Find(ctx, backend.Privileged, at, name)
		if kind := proto.KindOf(err); kind == proto.NotFound || kind == proto.Stale {
			return 0, nil
		} else if err != nil {
			return 0, err
		}
		at = attr.Inode
	}
	return at, nil
}
