package meta

import (
	"context"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/proto/pb"
)

// This file routes each RPC to its handler in the current term.

// Lookup finds a name in a directory.
func (m *Master) Lookup(ctx context.Context, req *pb.LookupRequest) (*pb.AttrReply, error) {
	return unary(ctx, m, req, (*term).Lookup)
}

// ReadDir returns a page of a directory's entries, without "." and "..".
func (m *Master) ReadDir(ctx context.Context, req *pb.ReadDirRequest) (*pb.ReadDirReply, error) {
	return unary(ctx, m, req, (*term).ReadDir)
}

// Mkdir creates a directory.
func (m *Master) Mkdir(ctx context.Context, req *pb.MkdirRequest) (*pb.AttrReply, error) {
	return unary(ctx, m, req, (*term).Mkdir)
}

// Mknod creates a file, FIFO, socket or device.
func (m *Master) Mknod(ctx context.Context, req *pb.MknodRequest) (*pb.AttrReply, error) {
	return unary(ctx, m, req, (*term).Mknod)
}

// Symlink creates a symbolic link.
func (m *Master) Symlink(ctx context.Context, req *pb.SymlinkRequest) (*pb.AttrReply, error) {
	return unary(ctx, m, req, (*term).Symlink)
}

// Link adds a hard link to an inode.
func (m *Master) Link(ctx context.Context, req *pb.LinkRequest) (*pb.AttrReply, error) {
	return unary(ctx, m, req, (*term).Link)
}

// Unlink removes an entry that is not a directory.
func (m *Master) Unlink(ctx context.Context, req *pb.UnlinkRequest) (*pb.UnlinkReply, error) {
	return unary(ctx, m, req, (*term).Unlink)
}

// Rmdir removes an empty directory.
func (m *Master) Rmdir(ctx context.Context, req *pb.UnlinkRequest) (*pb.UnlinkReply, error) {
	return unary(ctx, m, req, (*term).Rmdir)
}

// Rename moves an entry, or exchanges two.
func (m *Master) Rename(ctx context.Context, req *pb.RenameRequest) (*pb.RenameReply, error) {
	return unary(ctx, m, req, (*term).Rename)
}

// GetAttr returns the attributes of an inode.
func (m *Master) GetAttr(ctx context.Context, req *pb.GetAttrRequest) (*pb.AttrReply, error) {
	return unary(ctx, m, req, (*term).GetAttr)
}

// SetAttr changes mode, owner, size and times.
func (m *Master) SetAttr(ctx context.Context, req *pb.SetAttrRequest) (*pb.AttrReply, error) {
	return unary(ctx, m, req, (*term).SetAttr)
}

// ReadLink returns the target of a symbolic link.
func (m *Master) ReadLink(ctx context.Context, req *pb.ReadLinkRequest) (*pb.ReadLinkReply, error) {
	return unary(ctx, m, req, (*term).ReadLink)
}

// GetXattr returns the value of an extended attribute.
func (m *Master) GetXattr(ctx context.Context, req *pb.GetXattrRequest) (*pb.GetXattrReply, error) {
	return unary(ctx, m, req, (*term).GetXattr)
}

// ListXattr returns the names of an inode's extended attributes.
func (m *Master) ListXattr(ctx context.Context, req *pb.GetAttrRequest) (*pb.ListXattrReply, error) {
	return unary(ctx, m, req, (*term).ListXattr)
}

// SetXattr sets an extended attribute.
func (m *Master) SetXattr(ctx context.Context, req *pb.SetXattrRequest) (*pb.AttrReply, error) {
	return unary(ctx, m, req, (*term).SetXattr)
}

// RemoveXattr removes an extended attribute.
func (m *Master) RemoveXattr(ctx context.Context, req *pb.RemoveXattrRequest) (*pb.AttrReply, error) {
	return unary(ctx, m, req, (*term).RemoveXattr)
}

// Create creates a regular file, or opens the existing one.
func (m *Master) Create(ctx context.Context, req *pb.CreateRequest) (*pb.CreateReply, error) {
	return unary(ctx, m, req, (*term).Create)
}

