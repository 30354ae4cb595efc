package meta

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/internal/writeback"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// This file routes each RPC to its handler in the current term. For a client's request it also
// states what the caller must have, and the operation and subject that errors name.

// Lookup finds a name in a directory.
func (m *Master) Lookup(ctx context.Context, req *pb.LookupRequest) (*pb.AttrReply, error) {
	return serve(ctx, m, req, anonymous, "look up", wire.EntryName(req.Parent, req.Name), (*term).Lookup)
}

// ReadDir returns a page of a directory's entries, without "." and "..".
func (m *Master) ReadDir(ctx context.Context, req *pb.ReadDirRequest) (*pb.ReadDirReply, error) {
	return serve(ctx, m, req, anonymous, "read directory", wire.InodeName(req.Inode), (*term).ReadDir)
}

// Mkdir creates a directory.
func (m *Master) Mkdir(ctx context.Context, req *pb.MkdirRequest) (*pb.AttrReply, error) {
	return serve(ctx, m, req, atMostOnce, "mkdir", wire.EntryName(req.Parent, req.Name), (*term).Mkdir)
}

// Mknod creates a file, FIFO, socket or device.
func (m *Master) Mknod(ctx context.Context, req *pb.MknodRequest) (*pb.AttrReply, error) {
	return unary(ctx, m, req, (*term).Mknod)
}

// Symlink creates a symbolic link.
func (m *Master) Symlink(ctx context.Context, req *pb.SymlinkRequest) (*pb.AttrReply, error) {
	return serve(ctx, m, req, atMostOnce, "symlink", wire.EntryName(req.Parent, req.Name), (*term).Symlink)
}

// Link adds a hard link to an inode.
func (m *Master) Link(ctx context.Context, req *pb.LinkRequest) (*pb.AttrReply, error) {
	return serve(ctx, m, req, atMostOnce, "link", wire.EntryName(req.Parent, req.Name), (*term).Link)
}

// Unlink removes an entry that is not a directory.
func (m *Master) Unlink(ctx context.Context, req *pb.UnlinkRequest) (*pb.UnlinkReply, error) {
	return serve(ctx, m, req, atMostOnce, "unlink", wire.EntryName(req.Parent, req.Name), (*term).Unlink)
}

// Rmdir removes an empty directory.
func (m *Master) Rmdir(ctx context.Context, req *pb.UnlinkRequest) (*pb.UnlinkReply, error) {
	return serve(ctx, m, req, atMostOnce, "rmdir", wire.EntryName(req.Parent, req.Name), (*term).Rmdir)
}

// Rename moves an entry, or exchanges two.
func (m *Master) Rename(ctx context.Context, req *pb.RenameRequest) (*pb.RenameReply, error) {
	subject := wire.EntryName(req.Parent, req.Name) + " to " + wire.EntryName(req.NewParent, req.NewName)
	return serve(ctx, m, req, atMostOnce, "rename", subject, (*term).Rename)
}

// GetAttr returns the attributes of an inode.
func (m *Master) GetAttr(ctx context.Context, req *pb.GetAttrRequest) (*pb.AttrReply, error) {
	return serve(ctx, m, req, anonymous, "get attributes of", wire.InodeName(req.Inode), (*term).GetAttr)
}

// SetAttr changes mode, owner, size and times.
func (m *Master) SetAttr(ctx context.Context, req *pb.SetAttrRequest) (*pb.AttrReply, error) {
	return serve(ctx, m, req, atMostOnce, "set attributes of", wire.InodeName(req.Inode), (*term).SetAttr)
}

// ReadLink returns the target of a symbolic link.
func (m *Master) ReadLink(ctx context.Context, req *pb.ReadLinkRequest) (*pb.ReadLinkReply, error) {
	return serve(ctx, m, req, anonymous, "read link", wire.InodeName(req.Inode), (*term).ReadLink)
}

// GetXattr returns the value of an extended attribute.
func (m *Master) GetXattr(ctx context.Context, req *pb.GetXattrRequest) (*pb.GetXattrReply, error) {
	return serve(ctx, m, req, anonymous, "get attribute of", wire.InodeName(req.Inode), (*term).GetXattr)
}

// ListXattr returns the names of an inode's extended attributes.
func (m *Master) ListXattr(ctx context.Context, req *pb.GetAttrRequest) (*pb.ListXattrReply, error) {
	return serve(ctx, m, req, anonymous, "list attributes of", wire.InodeName(req.Inode), (*term).ListXattr)
}

// SetXattr sets an extended attribute.
func (m *Master) SetXattr(ctx context.Context, req *pb.SetXattrRequest) (*pb.AttrReply, error) {
	return serve(ctx, m, req, atMostOnce, "set attribute of", wire.InodeName(req.Inode), (*term).SetXattr)
}

