package meta

import (
	"context"
	"errors"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/internal/security"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/internal/writeback"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// This file has the servers whose Go methods are public, and that of backups. Most methods only run
// their row of rpctable.go.

// Lookup finds a name in a directory.
func (m *Master) Lookup(ctx context.Context, req *pb.LookupRequest) (*pb.AttrReply, error) {
	return invoke[pb.AttrReply](ctx, m, pb.Master_Lookup_FullMethodName, req)
}

// ReadDir returns a page of a directory's entries, without "." and "..".
func (m *Master) ReadDir(ctx context.Context, req *pb.ReadDirRequest) (*pb.ReadDirReply, error) {
	return invoke[pb.ReadDirReply](ctx, m, pb.Master_ReadDir_FullMethodName, req)
}

// Mkdir creates a directory.
func (m *Master) Mkdir(ctx context.Context, req *pb.MkdirRequest) (*pb.AttrReply, error) {
	return invoke[pb.AttrReply](ctx, m, pb.Master_Mkdir_FullMethodName, req)
}

// Mknod creates a file, FIFO, socket or device.
func (m *Master) Mknod(ctx context.Context, req *pb.MknodRequest) (*pb.AttrReply, error) {
	return invoke[pb.AttrReply](ctx, m, pb.Master_Mknod_FullMethodName, req)
}

// Symlink creates a symbolic link.
func (m *Master) Symlink(ctx context.Context, req *pb.SymlinkRequest) (*pb.AttrReply, error) {
	return invoke[pb.AttrReply](ctx, m, pb.Master_Symlink_FullMethodName, req)
}

// Link adds a hard link to an inode.
func (m *Master) Link(ctx context.Context, req *pb.LinkRequest) (*pb.AttrReply, error) {
	return invoke[pb.AttrReply](ctx, m, pb.Master_Link_FullMethodName, req)
}

// Unlink removes an entry that is not a directory.
func (m *Master) Unlink(ctx context.Context, req *pb.UnlinkRequest) (*pb.UnlinkReply, error) {
	return invoke[pb.UnlinkReply](ctx, m, pb.Master_Unlink_FullMethodName, req)
}

// Rmdir removes an empty directory.
func (m *Master) Rmdir(ctx context.Context, req *pb.UnlinkRequest) (*pb.UnlinkReply, error) {
	return invoke[pb.UnlinkReply](ctx, m, pb.Master_Rmdir_FullMethodName, req)
}

// Rename moves an entry, or exchanges two.
func (m *Master) Rename(ctx context.Context, req *pb.RenameRequest) (*pb.RenameReply, error) {
	return invoke[pb.RenameReply](ctx, m, pb.Master_Rename_FullMethodName, req)
}

// GetAttr returns the attributes of an inode.
func (m *Master) GetAttr(ctx context.Context, req *pb.GetAttrRequest) (*pb.AttrReply, error) {
	return invoke[pb.AttrReply](ctx, m, pb.Master_GetAttr_FullMethodName, req)
}

// SetAttr changes mode, owner, size and times.
func (m *Master) SetAttr(ctx context.Context, req *pb.SetAttrRequest) (*pb.AttrReply, error) {
	return invoke[pb.AttrReply](ctx, m, pb.Master_SetAttr_FullMethodName, req)
}

// ReadLink returns the target of a symbolic link.
func (m *Master) ReadLink(ctx context.Context, req *pb.ReadLinkRequest) (*pb.ReadLinkReply, error) {
	return invoke[pb.ReadLinkReply](ctx, m, pb.Master_ReadLink_FullMethodName, req)
}

// GetXattr returns the value of an extended attribute.
func (m *Master) GetXattr(ctx context.Context, req *pb.GetXattrRequest) (*pb.GetXattrReply, error) {
	return invoke[pb.GetXattrReply](ctx, m, pb.Master_GetXattr_FullMethodName, req)
}

// ListXattr returns the names of an inode's extended attributes.
func (m *Master) ListXattr(ctx context.Context, req *pb.GetAttrRequest) (*pb.ListXattrReply, error) {
	return invoke[pb.ListXattrReply](ctx, m, pb.Master_ListXattr_FullMethodName, req)
}

// SetXattr sets an extended attribute.
func (m *Master) SetXattr(ctx context.Context, req *pb.SetXattrRequest) (*pb.AttrReply, error) {
	return invoke[pb.AttrReply](ctx, m, pb.Master_SetXattr_FullMethodName, req)
}

// RemoveXattr removes an extended attribute.
func (m *Master) RemoveXattr(ctx context.Context, req *pb.RemoveXattrRequest) (*pb.AttrReply, error) {
	return invoke[pb.AttrReply](ctx, m, pb.Master_RemoveXattr_FullMethodName, req)
}

// Create creates a regular file, or opens the existing one.
func (m *Master) Create(ctx context.Context, req *pb.CreateRequest) (*pb.CreateReply, error) {
	return invoke[pb.CreateReply](ctx, m, pb.Master_Create_FullMethodName, req)
}

// CreateUnnamed creates and opens a file without a name, like O_TMPFILE.
func (m *Master) CreateUnnamed(ctx context.Context, req *pb.CreateUnnamedRequest) (*pb.CreateReply, error) {
	return invoke[pb.CreateReply](ctx, m, pb.Master_CreateUnnamed_FullMethodName, req)
}

// Open opens an inode and returns its attributes and first chunk locations.
func (m *Master) Open(ctx context.Context, req *pb.OpenRequest) (*pb.OpenReply, error) {
	return invoke[pb.OpenReply](ctx, m, pb.Master_Open_FullMethodName, req)
}

// Release closes files and records access times. An unlinked file is freed soon after its last
// close.
func (m *Master) Release(ctx context.Context, req *pb.ReleaseRequest) (*pb.ReleaseReply, error) {
	return invoke[pb.ReleaseReply](ctx, m, pb.Master_Release_FullMethodName, req)
}

// Reserve allocates inodes from which the session can create files without a round trip. They count
// as open and are leased to it exclusively.
func (m *Master) Reserve(ctx context.Context, req *pb.ReserveRequest) (*pb.ReserveReply, error) {
	return invoke[pb.ReserveReply](ctx, m, pb.Master_Reserve_FullMethodName, req)
}

// GetChunkLocation returns the locations of a file's chunks.
func (m *Master) GetChunkLocation(ctx context.Context, req *pb.GetChunkLocationRequest) (*pb.ChunkLocations, error) {
	return invoke[pb.ChunkLocations](ctx, m, pb.Master_GetChunkLocation_FullMethodName, req)
}

// AssignChunk returns writable chunks for a range of a file. It keeps existing chunks, copies a
// reflinked one, and assigns the missing ones.
func (m *Master) AssignChunk(ctx context.Context, req *pb.AssignChunkRequest) (*pb.ChunkLocations, error) {
	return invoke[pb.ChunkLocations](ctx, m, pb.Master_AssignChunk_FullMethodName, req)
}

// Commit makes written data part of the file.
func (m *Master) Commit(ctx context.Context, req *pb.CommitRequest) (*pb.AttrReply, error) {
	return invoke[pb.AttrReply](ctx, m, pb.Master_Commit_FullMethodName, req)
}

// CopyRange reflinks whole chunks of one file into another.
func (m *Master) CopyRange(ctx context.Context, req *pb.CopyRangeRequest) (*pb.CopyRangeReply, error) {
	return invoke[pb.CopyRangeReply](ctx, m, pb.Master_CopyRange_FullMethodName, req)
}

// Fallocate allocates a range or punches a hole. It checks for free space but reserves none, so a
// later write may still fail.
func (m *Master) Fallocate(ctx context.Context, req *pb.FallocateRequest) (*pb.AttrReply, error) {
	return invoke[pb.AttrReply](ctx, m, pb.Master_Fallocate_FullMethodName, req)
}

// StatFS reports usable space and inodes.
func (m *Master) StatFS(ctx context.Context, req *pb.StatFSRequest) (*pb.StatFSReply, error) {
	return invoke[pb.StatFSReply](ctx, m, pb.Master_StatFS_FullMethodName, req)
}

// ReportChainFailure gives a writer a working chain, at a higher version, in place of one that
// failed. Errors: TooFewReplicas or Unavailable if it may succeed later; NoSpace; IO if the data is
// lost; NotFound if the chunk is gone.
func (m *Master) ReportChainFailure(ctx context.Context, req *pb.ReportChainFailureRequest) (*pb.ChunkLocation, error) {
	return invoke[pb.ChunkLocation](ctx, m, pb.Master_ReportChainFailure_FullMethodName, req)
}

// ReportCorrupt takes a replica that failed its checksum out of service.
func (m *Master) ReportCorrupt(ctx context.Context, req *pb.ReportCorruptRequest) (*pb.ReportCorruptReply, error) {
	return invoke[pb.ReportCorruptReply](ctx, m, pb.Master_ReportCorrupt_FullMethodName, req)
}

// Acquire grants a lease as soon as the conflicting ones are released. With IfFree it only
// downgrades exclusive leases, as any read does, and grants what it can.
func (m *Master) Acquire(ctx context.Context, req *pb.AcquireRequest) (*pb.AcquireReply, error) {
	return invoke[pb.AcquireReply](ctx, m, pb.Master_Acquire_FullMethodName, req)
}

// SetLock takes, queues for or releases a file lock, without waiting for it. The attributes in the
// reply reflect whatever earlier holders committed before they unlocked.
func (m *Master) SetLock(ctx context.Context, req *pb.SetLockRequest) (*pb.SetLockReply, error) {
	return invoke[pb.SetLockReply](ctx, m, pb.Master_SetLock_FullMethodName, req)
}

// TestLock finds a lock that conflicts with the given one, or one that its owner holds.
func (m *Master) TestLock(ctx context.Context, req *pb.TestLockRequest) (*pb.TestLockReply, error) {
	return invoke[pb.TestLockReply](ctx, m, pb.Master_TestLock_FullMethodName, req)
}

// HandLocks takes over the locks that were delegated to a client.
func (m *Master) HandLocks(ctx context.Context, req *pb.HandLocksRequest) (*pb.HandLocksReply, error) {
	return invoke[pb.HandLocksReply](ctx, m, pb.Master_HandLocks_FullMethodName, req)
}

// Operate begins or ends a decommission, maintenance or rebalance, or raises the feature level.
func (m *Master) Operate(ctx context.Context, req *pb.OperateRequest) (*pb.OperateReply, error) {
	return invoke[pb.OperateReply](ctx, m, pb.Master_Operate_FullMethodName, req)
}

// Status describes the cluster. It is answered even if the master's directory is stale.
func (m *Master) Status(context.Context, *pb.StatusRequest) (reply *pb.StatusReply, err error) {
	if err := inTerm(m, func(t *term) error {
		reply, err = t.Status()
		for _, s := range reply.GetSessions() {
			id := proto.SessionID(s.Session)
			s.Limits, s.FailedCloses = t.mounts.Limits(id), t.mounts.FailedCloses(id)
		}
		return err
	}); err != nil {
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
	err = inTerm(m, func(t *term) error {
		if err := t.security.Learn(ctx, req.Revocations); err != nil {
			if errors.As(err, new(*security.Unfit)) {
				m.fail(err)
			}
			return proto.E(proto.Unavailable, "register chunkserver", req.Address, "its revocations are not logged: "+err.Error())
		}
		if reply, err = t.datanodes.Register(ctx, req); err == nil && reply.Node != 0 {
			t.diskLoad.Heartbeat(proto.NodeID(reply.Node), req.Disks) // the load counts from here
		}
		return err
	})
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
	return invoke[pb.BlockReportReply](ctx, m, pb.DataNodes_BlockReport_FullMethodName, req)
}

func (t *term) blockReport(_ context.Context, req *pb.BlockReportRequest) (*pb.BlockReportReply, error) {
	return t.datanodes.BlockReport(req)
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
