package fusefs

import (
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

// flush saves a file for a close(2). With async-close, the handle keeps its mark and RELEASE waits.
func (s *fileSystem) flush(ctx *call, h *fileHandle, process uint64) error {
	if s.asyncClose && hooks.Mount(s.client).StartFlush(h.clientFile()) {
		return nil
	}
	return s.marker.saving(h, func() error { return h.file.FlushFor(ctx, process) })
}

// lateError waits for the pending closes. It returns the unreported error of a file that still has a
// name, if concerns selects one. Only the mount knows where those files are.
func (s *fileSystem) lateError(ctx *call, concerns func(node uint64) bool) error {
	if !s.asyncClose {
		return nil
	}
	lost, err := hooks.Mount(s.client).LateErrors(ctx)
	for ino, late := range lost {
		if !concerns(s.caches.Node(ino)) {
			continue
		}
		attr, err := s.backend.GetAttr(ctx, ino)
		if err == nil && attr.IsRegular() && attr.Nlink > 0 || err != nil && proto.KindOf(err) != proto.Stale {
			return late
		}
	}
	return err
}

// beforeMove keeps the rename of a directory from publishing a file that has lost data.
func (s *fileSystem) beforeMove(ctx *call, at backend.Entry) error {
	if !s.asyncClose {
		return nil
	}
	moved, err := s.backend.Find(ctx, backend.Privileged, at.Dir, at.Name)
	if err != nil || !moved.IsDir() {
		return err
	}
	return s.lateError(ctx, func(node uint64) bool { return s.caches.MayBeBelow(node, s.caches.Node(moved.Inode)) })
}