// CreateUnnamed creates and opens a file without a name, like O_TMPFILE.
func (m *Master) CreateUnnamed(ctx context.Context, req *pb.CreateUnnamedRequest) (*pb.CreateReply, error) {
	return unary(ctx, m, req, (*term).CreateUnnamed)
}

// Open opens an inode and returns its attributes and first chunk locations.
func (m *Master) Open(ctx context.Context, req *pb.OpenRequest) (*pb.OpenReply, error) {
	return unary(ctx, m, req, (*term).Open)
}

// Release closes files and records access times. An unlinked file is freed soon after its last
// close.
func (m *Master) Release(ctx context.Context, req *pb.ReleaseRequest) (*pb.ReleaseReply, error) {
	return unary(ctx, m, req, (*term).Release)
}

// Reserve allocates inodes from which the session can create files without a round trip. They count
// as open and are leased to it exclusively.
func (m *Master) Reserve(ctx context.Context, req *pb.ReserveRequest) (*pb.ReserveReply, error) {
	return unary(ctx, m, req, (*term).Reserve)
}

// GetChunkLocation returns the locations of a file's chunks.
func (m *Master) GetChunkLocation(ctx context.Context, req *pb.GetChunkLocationRequest) (*pb.ChunkLocations, error) {
	return unary(ctx, m, req, (*term).GetChunkLocation)
}

// AssignChunk returns writable chunks for a range of a file. It keeps existing chunks, copies a
// reflinked one, and assigns the missing ones.
func (m *Master) AssignChunk(ctx context.Context, req *pb.AssignChunkRequest) (*pb.ChunkLocations, error) {
	return unary(ctx, m, req, (*term).AssignChunk)
}

// Commit makes written data part of the file.
func (m *Master) Commit(ctx context.Context, req *pb.CommitRequest) (*pb.AttrReply, error) {
	return unary(ctx, m, req, (*term).Commit)
}

// CopyRange reflinks whole chunks of one file into another.
func (m *Master) CopyRange(ctx context.Context, req *pb.CopyRangeRequest) (*pb.CopyRangeReply, error) {
	return unary(ctx, m, req, (*term).CopyRange)
}

// Fallocate allocates a range or punches a hole. It checks for free space but reserves none, so a
// later write may still fail.
func (m *Master) Fallocate(ctx context.Context, req *pb.FallocateRequest) (*pb.AttrReply, error) {
	return unary(ctx, m, req, (*term).Fallocate)
}

// StatFS reports usable space and inodes.
func (m *Master) StatFS(ctx context.Context, req *pb.StatFSRequest) (*pb.StatFSReply, error) {
	return unary(ctx, m, req, (*term).StatFS)
}

// ReportChainFailure gives a writer a working chain, at a higher version, in place of one that
// failed. Errors: TooFewReplicas or Unavailable if it may succeed later; NoSpace; IO if the data is
// lost; NotFound if the chunk is gone.
func (m *Master) ReportChainFailure(ctx context.Context, req *pb.ReportChainFailureRequest) (*pb.ChunkLocation, error) {
	return unary(ctx, m, req, (*term).ReportChainFailure)
}

// ReportCorrupt takes a replica that failed its checksum out of service.
func (m *Master) ReportCorrupt(ctx context.Context, req *pb.ReportCorruptRequest) (*pb.ReportCorruptReply, error) {
	return unary(ctx, m, req, (*term).ReportCorrupt)
}

// Acquire grants a lease as soon as the conflicting ones are released. With IfFree it only
// downgrades exclusive leases, as any read does, and grants what it can.
func (m *Master) Acquire(ctx context.Context, req *pb.AcquireRequest) (*pb.AcquireReply, error) {
	return unary(ctx, m, req, (*term).Acquire)
}

// SetLock takes, queues for or releases a file lock, without waiting for it. The attributes in the
// reply reflect whatever earlier holders committed before they unlocked.
func (m *Master) SetLock(ctx context.Context, req *pb.SetLockRequest) (*pb.SetLockReply, error) {
	return unary(ctx, m, req, (*term).SetLock)
}

