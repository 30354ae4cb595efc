package session

import (
	"context"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// AttachSizes has the master push the sizes of open files that other clients extend. A client without
// leases promises no such coherence.
func (m *Manager) AttachSizes(sizes fstypes.SizeCache) {
	if m.cfg.Leases {
		m.sizes.Store(&sizes)
		syncx.Notify(m.pings)
	}
}

// Sizes returns what AttachSizes has attached, or nil.
func (m *Manager) Sizes() fstypes.SizeCache {
	if sizes := m.sizes.Load(); sizes != nil {
		return *sizes
	}
	return nil
}

// PushSize waits until the other mounts that have a file open know its size.
func (m *Manager) PushSize(ctx context.Context, ino proto.InodeID, size uint64) (*pb.PushSizeReply, error) {
	return Call(ctx, m, fstypes.Cred{}, "tell other mounts the size of", wire.InodeName(ino), func(ctx context.Context, who *pb.Caller) (*pb.PushSizeReply, error) {
		return pb.NewSyncsClient(m.cfg.Conn).PushSize(ctx, &pb.PushSizeRequest{Caller: who, Inode: uint64(ino), Size: size})
	})
}

// takeSize answers a push in the background. If the stream ends first, the next one repeats the push.
func (s *stream) takeSize(ctx context.Context, size *pb.FileSize) {
	go func() {
		if sizes := s.m.Sizes(); sizes != nil {
			sizes.RaiseSize(ctx, proto.InodeID(size.GetInode()), size.GetSize(), size.GetChange())
		}
		select {
		case s.sizeTaken <- size.GetInode():
		case <-ctx.Done():
		}
	}()
}
