package meta

import (
	"cmp"
	"context"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/meta/internal/admin"
	"github.com/distrifs/distrifs/meta/internal/datanode"
	"github.com/distrifs/distrifs/meta/internal/feature"
	"github.com/distrifs/distrifs/meta/internal/freshness"
	"github.com/distrifs/distrifs/meta/internal/mirror"
	"github.com/distrifs/distrifs/meta/internal/policy"
	"github.com/distrifs/distrifs/meta/internal/quota"
	"github.com/distrifs/distrifs/meta/internal/reconcile"
	"github.com/distrifs/distrifs/meta/internal/snapshot"
	"github.com/distrifs/distrifs/meta/internal/space"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/timeouts"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto/pb"
)

// adminService answers operators.
type adminService struct {
	*requests
	tasks      *syncx.Group
	admin      *admin.Service
	freshness  *freshness.Guard
	levels     *feature.Levels
	timeouts   *timeouts.Keeper
	datanodes  *datanode.Service
	reconciler *reconcile.Reconciler
	schedule   *backup.Schedule
	policies   *policy.Service
	clockJump  func([]*pb.NodeStatus) (seconds int64)
	memory     func() *pb.MetadataMemory
	snapshots  *snapshot.Service
	volumes    *quota.Reporter
	mirrors    *mirror.Service
	space      *space.Reporter
}

func (s *adminService) Status() (*pb.StatusReply, error) {
	reply := s.admin.Status(s.tasks.Context())
	if s.tasks.Context().Err() != nil { // an interrupted scan would report a healthy cluster
		return nil, wire.Stopping("status")
	}
	s.store.Read(func(st *state.State) { reply.Sessions = s.sessions.Status(st) })
	if s.levels.AddStatus(reply); diagnosis.LacksSpace(reply) {
		reply.Space = s.space.Status()
	}
	return s.completeStatus(reply), nil
}

// completeStatus adds what is cheap to find out, and so is also part of every scrape.
func (s *adminService) completeStatus(reply *pb.StatusReply) *pb.StatusReply {
	reply.Refused, reply.StaleDirectory = s.datanodes.Rejected(), cmp.Or(s.freshness.StaleReason(), s.freshness.UnmountedReason())
	reply.Policies.Jobs, reply.Quotas = s.policies.Jobs(), s.volumes.Status()
	reply.ClockJumpSeconds, reply.MetadataMemory = s.clockJump(reply.Nodes), s.memory()
	reply.FailingSchedules = s.snapshots.Failing()
	s.store.Read(func(st *state.State) { reply.SnapshotSchedules = uint32(len(st.Schedules())) })
	reply.Mirrors = s.mirrors.Describe(func(*state.Mirror) bool { return true })
	s.reconciler.AddStatus(reply.Nodes)
	reply.Backup, reply.Restore = s.schedule.Status(), s.reconciler.Status()
	stats := s.leases.Stats()
	reply.Leases, reply.Claims, reply.Recalls = uint64(stats.Held), uint64(stats.Waiting), stats.Recalls
	return reply
}

func (s *adminService) Operate(ctx context.Context, req *pb.OperateRequest) (*pb.OperateReply, error) {
	if req.FeatureLevel != 0 {
		return &pb.OperateReply{}, s.levels.Raise(req)
	}
	noteOf(ctx).noChange = s.admin.CancelsNothing(req)
	reply, err := s.admin.Operate(s.tasks.Context(), req)
	if err == nil && s.tasks.Context().Err() != nil { // the counts are incomplete; a retry is harmless
		return nil, wire.Stopping("operate")
	}
	return reply, err
}