// TestLock finds a lock that conflicts with the given one, or one that its owner holds.
func (m *Master) TestLock(ctx context.Context, req *pb.TestLockRequest) (*pb.TestLockReply, error) {
	return unary(ctx, m, req, (*term).TestLock)
}

// HandLocks takes over the locks that were delegated to a client.
func (m *Master) HandLocks(ctx context.Context, req *pb.HandLocksRequest) (*pb.HandLocksReply, error) {
	return unary(ctx, m, req, (*term).HandLocks)
}

// Operate begins or ends a decommission, maintenance or rebalance, or raises the feature level.
func (m *Master) Operate(ctx context.Context, req *pb.OperateRequest) (*pb.OperateReply, error) {
	return unary(ctx, m, req, (*term).Operate)
}

// Status describes the cluster. It is answered even if the master's directory is stale.
func (m *Master) Status(context.Context, *pb.StatusRequest) (reply *pb.StatusReply, err error) {
	if err := inTerm(m, func(t *term) error { reply, err = t.Status(); return err }); err != nil {
		return nil, err
	}
	reply.Version = m.cfg.Version
	if address := m.address.Load(); address != nil {
		reply.Address = *address
	}
	return reply, nil
}

// Fsck checks the namespace and the replicas. It sends the findings and then a summary.
func (m *Master) Fsck(req *pb.FsckRequest, stream grpc.ServerStreamingServer[pb.FsckFinding]) error {
	return inTerm(m, func(t *term) error {
		if err := t.freshness.Await(stream.Context()); err != nil {
			return err
		}
		return t.admin.Fsck(stream.Context(), req.Repair, stream.Send)
	})
}

// Session serves one stream of a client's session, which outlives its streams.
func (m *Master) Session(stream grpc.BidiStreamingServer[pb.SessionRequest, pb.SessionEvent]) error {
	return inTerm(m, func(t *term) error { return t.Session(stream) })
}

// ChangeBehind serves a session's stream of metadata write-back.
func (m *Master) ChangeBehind(stream grpc.BidiStreamingServer[pb.ChangesBehind, pb.DurableBehind]) error {
	return inTerm(m, func(t *term) error {
		return t.writeback.Serve(guardedStream[pb.ChangesBehind, pb.DurableBehind]{stream, t.freshness})
	})
}

// RegisterDataNode admits a chunkserver. A new one gets its id from the log and keeps it.
func (m *Master) RegisterDataNode(ctx context.Context, req *pb.RegisterDataNodeRequest) (reply *pb.RegisterDataNodeReply, err error) {
	// Registrations decide whether the directory is stale, so they cannot wait for the verdict.
	err = inTerm(m, func(t *term) error { reply, err = t.datanodes.Register(ctx, req); return err })
	return reply, err
}

// Heartbeat receives a chunkserver's heartbeats and sends it commands.
func (m *Master) Heartbeat(stream grpc.BidiStreamingServer[pb.HeartbeatRequest, pb.NodeCommand]) error {
	return inTerm(m, func(t *term) error {
		return t.datanodes.Heartbeat(guardedStream[pb.HeartbeatRequest, pb.NodeCommand]{stream, t.freshness})
	})
}

// BlockReport compares what a chunkserver holds with what the master knows.
func (m *Master) BlockReport(ctx context.Context, req *pb.BlockReportRequest) (*pb.BlockReportReply, error) {
	return unary(ctx, m, req, func(t *term, _ context.Context, req *pb.BlockReportRequest) (*pb.BlockReportReply, error) {
		return t.datanodes.BlockReport(req)
	})
}

// recoveryServer implements pb.RecoveryServer.
type recoveryServer struct {
	pb.UnimplementedRecoveryServer
	master *Master
}

// Reclaim lets a new session take over an inode from an expired one, unless another client has
// changed it (Stale). It may be repeated.
func (s recoveryServer) Reclaim(ctx context.Context, req *pb.ReclaimRequest) (*pb.ReclaimReply, error) {
	return unary(ctx, s.master, req, (*term).Reclaim)
}
