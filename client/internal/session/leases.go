package session

import (
	"context"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Acquire requests a lease, and waits until other clients have returned conflicting ones.
func (m *Manager) Acquire(ctx context.Context, ino proto.InodeID, mode pb.LeaseMode) (*pb.AcquireReply, error) {
	return m.acquire(ctx, &pb.AcquireRequest{Inode: uint64(ino), Mode: mode})
}

// AcquireRange requests an exclusive lease, or a range lease if other clients write too.
func (m *Manager) AcquireRange(ctx context.Context, req *pb.AcquireRequest) (*pb.AcquireReply, error) {
	return m.acquire(ctx, req)
}

// DataChanges asks how a file differs from an earlier version. The location, if any, is that of the
// first change.
func (m *Manager) DataChanges(ctx context.Context, ino proto.InodeID, since *pb.DataVersion) (*pb.DataChanges, *pb.ChunkLocation, error) {
	reply, err := m.acquire(ctx, &pb.AcquireRequest{Inode: uint64(ino), Mode: pb.LeaseMode_LEASE_SHARED, IfFree: true, Since: since})
	return reply.GetChanges(), reply.GetChunk(), err
}

// TryAcquire requests an exclusive lease, unless another client is using the inode.
func (m *Manager) TryAcquire(ctx context.Context, ino proto.InodeID) (*pb.AcquireReply, error) {
	return m.acquire(ctx, &pb.AcquireRequest{Inode: uint64(ino), Mode: pb.LeaseMode_LEASE_EXCLUSIVE, IfFree: true})
}

func (m *Manager) acquire(ctx context.Context, req *pb.AcquireRequest) (*pb.AcquireReply, error) {
	return Call(ctx, m, fstypes.Cred{}, "acquire lease on", wire.InodeName(req.Inode), func(ctx context.Context, who *pb.Caller) (*pb.AcquireReply, error) {
		req.Caller = who
		return m.master.Acquire(ctx, req)
	})
}

// ReportSyncs tells the master what has been synced.
func (m *Manager) ReportSyncs(ctx context.Context, req *pb.ReportSyncsRequest) (*pb.ReportSyncsReply, error) {
	return Call(ctx, m, fstypes.Cred{}, "report syncs", proto.Ref{}, func(ctx context.Context, who *pb.Caller) (*pb.ReportSyncsReply, error) {
		req.Caller = who
		return pb.NewSyncsClient(m.cfg.Conn).ReportSyncs(ctx, req)
	})
}

// HandLocks gives delegated locks of session id back to the master. If that session has expired,
// the locks ended with it and nothing is sent.
func (m *Manager) HandLocks(ctx context.Context, id proto.SessionID, ino proto.InodeID, locks []*pb.Lock) error {
	_, _, err := Read(ctx, m, fstypes.Cred{}, "hand over locks on", wire.InodeName(ino), ino, func(ctx context.Context, who *pb.Caller) (*pb.HandLocksReply, error) {
		if who.Session != uint64(id) {
			return nil, nil
		}
		return m.master.HandLocks(ctx, &pb.HandLocksRequest{Caller: who, Locks: locks})
	})
	if err != nil && !wire.Transient(err) {
		m.cfg.Logger.Error("the master rejected delegated locks; they are lost", "inode", uint64(ino), "locks", len(locks), "error", err)
	}
	return err
}
