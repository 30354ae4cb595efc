package meta

import (
	"context"
	"errors"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/security"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/internal/writeback"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// masterServer implements the services Master and DataNodes. Rows of rpctable.go serve the methods
// that Master lacks.
type masterServer struct {
	*Master
	servedByRows
}

type servedByRows struct {
	pb.UnimplementedMasterServer
	pb.UnimplementedDataNodesServer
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
	if dial.IsLoopback(req.Address) && !wire.OriginOf(ctx).Remote() {
		m.hasLoopbackNode.Store(true)
	}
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
			t.nodes.SetCredentials(proto.NodeID(reply.Node), access.From(ctx).Name)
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