// RemoveXattr removes an extended attribute.
func (m *Master) RemoveXattr(ctx context.Context, req *pb.RemoveXattrRequest) (*pb.AttrReply, error) {
	return serve(ctx, m, req, atMostOnce, "remove attribute of", wire.InodeName(req.Inode), (*term).RemoveXattr)
}

// Create creates a regular file, or opens the existing one.
func (m *Master) Create(ctx context.Context, req *pb.CreateRequest) (*pb.CreateReply, error) {
	return serve(ctx, m, req, atMostOnce, "create", wire.EntryName(req.Parent, req.Name), (*term).Create)
}

// CreateUnnamed creates and opens a file without a name, like O_TMPFILE.
func (m *Master) CreateUnnamed(ctx context.Context, req *pb.CreateUnnamedRequest) (*pb.CreateReply, error) {
	return serve(ctx, m, req, atMostOnce, "create unnamed file", "in "+wire.InodeName(req.Parent), (*term).CreateUnnamed)
}

// Open opens an inode and returns its attributes and first chunk locations.
func (m *Master) Open(ctx context.Context, req *pb.OpenRequest) (*pb.OpenReply, error) {
	return serve(ctx, m, req, atMostOnce, "open", wire.InodeName(req.Inode), (*term).Open)
}

// Release closes files and records access times. An unlinked file is freed soon after its last
// close.
func (m *Master) Release(ctx context.Context, req *pb.ReleaseRequest) (*pb.ReleaseReply, error) {
	return serve(ctx, m, req, atMostOnce, "release", "", (*term).Release)
}

// Reserve allocates inodes from which the session can create files without a round trip. They count
// as open and are leased to it exclusively.
func (m *Master) Reserve(ctx context.Context, req *pb.ReserveRequest) (*pb.ReserveReply, error) {
	subject := fmt.Sprintf("%d files and %d others", req.Files, req.Others)
	return serve(ctx, m, req, inSession, "reserve", subject, (*term).Reserve)
}

// GetChunkLocation returns the locations of a file's chunks.
func (m *Master) GetChunkLocation(ctx context.Context, req *pb.GetChunkLocationRequest) (*pb.ChunkLocations, error) {
	return serve(ctx, m, req, anonymous, "locate chunks of", wire.InodeName(req.Inode), (*term).GetChunkLocation)
}

// AssignChunk returns writable chunks for a range of a file. It keeps existing chunks, copies a
// reflinked one, and assigns the missing ones.
func (m *Master) AssignChunk(ctx context.Context, req *pb.AssignChunkRequest) (*pb.ChunkLocations, error) {
	return serve(ctx, m, req, atMostOnce, "assign chunks to", wire.InodeName(req.Inode), (*term).AssignChunk)
}

// Commit makes written data part of the file.
func (m *Master) Commit(ctx context.Context, req *pb.CommitRequest) (*pb.AttrReply, error) {
	return serve(ctx, m, req, atMostOnce, "commit", wire.InodeName(req.Inode), (*term).Commit)
}

// CopyRange reflinks whole chunks of one file into another.
func (m *Master) CopyRange(ctx context.Context, req *pb.CopyRangeRequest) (*pb.CopyRangeReply, error) {
	return serve(ctx, m, req, atMostOnce, "copy chunks to", wire.InodeName(req.To), (*term).CopyRange)
}

// Fallocate allocates a range or punches a hole. It checks for free space but reserves none, so a
// later write may still fail.
func (m *Master) Fallocate(ctx context.Context, req *pb.FallocateRequest) (*pb.AttrReply, error) {
	return serve(ctx, m, req, atMostOnce, "fallocate", wire.InodeName(req.Inode), (*term).Fallocate)
}

// StatFS reports usable space and inodes.
func (m *Master) StatFS(ctx context.Context, req *pb.StatFSRequest) (*pb.StatFSReply, error) {
	return serve(ctx, m, req, anonymous, "stat filesystem", "", (*term).StatFS)
}

// ReportChainFailure gives a writer a working chain, at a higher version, in place of one that
// failed. Errors: TooFewReplicas or Unavailable if it may succeed later; NoSpace; IO if the data is
// lost; NotFound if the chunk is gone.
func (m *Master) ReportChainFailure(ctx context.Context, req *pb.ReportChainFailureRequest) (*pb.ChunkLocation, error) {
	subject := fmt.Sprintf("chunk %v version %d", proto.ChunkID(req.Chunk), req.Version)
	return serve(ctx, m, req, inSession, "replace chain of", subject, (*term).ReportChainFailure)
}

// ReportCorrupt takes a replica that failed its checksum out of service.
func (m *Master) ReportCorrupt(ctx context.Context, req *pb.ReportCorruptRequest) (*pb.ReportCorruptReply, error) {
	subject := fmt.Sprintf("chunk %v", proto.ChunkID(req.Chunk))
	return serve(ctx, m, req, inSession, "report corrupt replica of", subject, (*term).ReportCorrupt)
}

// Acquire grants a lease as soon as the conflicting ones are released. With IfFree it only
// downgrades exclusive leases, as any read does, and grants what it can.
func (m *Master) Acquire(ctx context.Context, req *pb.AcquireRequest) (*pb.AcquireReply, error) {
	return unary(ctx, m, req, (*term).Acquire)
}

// SetLock takes, queues for or releases a file lock, without waiting for it. The attributes in the
// reply reflect whatever earlier holders committed before they unlocked.
func (m *Master) SetLock(ctx context.Context, req *pb.SetLockRequest) (*pb.SetLockReply, error) {
	return serve(ctx, m, req, atMostOnce, "lock", wire.InodeName(req.Lock.GetInode()), (*term).SetLock)
}

// TestLock finds a lock that conflicts with the given one, or one that its owner holds.
func (m *Master) TestLock(ctx context.Context, req *pb.TestLockRequest) (*pb.TestLockReply, error) {
	return serve(ctx, m, req, inSession, "test lock", wire.InodeName(req.Lock.GetInode()), (*term).TestLock)
}

// HandLocks takes over the locks that were delegated to a client.
func (m *Master) HandLocks(ctx context.Context, req *pb.HandLocksRequest) (*pb.HandLocksReply, error) {
	return serve(ctx, m, req, inSession, "hand over locks", "", (*term).HandLocks)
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
	return m.addOwnStatus(reply), nil
}

// Fsck checks the namespace and the replicas. It sends the findings and then a summary.
func (m *Master) Fsck(req *pb.FsckRequest, stream grpc.ServerStreamingServer[pb.FsckFinding]) error {
	return inTerm(m, func(t *term) error {
		if err := t.freshness.Await(stream.Context()); err != nil {
			return err
		}
		if err := t.reconciler.Check(proto.Busy); err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(stream.Context())
		defer cancel()
		defer context.AfterFunc(t.tasks.Context(), cancel)() // a comparison may take hours
		return t.admin.CompareAndFsck(ctx, req, confirmed(t, stream).Send)
	})
}

// Session serves one stream of a client's session, which outlives its streams.
func (m *Master) Session(stream grpc.BidiStreamingServer[pb.SessionRequest, pb.SessionEvent]) error {
	return inTerm(m, func(t *term) error { return t.Session(guarded(t, stream, nil)) })
}

// ChangeBehind serves a session's stream of metadata write-back.
func (m *Master) ChangeBehind(stream grpc.BidiStreamingServer[pb.ChangesBehind, pb.DurableBehind]) error {
	return inTerm(m, func(t *term) error {
		var conn writeback.Conn = &meteredWriteBack{Conn: guarded(t, stream, t.freshness), meter: t.meter}
		if wire.OriginOf(stream.Context()).Local {
			conn = localWriteBack{conn, t.members.SpansHosts}
		}
		return t.writeback.Serve(conn)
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
		return t.datanodes.Heartbeat(meteredHeartbeats{guarded(t, stream, t.freshness), t})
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
	subject := wire.InodeName(req.Inode) + " of " + wire.SessionName(proto.SessionID(req.Expired))
	return serve(ctx, s.master, req, inSession, "reclaim", subject, (*term).Reclaim)
}

// backupServer implements pb.BackupsServer.
type backupServer struct {
	pb.UnimplementedBackupsServer
	master *Master
}

// Backup streams a backup of the current metadata.
func (s backupServer) Backup(_ *pb.BackupRequest, stream grpc.ServerStreamingServer[pb.BackupData]) error {
	return inTerm(s.master, func(t *term) error { return t.Backup(confirmed(t, stream)) })
}

// WriteOff ends a restore's wait for chunkservers.
func (s backupServer) WriteOff(_ context.Context, req *pb.WriteOffRequest) (*pb.WriteOffReply, error) {
	return &pb.WriteOffReply{}, inTerm(s.master, func(t *term) error { return t.reconciler.WriteOff(req.Nodes) })
}

// PurgeQuarantine has a chunkserver delete its quarantined replicas.
func (s backupServer) PurgeQuarantine(ctx context.Context, req *pb.PurgeQuarantineRequest) (*pb.PurgeQuarantineReply, error) {
	return &pb.PurgeQuarantineReply{}, inTerm(s.master, func(t *term) error { return t.PurgeQuarantine(ctx, proto.NodeID(req.Node)) })
}
